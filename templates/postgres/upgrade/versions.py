"""Runs before Patroni, and reconciles this volume with a major upgrade or with a rollback across one.

pg_upgrade gives the database a new system ID. Recording that ID in Patroni's `initialize` commits the upgrade.
"""
import json
import os
import shutil
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

from cluster import FAILURES, POD, Record, api, log, members, replicas

DATA, WORK = Path("/data/current"), Path("/data/upgrade")
OLD, NEW = WORK / "old", WORK / "new"
UPGRADING = "upgrading"  # In Patroni's config: the pod that paused Patroni for an upgrade
IDS = "system-ids"  # In Patroni's config: all IDs that this database has had
WAITING = "waiting-with-system-id"  # On a pod whose data has another ID than the database


def system_id(directory: Path) -> str | None:
    control = directory / "global/pg_control"
    return str(int.from_bytes(control.read_bytes()[:8], sys.byteorder)) if control.exists() else None


def is_paused(config: Record) -> bool:
    paused: bool = json.loads(config["config"]).get("pause", False)
    return paused


def set_paused(config: Record, paused: bool) -> None:
    settings = json.dumps({**json.loads(config["config"]), "pause": paused})
    config.write(config=settings, **{UPGRADING: POD if paused else None})


def rename(source: Path, target: Path) -> None:
    source.rename(target)
    subprocess.run(["sync", source.parent, target.parent], check=True)


def nominate() -> None:
    """Makes this server the only candidate of the next election."""
    Record("sync").write(leader=POD, sync_standby=None, quorum="0")
    Record("leader").write(leader=None, optime=None, slots=None)


def settle() -> None:
    """Completes a committed upgrade and reverts any other. Every step can be repeated."""
    config = Record("config")
    if system_id(NEW) and system_id(NEW) == config.get("initialize"):
        nominate()
        if DATA.exists():
            rename(DATA, OLD)
        rename(NEW, DATA)
    elif (DATA / "global/pg_control.old").exists():  # The new server has never run on the linked files
        rename(DATA / "global/pg_control.old", DATA / "global/pg_control")
    if config.get(UPGRADING) == POD:
        set_paused(config, False)
    shutil.rmtree(WORK, ignore_errors=True)


def primary_is_running() -> bool:
    leader = Record("leader").get("leader")
    address: Any = leader and api(f"pods/{leader}").get("status", {}).get("podIP")
    return bool(address) and subprocess.run(["pg_isready", "-qh", address]).returncode == 0


def all_were_rolled_back(own_id: str | None) -> bool:
    pods = [pod.get("annotations", {}) for pod in members()]
    return len(pods) >= replicas() and all(
        pod.get(WAITING) == own_id or json.loads(pod.get("status", "{}")).get("role") == "uninitialized"
        for pod in pods)


def obstacle() -> str | None:
    """Returns the reason why Patroni cannot start on this volume yet, if there is one."""
    settle()
    config, own_id = Record("config"), system_id(DATA)
    ids, current = config.get(IDS, "").split(), config.get("initialize")
    if not ids:
        return None
    differs = own_id != current and own_id in ids and current in ids
    api(f"pods/{POD}", {"metadata": {"annotations": {WAITING: own_id if differs else None}}})
    if not differs:
        return None
    if primary_is_running():
        log("the primary runs another major version: copying its data")
        os.mkdir(WORK)
        rename(DATA, OLD)
    elif not (DATA / "standby.signal").exists() and all_were_rolled_back(own_id):
        log("all volumes were rolled back to another major version: continuing with their data")
        nominate()
        config.write(initialize=own_id, history=None)
    else:
        return "this volume has another major version: waiting for a primary, or for a rollback of all volumes"
    return obstacle()


def main() -> None:
    reported = None
    while True:
        try:
            reason = obstacle()
        except FAILURES as failure:
            reason = f"retrying after: {failure}"
        if not reason:
            return
        if reason != reported:
            log(reported := reason)
        time.sleep(0.5)
