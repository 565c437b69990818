"""Runs in reconcile.py, and tells `stead why` about an import that has stopped while no command was running."""
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path

from cluster import FAILURES, POD, api, column, session

ANNOTATION, INTERVAL = "import.stead.dev/error", 15
IS_FOLLOWING = "select 1 from pg_subscription where subname ~ '^stead_import_' and not pg_is_in_recovery()"


def problem() -> str | None:
    with session() as cursor:
        if not column(cursor, IS_FOLLOWING):
            return None
    result = subprocess.run([sys.executable, Path(__file__).with_name("importer.py"), "monitor"],
                            stdin=subprocess.DEVNULL, capture_output=True, text=True)
    return result.stdout.strip().removeprefix("stead.dev/error: ") or None


def run() -> None:
    reported: str | None = ""  # An earlier container may have left the annotation
    while True:
        time.sleep(INTERVAL)
        with suppress(*FAILURES):
            if (found := problem()) != reported:
                api(f"pods/{POD}", {"metadata": {"annotations": {ANNOTATION: found}}})
                reported = found
