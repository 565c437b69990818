"""Runs in reconcile.py, and tells `stead why` what has happened to an import while no command was running."""
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path

from cluster import FAILURES, NAME, POD, api, column, session

STATE, ERROR, UNRECORDED = (f"import.stead.dev/{key}" for key in ("state", "error", "unrecorded"))
INTERVAL = 15
IS_CLOSED = "select 1 from pg_roles where rolname = 'stead_closed' and not pg_is_in_recovery()"


def findings() -> dict[str, str]:
    with session() as cursor:
        if not column(cursor, IS_CLOSED):
            return {}
        annotations = api(f"statefulsets/{NAME}", group="apis/apps/v1").get("metadata", {}).get("annotations", {})
        if STATE not in annotations:  # The data is restored, unless the import has just ended
            return {UNRECORDED: "true"} if column(cursor, IS_CLOSED) else {}
        if not column(cursor, "select 1 from pg_subscription where subname ~ '^stead_import_'"):
            return {}
    result = subprocess.run([sys.executable, Path(__file__).with_name("importer.py"), "monitor"],
                            stdin=subprocess.DEVNULL, capture_output=True, text=True)
    return {ERROR: result.stdout.strip().removeprefix("stead.dev/error: ")} if result.stdout else {}


def run() -> None:
    reported = None  # An earlier container may have left annotations
    while True:
        time.sleep(INTERVAL)
        with suppress(*FAILURES):
            if (found := findings()) != reported:
                api(f"pods/{POD}", {"metadata": {"annotations": {key: found.get(key) for key in (ERROR, UNRECORDED)}}})
                reported = found
