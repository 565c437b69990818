"""Runs pgBackRest's TLS server for the argument `read` or `write`, and monitors the archiving for `write` or `s3`."""
import math
import os
import shutil
import signal
import socket
import subprocess
import sys
import threading
import time
import uuid
from pathlib import Path
from typing import NoReturn

from archive import (NAME, READ_PORT, URL, WRITE_PORT, Backup, Failure, backups, call_primary, duration, log,
                     pgbackrest, remote, stanzas)

ROOT, STATUS = Path("/archive/pgbackrest"), Path("/tmp/status")
CEILING = Path("/archive-scripts/stead-keep-at-most")  # `stead protect --keep-at-most` sets this key
OPTIONS = remote(WRITE_PORT) if URL else []


def serve(port: int) -> NoReturn:
    certificate = Path("/tls/..data").resolve()
    address = "::" if socket.has_dualstack_ipv6() else "0.0.0.0"
    os.environ["PGBACKREST_TLS_SERVER_AUTH"] = f"{NAME}-tls=*"
    server = subprocess.Popen(["pgbackrest", "server", f"--tls-server-address={address}", f"--tls-server-port={port}"])
    while server.poll() is None:
        time.sleep(2)
        if (mounted := Path("/tls/..data").resolve()) != certificate:
            certificate = mounted
            server.send_signal(signal.SIGHUP)
    os._exit(1)


def delete_stanzas_before(first: str) -> None:
    if URL:
        for name in stanzas(*OPTIONS):
            if name < first:
                pgbackrest("stop", f"--stanza={name}")
                pgbackrest("stanza-delete", "--force", f"--stanza={name}", "--pg1-path=/data/current", *OPTIONS)
    else:
        for directory in [*ROOT.glob("backup/*"), *ROOT.glob("archive/*")]:
            if directory.name < first:
                shutil.rmtree(directory)


def ceiling() -> tuple[float, float]:
    """Returns the longest time that the archive may span, and the time before which it must have nothing."""
    try:
        span, before = map(int, CEILING.read_text().split())
        return span, before
    except (OSError, ValueError):
        return math.inf, 0


def retained(known: list[Backup]) -> list[Backup]:
    """Returns the full backups from the last one before the retention period on, as far as the ceiling allows."""
    kept = [backup for backup in known if backup.type == "full"]
    start, (_, before) = time.time() - duration("RETENTION"), ceiling()
    if old := [backup for backup in kept if backup.time < start]:
        # The stanzas of a database and of its clone overlap in time, and each needs its own full backup
        last = {backup.stanza: backup for backup in old}
        first = min([old[-1], *(last[it.stanza] for it in known if it.time >= start and it.stanza in last)])
        kept = kept[kept.index(first):]
    # The WAL and the backups that remain need the last full backup of their stanza, however old it is
    last = {backup.stanza: backup for backup in kept}
    needed = [last[it.stanza] for it in known if it.time >= before and it.stanza in last]
    allowed = [*kept[-1:], *needed, *(backup for backup in kept if backup.time >= before)]
    return kept[kept.index(min(allowed)):] if allowed else []


def expire(known: list[Backup]) -> None:
    """Deletes everything before the full backups that are retained."""
    kept = retained(known)
    is_complete = len(kept) == sum(backup.type == "full" for backup in known)
    if not kept or is_complete and kept[0].time >= time.time() - duration("RETENTION"):
        return
    delete_stanzas_before(min(backup.stanza for backup in kept))
    count = sum(backup.stanza == kept[0].stanza for backup in kept)
    pgbackrest("expire", f"--stanza={kept[0].stanza}", f"--repo1-retention-full={count}", *OPTIONS)


def overdue(known: list[Backup]) -> str | None:
    if not known:
        return f"there is no base backup yet, because {NAME} has no primary"
    if time.time() - known[-1].time > 2 * duration("BACKUP_INTERVAL") + 60:
        return time.strftime("a base backup is overdue: the last one is from %F %T UTC", time.gmtime(known[-1].time))
    if (kept := retained(known)) and kept[0].time < ceiling()[1]:
        return time.strftime("the base backup from %F %T UTC has reached the ceiling of --keep-at-most, but the "
                             "remaining WAL needs it", time.gmtime(kept[0].time))
    return None


def monitor() -> NoReturn:
    run = str(uuid.uuid4())
    known: list[Backup] = []
    examined = reported = None
    while True:
        primary, error = (call_primary() if URL else call_primary(repository=run)) or {}, None
        try:
            if (state := (primary.get("backup", []), ceiling())) != examined:
                known = backups(*stanzas(*OPTIONS).values())
                if not URL:
                    expire(known)
                examined = state
        except (Failure, OSError) as failure:
            error = f"cannot {'read the archive' if URL else 'delete expired backups'}: {failure}"
        status = primary.get("problem") or error or overdue(known) or "ok"
        if status != reported:
            log(reported := status)
            STATUS.write_text(status + "\n")
        time.sleep(5 if status == "ok" else 1)


def main() -> None:
    if sys.argv[1] == "read":
        serve(READ_PORT)
    STATUS.write_text("starting\n")
    if sys.argv[1] == "write":
        threading.Thread(target=serve, args=[WRITE_PORT], daemon=True).start()
    monitor()


if __name__ == "__main__":
    main()
