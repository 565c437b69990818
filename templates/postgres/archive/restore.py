"""Fills the first volume of a new database from the archive of DATABASE. Patroni then adopts the data."""
import os
import re
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path
from typing import IO, Any, cast

import cluster
from archive import (NAME, NAMESPACE, READ_PORT, UNENCRYPTED, URL, Backup, Failure, Stanza, backups, call_primary, log,
                     pgbackrest, remote, stanzas, wal_directory)
from history import gaps, listing

TIME, REMOTE = os.environ["RESTORE_TIME"], remote(READ_PORT)
WORK, DATA = Path("/data/restoring"), Path("/data/current")


class Impossible(Failure):
    """A failure that no retry fixes."""

    def __init__(self, reason: str | Failure,
                 advice: str = f"delete {cluster.NAME} with --delete-data before you change its source or time",
                 ) -> None:
        super().__init__(f"{reason}; {advice}")


def parse(text: str) -> int:
    """Returns a time in microseconds."""
    result = subprocess.run(["date", "-d", text, "+%s%6N"], capture_output=True, text=True)
    if result.returncode:
        raise Impossible(f"{text} is not a valid time")
    return int(result.stdout)


def show(microseconds: int) -> str:
    seconds, fraction = divmod(microseconds, 10**6)
    return time.strftime("%F %T", time.gmtime(seconds)) + (f".{fraction:06}" if fraction else "") + "+00"


def first_time(backup: Backup) -> int:
    """Returns the earliest time to which a backup can be recovered. Its own time is rounded down."""
    return (backup.time + 1) * 10**6


def read_archive(primary: dict[str, Any]) -> dict[str, Stanza]:
    """Returns the stanzas. `primary` is the response of the original's primary."""
    moved = not URL and primary.get("url") and Impossible(f"its archive in S3 needs restore-url={primary['url']}")
    if moved and not TIME:
        raise moved
    try:
        return stanzas(*REMOTE)
    except Failure as failure:
        if not URL:
            raise moved or Failure(f"its archive, the pod {NAME}-archive-0, is unavailable: {failure}") from None
        if str(failure) == UNENCRYPTED:  # The password is for the copy's own archive
            del os.environ["PGBACKREST_REPO1_CIPHER_PASS"]
            REMOTE[:] = remote(READ_PORT)
            return read_archive(primary)
        if "s3-secret" in str(failure):
            raise Impossible(failure, "correct that Secret, and the recovery starts again") from None
        if not re.search(r"unable to (connect|get address)|timeout|\[5\d\d\]", str(failure)):
            raise Impossible(f"{failure}; check the URL, s3-region, and the keys of the s3-secret") from None
        raise


def select_backup(found: dict[str, Stanza], target: int | None, is_current: bool) -> tuple[Stanza, Backup]:
    if not (known := backups(*found.values())):
        raise Impossible("that URL has no base backup") if URL else Failure("its archive has no base backup yet")
    if target is not None and not known[0].time * 10**6 <= target <= time.time() * 10**6:
        end = show(int(time.time()) * 10**6) if is_current else f"at least {show(first_time(known[-1]))}"
        problem = "too early" if target < first_time(known[0]) else "in the future"
        raise Impossible(f"the restore-time {show(target)} is {problem}: "
                         f"the archive covers {show(first_time(known[0]))} to {end}")
    backup = max((it for it in known if target is None or first_time(it) <= target), default=known[0])
    return found[backup.stanza], backup


def recover(stanza: Stanza, target: int | None) -> tuple[int, bool]:
    """Replays the WAL and stops the server. Returns the last commit's time, and whether the target is later."""
    programs = Path("/usr/lib/postgresql", stanza["db"][0]["version"], "bin")
    histories = pgbackrest("repo-ls", wal_directory(stanza), "--filter=history$", *REMOTE).split()
    control = subprocess.check_output([programs / "pg_controldata", WORK], text=True)
    fetch = f"pgbackrest archive-get --stanza={stanza['name']} --pg1-path={WORK} {' '.join(REMOTE)} %f %p"
    settings: dict[str, Any] = {
        "config_file": "/dev/null", "data_directory": WORK, "hba_file": "/tmp/pg_hba.conf",
        "ident_file": "/dev/null", "listen_addresses": "", "unix_socket_directories": "/tmp",
        "archive_mode": "off", "hot_standby": "off", "shared_buffers": "64MB", "logging_collector": "off",
        "log_destination": "stderr", "log_min_messages": "warning", "lc_messages": "C", "timezone": "UTC",
        "max_prepared_transactions": cast(re.Match[str], re.search(r"max_prepared_xacts setting: *(\d+)", control))[1],
        # PostgreSQL would mistake other errors than a missing file for the end of the archive
        "restore_command": fetch + " || exit $(($? == 1 ? 1 : 255))",
        "recovery_target_timeline": int(max(histories)[:8], 16) if histories else "current",
        "recovery_target_time": show(target) if target else "", "recovery_target_action": "promote",
    }
    Path(settings["hba_file"]).write_text("local all all reject\n")
    (WORK / "recovery.signal").touch()
    command: list[str | Path] = [programs / "postgres", *(f"--{key}={value}" for key, value in settings.items())]
    server = subprocess.Popen(command, stderr=subprocess.PIPE, text=True, errors="replace")
    promoted, ended_early, last_commit = False, False, 0
    for line in cast(IO[str], server.stderr):
        if "recovery ended before configured recovery target" in line:
            ended_early = True
        elif match := re.search("last completed transaction was at log time (.*)", line):
            last_commit = parse(match[1])
        elif "ready to accept connections" in line:
            promoted = True
            server.send_signal(signal.SIGINT)
        if not ended_early:
            log(line.rstrip())
    if (server.wait() or not promoted) and not ended_early:
        raise Failure("PostgreSQL could not replay the WAL")
    return last_commit, ended_early


def check_gap(gap: str | None, end: int | None = None) -> None:
    """PostgreSQL would take a missing file for the end of the archive."""
    if gap and Path("/archive-scripts/accept-gap").read_text().strip() != "true":
        covered = f", which ends the recovery at {show(end)}" if end else ""
        raise Impossible(f"the archive has later WAL, but lacks the file {gap}{covered}",
                         "put the file back, or run this command again with --set restore-accept-gap=true to lose the "
                         "commits after it")


def restore() -> None:
    target = parse(TIME) if TIME else None
    if URL and URL == os.environ.get("OWN_URL"):
        raise Impossible("the copy would write to this archive", "choose another archive-url")
    has_original = Path("/tls/tls.key").exists()
    if not has_original and not URL:
        raise Impossible(f"the namespace {NAMESPACE} has no such database (the Secret {NAME}-tls is missing)")
    found = read_archive(has_original and call_primary() or {})
    if problem := (has_original and call_primary(flush=True) or {"problem": "no primary was reached"})["problem"]:
        log(f"the archive may lack the newest commits: {problem}")
    stanza, backup = select_backup(found, target, is_current=not problem)
    gap = next(iter(gaps(stanza, listing(stanza, REMOTE), backup, REMOTE)), None)
    if not target:  # A target can be before the gap
        check_gap(gap)
    log(f"restoring the base backup {backup.label}")
    shutil.rmtree(WORK, ignore_errors=True)
    WORK.mkdir(mode=0o700)
    pgbackrest("restore", f"--stanza={backup.stanza}", f"--set={backup.label}", f"--pg1-path={WORK}", "--type=none",
               *REMOTE)
    # The copy's subscriptions would consume changes that are meant for the original
    with open(WORK / "postgresql.auto.conf", "a") as settings:
        print("max_logical_replication_workers = 0", file=settings)
    last_commit, ended_early = recover(stanza, target)
    end = max(last_commit, first_time(backup))
    if ended_early:
        target = cast(int, target)  # Only a recovery with a target can end early
        if target > end and gap:
            check_gap(gap, end)
        elif target > end:
            later = [f", and resumes at {show(first_time(it))}" for it in backups(*found.values()) if it > backup]
            raise Impossible(f"the restore-time {show(target)} is after the last archived commit: the archive covers "
                             f"{show(first_time(backups(stanza)[0]))} to {show(end)}{''.join(later[:1])}")
        recover(stanza, None)
    result = f"recovered {URL or NAME} as of {show(end if ended_early or not target else target)}"
    if gap and (ended_early or not target):
        result += f", without the commits from the missing WAL file {gap} on"
    log(result)
    cluster.TERMINATION_LOG.write_text(result)
    WORK.rename(DATA)
    os.fsync(os.open(DATA.parent, os.O_RDONLY))


def main() -> None:
    # Once the database exists, an empty volume is filled from the primary
    if cluster.POD == f"{cluster.NAME}-0" and not (DATA / "PG_VERSION").exists():
        try:
            if not cluster.Record("config").get("initialize"):
                restore()
        except Impossible as reason:
            cluster.fail(f"cannot restore from {URL or NAME}: {reason}")
        except (Failure, *cluster.FAILURES) as reason:
            sys.exit(f"FATAL: cannot restore from {URL or NAME}: {reason}")


if __name__ == "__main__":
    main()
