"""Runs beside each server. On the primary, it enables pgbackrest-push.sh, takes base backups and reports problems."""
import json
import math
import os
import socket
import ssl
import subprocess
import tempfile
import threading
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import IO, Any, cast

import psycopg2
from archive import (AGENT_PORT, CONFIG, NAME, NAMESPACE, URL, Backup, Failure, Stanza, backups, cause, duration, log,
                     stanzas, tls)
from history import REMOTE, History, gaps, listing, queue
from repository import ceiling, expire

SHARED = Path(os.environ["PGHOST"])
TARGET, PUSH_ERROR = SHARED / "archive-target", SHARED / "archive-error"
RECOVERED = Path("/archive-scripts/stead-recovered-from")
INTERVAL, FULL_INTERVAL = duration("BACKUP_INTERVAL"), min(duration("RETENTION"), 7 * 86400)
CHECK_INTERVAL = min(INTERVAL, 3600)
GAP_REPORT = min(3 * INTERVAL, 900)  # Longer than an alert takes to fire
primary: "Primary | None" = None
repository: str | None = None
os.environ["PGOPTIONS"] = "-c statement_timeout=0 -c idle_session_timeout=0"  # For pgBackRest's sessions


@contextmanager
def session() -> Iterator[Any]:
    options = "-c synchronous_commit=local -c statement_timeout=0"
    with closing(psycopg2.connect(user="postgres", dbname="postgres", connect_timeout=5, options=options)) as server:
        server.autocommit = True
        yield server.cursor()


def is_suspended() -> bool:
    """Returns whether the archive may belong to the original of this clone. A value that is no URL matches any."""
    original = RECOVERED.read_text() if RECOVERED.exists() else ""
    return URL == f"{original}/{NAMESPACE}/{NAME}" if original.startswith("https://") else bool(original)


class Primary:
    """The state of one run of PostgreSQL as the primary."""

    def __init__(self, cursor: Any) -> None:
        TARGET.unlink(missing_ok=True)
        PUSH_ERROR.unlink(missing_ok=True)
        self.cursor, self.history = cursor, History(cursor)
        self.stanza: str | None = None  # Set before TARGET exists
        self.repository: str | None = None
        self.process: subprocess.Popen[bytes] | None = None
        self.output: IO[str] | None = None  # Set together with `process`
        self.attach_error: str | None = None
        self.backup_error: str | None = None
        self.gap_error: str | None = None
        self.backups: list[Backup] = []
        self.clones: list[Stanza] = []
        self.gaps: set[str] | None = None
        self.next_attach = self.next_backup = self.next_survey = self.next_check = 0.0
        self.gap_reported_until = self.broken_at = 0.0
        self.backoff = 2
        self.applied_ceiling = 0.0

    def step(self) -> None:
        if (not TARGET.exists() or self.repository != repository) and time.monotonic() > self.next_attach:
            try:
                self.attach()
                self.attach_error = None
            except (Failure, OSError) as failure:
                if self.attach_error != str(failure):
                    log(f"cannot use the archive: {failure}")
                self.attach_error = str(failure)
            self.next_attach = time.monotonic() + 3
        if URL and TARGET.exists() and time.monotonic() > self.next_survey:
            self.find_clones()
        if self.backups and TARGET.exists() and not self.process and time.monotonic() > self.next_check:
            self.find_gaps()
        if self.process:
            self.finish_backup()
        elif TARGET.exists() and time.monotonic() > self.next_backup:
            self.start_backup()
        if URL and self.backups and not (self.process or self.clones) and ceiling()[1] > self.applied_ceiling:
            self.expire_backups()

    def attach(self) -> None:
        """Compares the archive with this server. A restarted archive may have lost data."""
        TARGET.unlink(missing_ok=True)
        if is_suspended():
            raise Failure("it is suspended since a recovery or a copy: choose another archive-url. If the original no "
                          "longer runs, run `stead backup confirm --replacement` after a recovery, or else empty the "
                          f"key {RECOVERED.name} of configmap/{NAME}-archive")
        self.repository = repository
        stanza = self.history.select_stanza()
        if stanza != self.stanza:
            self.cancel_backup()
            self.stanza, self.backups, self.clones, self.next_backup = stanza, [], [], 0
        self.read_backups()
        pid, _, started, *_ = Path(self.history.data, "postmaster.pid").read_text().splitlines()
        draft = TARGET.with_suffix(".new")
        draft.write_text(" ".join([f"{pid}-{started}", f"--config={CONFIG}", *self.history.options(stanza)]) + "\n")
        draft.rename(TARGET)
        # Ends the minute that PostgreSQL waits after failures
        self.cursor.execute("select pg_reload_conf() from pg_stat_archiver "
                            "where last_failed_time > coalesce(last_archived_time, '-infinity')")

    def find_clones(self) -> None:
        """A clone in another cluster has the same URL, and starts a later stanza."""
        with suppress(Failure):  # The next push reports an outage
            self.clones = [stanza for name, stanza in stanzas(*REMOTE).items() if name > cast(str, self.stanza)]
        self.next_survey = time.monotonic() + min(INTERVAL, 60)

    def find_gaps(self) -> None:
        """Reports WAL that has disappeared, and has a base backup taken if the last one needs it."""
        self.next_check = time.monotonic() + CHECK_INTERVAL
        with suppress(Failure, KeyError, IndexError):  # The next push reports an outage
            stanza = stanzas(*REMOTE, f"--stanza={self.stanza}")[cast(str, self.stanza)]
            queued = {status.stem for status in queue(self.history.data)}
            archived = listing(stanza, REMOTE)
            self.read_backups()  # After the listing, because backups expire before their WAL
            missing = set(gaps(stanza, archived, self.backups[0], REMOTE)) - queued
            needed = set(gaps(stanza, archived, self.backups[-1], REMOTE)) - queued
            if new := sorted(missing - (self.gaps or set())):
                message = (f"the archive has lost the WAL file {new[0]}, so the times from there to the next base "
                           "backup cannot be recovered; check what deletes or damages its files")
                log(message)
                # An earlier run has reported the old gaps
                if needed or self.gaps is not None:
                    self.gap_error, self.gap_reported_until = message, time.monotonic() + GAP_REPORT
            self.gaps, self.broken_at = missing, time.time() if needed else 0

    def read_backups(self) -> None:
        self.backups = backups(*stanzas(*REMOTE, f"--stanza={self.stanza}").values())

    def start_backup(self) -> None:
        now = time.time()
        # A recovery starts from the latest backup, which must not be a clone's
        of_clones = [backup.time for backup in backups(*self.clones) if backup.time < now]
        since = max([now - INTERVAL, self.broken_at, *of_clones])
        full_age = min((now - backup.time for backup in self.backups if backup.type == "full"), default=math.inf)
        # A full backup can reach the ceiling only after another has replaced it
        needs_full = full_age > ceiling()[0] / 3
        if needs_full or not any(backup.time > since for backup in self.backups):
            has_full = full_age < FULL_INTERVAL and not needs_full
            options = [f"--type={'diff' if has_full else 'full'}", *self.history.options(cast(str, self.stanza))]
            self.output = tempfile.TemporaryFile("w+", errors="replace")
            self.process = subprocess.Popen(["pgbackrest", "backup", *options], stderr=self.output)

    def finish_backup(self) -> None:
        if not self.process or not self.output or (status := self.process.poll()) is None:
            return
        self.process = None
        self.output.seek(0)
        try:
            if status:
                raise Failure(cause(self.output.read()) or f"pgbackrest exited with status {status}")
            self.read_backups()
            self.backup_error, self.backoff = None, 2
            log("completed a base backup")
        except Failure as failure:
            self.backup_error = f"the last base backup failed: {failure}"
            self.next_backup, self.backoff = time.monotonic() + self.backoff, min(self.backoff * 2, 600)
            log(self.backup_error)
        if URL and not self.backup_error:
            self.expire_backups()

    def expire_backups(self) -> None:
        """A bucket has no locks, so only the process that takes backups can safely delete them."""
        self.applied_ceiling = ceiling()[1]
        try:
            expire(backups(*stanzas(*REMOTE).values()))
        except Failure as failure:
            self.backup_error = f"cannot delete expired backups: {failure}"

    def cancel_backup(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()
            self.process = None

    def problem(self) -> str | None:
        error, waiting = self.attach_error, queue(self.history.data)
        with suppress(FileNotFoundError):
            error = error or cause(PUSH_ERROR.read_text())
        with suppress(FileNotFoundError):
            if not error and waiting and time.time() - waiting[0].stat().st_mtime > 300:
                error = "a segment has waited for over 5 minutes"
        if error:
            return f"{socket.gethostname()} cannot archive its WAL: {error}"
        if self.clones:
            return (f"a clone of this database has also archived in {URL}: stop it or give it another archive-url, and "
                    f"then delete the pod {socket.gethostname()} to start a new stanza")
        if time.monotonic() < self.gap_reported_until:
            return self.gap_error
        return self.backup_error or (None if self.backups else "the first base backup is not complete yet")

    def flush(self) -> str | None:
        """Archives all commits, and a further one: recovery reaches a time only when it reads a later commit."""
        with session() as cursor:
            cursor.execute("select pg_current_xact_id()")
            cursor.execute("select pg_walfile_name(pg_switch_wal() - 1)")
            segment, deadline = cursor.fetchone()[0], time.monotonic() + 45
        while any(status.stem <= segment for status in queue(self.history.data)):
            if time.monotonic() > deadline:
                return self.problem() or "the newest WAL is not archived yet"
            time.sleep(0.1)
        return None


def respond(plain: socket.socket) -> None:
    global repository
    plain.settimeout(10)
    with suppress(OSError, ValueError, psycopg2.Error), plain:
        with tls(ssl.PROTOCOL_TLS_SERVER).wrap_socket(plain, server_side=True) as client:
            request, state = json.loads(client.makefile().readline()), primary
            repository = request.get("repository", repository)
            response = state and {"problem": state.flush() if request.get("flush") else state.problem(),
                                  "backup": state.backups[-1:], "stanza": state.stanza, "url": URL}
            client.sendall(json.dumps(response).encode() + b"\n")


def serve() -> None:
    dual = socket.has_dualstack_ipv6()
    family = socket.AF_INET6 if dual else socket.AF_INET
    with socket.create_server(("", AGENT_PORT), family=family, dualstack_ipv6=dual) as listener:
        while True:
            threading.Thread(target=respond, args=listener.accept()[:1], daemon=True).start()


def main() -> None:
    global primary
    threading.Thread(target=serve, daemon=True).start()
    while True:
        try:
            with session() as cursor:
                while True:
                    cursor.execute("select not pg_is_in_recovery() and current_setting('archive_mode') = 'on'")
                    if cursor.fetchone()[0]:
                        primary = primary or Primary(cursor)
                        primary.step()
                    time.sleep(0.5)
        except Exception as failure:  # An exit would make the server's pod unready
            if not isinstance(failure, psycopg2.OperationalError):
                log(f"retrying after: {failure!r}")
        if primary:
            primary.cancel_backup()
        primary = None
        time.sleep(1)


if __name__ == "__main__":
    main()
