"""Sets aside a database whose creation was interrupted."""
import os
import tempfile

from cluster import Record, log


def main() -> None:
    # Patroni sets this annotation to "" before initdb, and to the database's ID before clients can write
    config = Record("config")
    if config.get("initialize") == "":
        log("the first start was interrupted: starting over")
        if os.path.exists(data := os.environ["PGDATA"]):
            os.rename(data, tempfile.mkdtemp(prefix="interrupted.", dir=os.path.dirname(data)))
        config.write(initialize=None)
