"""Runs beside Patroni, whose process ID is the argument, and applies changes of the Secrets and the StatefulSet."""
import json
import os
import signal
import sys
import threading
import time
from copy import deepcopy
from pathlib import Path
from typing import Any

import accounts
import credentials
import held_users
import import_monitor
import probes
import readiness
import slots
from cluster import FAILURES, POD, Json, Record, api, column, log, members, replicas, session, voters
from limits import Limits
from owners import Owners
from repair import Monitor
from settings import parameters
from versions import DATA

# Records in Patroni's configuration that commits need a replica, until the number of servers is lowered
GROWN = "has_three_servers"
STREAMING = """select distinct application_name from pg_stat_replication
    where (usename, state) = ('replicator', 'streaming')"""


def mounted(volume: str) -> Path:
    """Returns the directory with a Secret's keys. Each update creates a new one."""
    return Path(volume, "..data").resolve()


def commit_rule(config: Json, count: int, streaming: int) -> Json:
    """Returns Patroni's settings for `count` servers, of which `streaming` replicas have caught up.

    With fewer than three servers, waiting for a replica would block writes during every restart, and a quorum would
    wait for the former primary after a handover. A growing database keeps that rule until two replicas vote.
    """
    has_two_voters = len(voters()) > 1
    is_strict = count >= 3 and bool(has_two_voters or config.get(GROWN) or config.get("synchronous_mode_strict"))
    # Only a quorum has a second voter
    is_quorum = is_strict or has_two_voters or (count >= 3 and streaming > 1)
    return {"synchronous_mode": "quorum" if is_quorum else True, "synchronous_mode_strict": is_strict, GROWN: is_strict}


def lead(has_failover_slots: bool = False, streaming: int = 0) -> bool:
    """Returns whether this server holds the lease, and if so, updates the cluster-wide state."""
    labelled = members(",role=primary")
    if Record("leader").get("leader") != POD:
        return False
    # A primary on a lost node cannot remove itself from the write Service
    for pod in labelled:
        if pod["name"] != POD:
            patch = {"resourceVersion": pod["resourceVersion"], "labels": {"role": None}}
            api(f"pods/{pod['name']}", {"metadata": patch})
    count, record = replicas(), Record("config")
    config = json.loads(record.get("config", "{}"))
    wanted = deepcopy(config) | commit_rule(config, count, streaming)
    # A consumer must not receive changes that the next primary may lack
    if has_failover_slots:
        parameters(wanted)["synchronized_standby_slots"] = ",".join(sorted(voters())).replace("-", "_")
    elif "postgresql" in wanted:
        parameters(wanted).pop("synchronized_standby_slots", None)
    if count and config and config != wanted:
        record.write(config=json.dumps(wanted))
    return True


def release_orphaned_lease() -> None:
    """A force-deleted primary cannot release its lease. Even if it still runs, it cannot commit without replicas."""
    lease = Record("leader")
    if lease.get("leader"):
        pod = api(f"pods/{lease['leader']}").get("metadata", {})
        if "status" not in pod.get("annotations", {}):  # Patroni has never run in this pod
            lease.write(leader=None)
            log(f"released the lease of the deleted pod {lease['leader']}")


def apply_secret(cursor: Any, directory: Path) -> None:
    try:
        credentials.apply(cursor, credentials.read(directory))
        log("applied the credentials Secret")
    except ValueError as reason:
        log(f"ignored the credentials Secret, because {reason}")


class Reconciler:
    def __init__(self) -> None:
        self.certificate = mounted("/tls")
        self.secret: Path | None = None
        self.next_check: float = 0
        self.limits, self.replica = Limits(), readiness.Replica()
        self.accounts, self.owners = accounts.Reconciler(), Owners()

    def step(self, cursor: Any) -> None:
        if (certificate := mounted("/tls")) != self.certificate:
            os.kill(int(sys.argv[1]), signal.SIGHUP)
            self.certificate = certificate
        is_due = time.monotonic() > self.next_check
        if is_due:
            self.next_check = time.monotonic() + 3
        if column(cursor, "select pg_is_in_recovery()")[0]:
            self.follow(cursor, is_due)
            return
        secret = mounted("/credentials")
        if secret == self.secret and not is_due:
            return
        if lead(bool(column(cursor, slots.FAILOVER)), len(column(cursor, STREAMING))):
            self.limits.step(cursor, is_replica=False)
            self.apply_logins(cursor, secret)
            readiness.report(None)
            slots.renew_lost(cursor)

    def apply_logins(self, cursor: Any, secret: Path) -> None:
        self.owners.revert(cursor)
        if has_changed := secret != self.secret:
            self.owners = Owners()  # A failure from here on must not revert the Secret's new passwords
            apply_secret(cursor, secret)
        has_added = self.accounts.lead(cursor, secret)
        if has_added or (has_changed and self.accounts.accounts):
            self.owners.record(cursor)
        self.secret = secret
        if self.accounts.secret:
            held_users.release(cursor, secret)

    def follow(self, cursor: Any, is_due: bool) -> None:
        self.secret, self.owners = None, Owners()
        # The status is `streaming` even while the receiver connects
        receiver = column(cursor, "select status from pg_stat_wal_receiver where sender_host is not null")
        if not (is_streaming := receiver == ["streaming"]):
            release_orphaned_lease()
        if is_due or not readiness.JOINED.exists():
            self.accounts.follow(cursor, mounted("/credentials"))
            self.limits.step(cursor, is_replica=True)
            self.replica.step(cursor, is_streaming)
            if readiness.JOINED.exists():
                held_users.release(cursor, mounted("/credentials"))
            if is_streaming:
                slots.drop_leftovers(cursor)


def main() -> None:
    reconciler, monitor, reported = Reconciler(), Monitor(), None
    for task in monitor.run, probes.serve, import_monitor.run:
        threading.Thread(target=task, daemon=True).start()
    while True:
        cursor = None
        try:
            with session() as cursor:
                monitor.is_running = True
                while True:
                    reconciler.step(cursor)
                    time.sleep(0.5)
        except FAILURES as failure:
            monitor.is_running = bool(cursor)
            if not cursor and not (DATA / "postmaster.opts").exists():  # Patroni is replacing the data
                reconciler.replica = readiness.Replica()
                readiness.report("the volume is empty, and waits for a primary or copies it")
            if cursor and str(failure) != reported:  # Patroni reports a server that is down
                reported = str(failure)
                log(f"retrying after: {reported.strip()}")
            time.sleep(0.5)


if __name__ == "__main__":
    main()
