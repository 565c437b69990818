"""Prepares the volume and the configuration for Patroni."""
import time
from collections.abc import Callable
from pathlib import Path

import election
import first_start
import held_users
import repair
import settings
import versions
from cluster import FAILURES, log


def retry(step: Callable[[], None]) -> None:
    while True:
        try:
            return step()
        except FAILURES as failure:
            log(f"retrying after: {failure}")
            time.sleep(1)


def main() -> None:
    held_users.hold(Path("/credentials"))
    retry(election.announce)
    versions.main()
    if settings.BOOTSTRAP.exists():
        first_start.main()
    repair.discard_unusable_data()
    retry(settings.apply)
    retry(election.wait)


if __name__ == "__main__":
    main()
