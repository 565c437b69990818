"""Sets aside a database whose creation was interrupted."""
import os
import tempfile

from cluster import Record, log

# Patroni sets this annotation to "" before initdb, and to the database's ID before clients can write
config = Record("config")
if config.get("initialize") == "":
    log("the first start was interrupted: starting over")
    if os.path.exists(os.environ["PGDATA"]):
        os.rename(os.environ["PGDATA"], tempfile.mkdtemp(prefix="interrupted.", dir="/data"))
    config.write(initialize=None)
