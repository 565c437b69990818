"""Prepares the volume and the configuration for Patroni."""
import time
from pathlib import Path

import first_start
import held_users
import repair
import settings
import versions
from cluster import FAILURES, log


def main() -> None:
    held_users.hold(Path("/credentials"))
    versions.main()
    if settings.BOOTSTRAP.exists():
        first_start.main()
    repair.discard_unusable_data()
    while True:
        try:
            return settings.apply()
        except FAILURES as failure:
            log(f"retrying after: {failure}")
            time.sleep(1)


if __name__ == "__main__":
    main()
