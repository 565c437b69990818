"""Runs pgBackRest's TLS server for the argument `read` or `write`, and monitors the archiving for `write` or `s3`."""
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


def expire(known: list[Backup]) -> None:
    """Deletes everything before the last full backup that precedes the retention period."""
    full = [backup for backup in known if backup.type == "full"]
    start = time.time() - duration("RETENTION")
    old = [backup for backup in full if backup.time < start]
    if not old:
        return
    # The stanzas of a database and of its clone overlap in time, and each needs its own full backup
    last = {backup.stanza: backup for backup in old}
    first = min([old[-1], *(last[it.stanza] for it in known if it.time >= start and it.stanza in last)])
    kept = full[full.index(first):]
    delete_stanzas_before(min(backup.stanza for backup in kept))
    count = sum(backup.stanza == kept[0].stanza for backup in kept)
    pgbackrest("expire", f"--stanza={kept[0].stanza}", f"--repo1-retention-full={count}", *OPTIONS)


def overdue(known: list[Backup]) -> str | None:
    if not known:
        return f"there is no base backup yet, because {NAME} has no primary"
    if time.time() - known[-1].time > 2 * duration("BACKUP_INTERVAL") + 60:
        return time.strftime("a base backup is overdue: the last one is from %F %T UTC", time.gmtime(known[-1].time))
    return None


def monitor() -> NoReturn:
    run = str(uuid.uuid4())
    known: list[Backup] = []
    last_backup = reported = None
    while True:
        primary, error = (call_primary() if URL else call_primary(repository=run)) or {}, None
        try:
            if primary.get("backup", []) != last_backup:
                known = backups(*stanzas(*OPTIONS).values())
                if not URL:
                    expire(known)
                last_backup = primary.get("backup", [])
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
