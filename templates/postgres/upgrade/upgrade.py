"""Usage, in the primary's pod: python3 /scripts/upgrade.py MAJOR_VERSION [--check]"""
import fcntl
import json
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from cluster import FAILURES, POD, Record, column, members, replicas, session, voters
from versions import DATA, IDS, NEW, UPGRADING, WORK, is_paused, set_paused, settle, system_id

PROGRAMS, LOG = Path("/usr/lib/postgresql"), "/data/upgrade.log"


def version() -> str:
    return (DATA / "PG_VERSION").read_text().strip()


def run(major: str, program: str, *arguments: str | Path) -> None:
    result = subprocess.run([PROGRAMS / major / "bin" / program, *arguments], cwd=WORK if WORK.exists() else "/tmp",
                            stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, errors="replace")
    if result.returncode:
        print(result.stdout)
        for report in [*NEW.glob("pg_upgrade_output.d/*/*.txt"), *NEW.glob("pg_upgrade_output.d/*/log/*.log")]:
            lines = report.read_text(errors="replace").splitlines(keepends=True)
            sys.stdout.writelines(line for line in lines
                                  if report.suffix == ".txt" or "ERROR" in line or "FATAL" in line)
        raise ValueError(f"{program} failed")


def wait(condition: Callable[[], object], seconds: float = float("inf")) -> bool:
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        try:
            if condition():
                return True
        except FAILURES:
            pass
        time.sleep(0.3)
    return False


def query(statement: str) -> Any:
    with session() as cursor:
        return column(cursor, statement)[0]


def is_primary() -> bool:
    return Record("leader").get("leader") == POD and not query("select pg_is_in_recovery()")


def is_complete() -> bool:
    return len(voters()) + 1 >= replicas()


def all_are_paused() -> bool:
    return all(json.loads(pod.get("annotations", {}).get("status", "{}")).get("pause") for pod in members())


def prepare(target: str) -> None:
    """Creates an empty database of the new version, with the settings that the schema depends on."""
    WORK.mkdir()
    disable = ["--no-data-checksums"] if int(target) >= 18 else []  # Version 18 enables them by default
    checksums = ["--data-checksums"] if query("show data_checksums") == "on" else disable
    run(target, "initdb", "--no-sync", "--username=postgres", "--encoding=UTF8", *checksums, NEW)
    with open(NEW / "postgresql.conf", "a") as file:
        for setting in ("shared_preload_libraries", "max_locks_per_transaction", "wal_level", "max_replication_slots"):
            print(f"{setting} = '{query(f'show {setting}')}'", file=file)
    for name in ("postgresql.auto.conf", "patroni.dynamic.json"):
        if (DATA / name).exists():
            shutil.copy(DATA / name, NEW)


def pg_upgrade(target: str, *options: str) -> None:
    run(target, "pg_upgrade", "--link", "--username=postgres", f"--socketdir={os.environ['PGHOST']}",
        "--new-options=-c shared_buffers=32MB", "-b", PROGRAMS / version() / "bin", "-d", DATA, "-D", NEW, *options)


def convert(target: str) -> None:
    set_paused(Record("config"), True)  # No replica is promoted while the primary is stopped
    if not wait(all_are_paused, 60) or not is_primary():
        raise ValueError("a server failed while Patroni was being paused")
    with session() as cursor:
        cursor.execute("checkpoint")  # Shortens the shutdown
    print("stopping the primary and running pg_upgrade")
    ids: list[Any] = [system_id(DATA), system_id(NEW)]
    run(version(), "pg_ctl", "stop", "--mode=fast", "--timeout=600", "-D", DATA)
    pg_upgrade(target)
    config = Record("config")
    if not is_paused(config) or Record("sync").get("leader", POD) != POD:
        raise ValueError("Patroni was resumed during the upgrade, so another server may have newer data")
    config.write(initialize=ids[1], history=None, **{IDS: " ".join({*config.get(IDS, "").split(), *ids})})


def upgrade(target: str, check_only: bool) -> None:
    if Record("config").get(UPGRADING) == POD:
        raise ValueError(f"an earlier upgrade was killed: delete the pod {POD} to recover")
    if not is_primary():
        raise ValueError(f"{POD} is not the primary: use the pod with the label role=primary")
    if target != version():
        if int(target) < int(version()):
            raise ValueError("pg_upgrade cannot downgrade: roll back to a snapshot")
        if not (PROGRAMS / target / "bin/pg_upgrade").exists():
            raise ValueError(f"the image has no PostgreSQL {target}")
        if is_paused(Record("config")) or not is_complete():
            raise ValueError("all pods must be ready, and Patroni must not be paused")
        try:
            settle()
            prepare(target)
            pg_upgrade(target, "--check", "--old-port=5432")
            print(f"the database can be upgraded from {version()} to {target}")
            if not check_only:
                convert(target)
        finally:
            wait(lambda: settle() is None)  # type: ignore[func-returns-value]
            if version() != target:
                print(f"the database remains at version {version()}")
    if check_only:
        return
    print("waiting for the primary, and for the replicas to copy it")
    wait(lambda: is_primary() or POD in voters())
    os.environ["PGOPTIONS"] = "-c synchronous_commit=local"
    run(target, "vacuumdb", "--username=postgres", "--all", "--analyze-only")  # pg_upgrade drops the statistics
    wait(is_complete)
    print(f"all servers run PostgreSQL {target}")


def main() -> None:
    if len(sys.argv) < 2 or not sys.argv[1].isdecimal() or sys.argv[2:] not in ([], ["--check"]):
        sys.exit(__doc__)
    output = open(LOG, "a", buffering=1)
    try:
        fcntl.flock(output, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        sys.exit(f"error: an upgrade is already running, and writes to {LOG}")
    output.truncate(0)
    # A separate session does the work, so that it continues if the user's connection breaks
    if worker := os.fork():
        tail = subprocess.Popen(["tail", "-fn+1", "-s0.1", f"--pid={worker}", LOG])
        status = os.waitpid(worker, 0)[1]
        tail.wait()
        sys.exit(status != 0)
    os.setsid()
    sys.stdout = sys.stderr = output
    try:
        upgrade(sys.argv[1], check_only=len(sys.argv) > 2)
    except FAILURES as failure:
        sys.exit(f"error: {str(failure).strip()}")


if __name__ == "__main__":
    main()
