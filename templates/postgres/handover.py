"""Passes the primary role on before the container stops. The argument is Patroni's process ID.

Patroni's own switchover takes the same steps, but sleeps for up to four seconds while writes are blocked.
"""
import os
import signal
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from cluster import FAILURES, POD, Record, api, column, log, members, replicas, session, voters
from slots import unsynchronised


def wait(seconds: float, condition: Callable[[], object], interval: float = 0.2) -> object:
    deadline = time.monotonic() + seconds
    while not (met := condition()) and time.monotonic() < deadline:
        time.sleep(interval)
    return met


def exited(*pids: int) -> bool:
    return not any(os.path.exists(f"/proc/{pid}") for pid in pids)


def successors(cursor: Any) -> set[str]:
    """Returns the streaming replicas that are not about to stop."""
    count = replicas()
    staying = {pod["name"] for pod in members()
               if "deletionTimestamp" not in pod and int(pod["name"].rsplit("-", 1)[1]) < count}
    return staying & set(column(cursor, "select application_name from pg_stat_replication where state = 'streaming'"))


def wait_for_slots(cursor: Any) -> None:
    """Replicas look for new logical slots at least every 30 seconds."""
    try:
        if not wait(45, lambda: not unsynchronised(cursor, successors(cursor)), interval=1):
            log(f"a replica lacks the logical slots {', '.join(sorted(unsynchronised(cursor, successors(cursor))))}")
    except FAILURES as failure:
        log(f"cannot check the replicas' logical slots: {str(failure).strip()}")


def hand_over() -> None:
    with session() as cursor:
        if column(cursor, "select pg_is_in_recovery()")[0] or not successors(cursor):
            return
        wait_for_slots(cursor)
        cursor.execute("checkpoint")  # Shortens the shutdown
        # An election needs every voter, so Patroni must first remove those that also stop
        if not wait(20, lambda: voters() == successors(cursor)) or not voters():
            return
        senders = column(cursor, "select pid from pg_stat_replication where state = 'streaming'")
    postmaster = int(Path(os.environ["PGDATA"], "postmaster.pid").read_text().split()[0])

    log("handing over the primary role")
    os.kill(int(sys.argv[1]), signal.SIGKILL)  # Patroni would restart the server and renew the lease
    os.kill(postmaster, signal.SIGINT)  # Ends all sessions
    try:
        # A WAL sender exits when its replica has confirmed the last record
        wait(10, lambda: exited(*senders), interval=0.01)
        lease = Record("leader")
        if lease.get("leader") == POD:
            lease.write(leader=None)
        api(f"pods/{POD}", {"metadata": {"labels": {"role": None}}})
        # Candidates query this address, and would wait for a timeout if the pod were gone
        if leader := wait(10, lambda: Record("leader").get("leader")):
            log(f"handed over to {leader}")
    finally:
        wait(120, lambda: exited(postmaster))


def main() -> None:
    try:
        hand_over()
    except FAILURES as failure:
        log(f"stopping without a handover: {str(failure).strip()}")


if __name__ == "__main__":
    main()
