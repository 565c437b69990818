"""Runs before Patroni after a restore, and lets the server with the newest data start first.

Without its records, Patroni elects the first server that runs. That one may have been down or behind when the volumes
were copied, and the others would then discard the commits that it lacks.
"""
import json
import re
import subprocess
import time

from cluster import NAME, POD, Json, Record, api, control_data, log, members, replicas
from readiness import report
from repair import damage
from versions import DATA, system_id

POSITION = "position"  # On a pod: the end of its WAL, or null without usable data


def parse_lsn(text: str) -> int:
    high, low = text.split("/")
    return int(high, 16) << 32 | int(low, 16)


def end_of_wal() -> tuple[int, int]:
    """Returns the last timeline, and the location of its last record."""
    timeline = max((int(file.name[:8], 16) for file in DATA.glob("pg_wal/" + "[0-9A-F]" * 24)), default=0)
    start = control_data().get("Latest checkpoint location", "0/0")
    # A timeline can begin after the last checkpoint
    if (history := DATA / f"pg_wal/{timeline:08X}.history").exists():
        start = max(start, *re.findall(r"^\d+\t(\S+)", history.read_text(), re.MULTILINE), key=parse_lsn)
    command = f"pg_waldump --path={DATA} --timeline={timeline} --start={start} | tail -n 1"
    last = re.search(r"lsn: ([0-9A-F/]+)", subprocess.run(command, shell=True, capture_output=True, text=True).stdout)
    return timeline, parse_lsn(last[1] if last else start)


def own_position() -> Json | None:
    if not system_id(DATA) or damage():
        return None
    # Of equal servers, the former primary spares the others a rewind
    return {"system": system_id(DATA), "rank": [*end_of_wal(), not (DATA / "standby.signal").exists()]}


def has_had_primary() -> bool:
    return Record("leader").version is not None


def announce() -> None:
    """Precedes everything that can wait for another server."""
    if not has_had_primary():
        api(f"pods/{POD}", {"metadata": {"annotations": {POSITION: json.dumps(own_position())}}})


def obstacle() -> str | None:
    """Returns the reason why Patroni must not start yet, if there is one."""
    if has_had_primary():
        return None
    announced = {pod["name"]: pod.get("annotations", {}).get(POSITION) for pod in members()}
    if not (own := json.loads(announced.get(POD) or "null")):
        return None
    names = [f"{NAME}-{ordinal}" for ordinal in range(replicas())]
    if missing := [name for name in names if not announced.get(name)]:
        return f"waiting for {missing[0]}, which may have newer commits: to give those up, delete its PVC and its pod"
    positions = {name: json.loads(announced[name]) for name in names}
    # versions.py decides between major versions
    ranks = {name: found["rank"] for name, found in positions.items() if found and found["system"] == own["system"]}
    newest = max(ranks, key=ranks.__getitem__, default=POD)
    return None if newest == POD else f"waiting for {newest}, which has the newest data"


def wait() -> None:
    reported = None
    while reason := obstacle():
        if reason != reported:
            log(reported := reason)
            report(reason)
        time.sleep(0.2)
