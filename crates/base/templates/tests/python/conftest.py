"""Runs the scripts of templates/postgres as the pod db-0, with a fake API server, database and clock."""
import os
import threading
import time
from unittest import mock

import pytest
from fakes import ApiServer, Clock, Database

os.environ.update(
    PATRONI_SCOPE="db", PATRONI_NAME="db-0", PATRONI_KUBERNETES_NAMESPACE="shop", DATABASE="db", NAMESPACE="shop",
    KUBERNETES_SERVICE_HOST="127.0.0.1", KUBERNETES_SERVICE_PORT="1", PGHOST="/nonexistent", RESTORE_TIME="",
    PGBACKREST_CONFIG="/pgbackrest.conf", BACKUP_INTERVAL="1d", RETENTION="14d",
)
# On import, these load the ServiceAccount's CA and install signal handlers.
with mock.patch("ssl.create_default_context"), mock.patch("signal.signal"):
    import accounts
    import archive  # noqa: F401
    import cluster
    import held_users
    import readiness


@pytest.fixture(autouse=True)
def api(monkeypatch, tmp_path):
    server = ApiServer()
    (tmp_path / "token").write_text("token\n")
    monkeypatch.setattr(cluster, "ACCOUNT", tmp_path)
    monkeypatch.setattr(cluster, "CONNECTION", threading.local())
    monkeypatch.setattr(cluster, "HTTPSConnection", lambda *_, **__: server)
    return server


@pytest.fixture(autouse=True)
def status_files(monkeypatch, tmp_path):
    monkeypatch.setattr(cluster, "TERMINATION_LOG", tmp_path / "termination-log")
    monkeypatch.setattr(accounts, "REFUSAL", tmp_path.with_name(f"{tmp_path.name}-refusal"))
    monkeypatch.setattr(held_users, "RULES", tmp_path.with_name(f"{tmp_path.name}-rules"))
    for name in "JOINED", "REASON", "BEHIND":
        monkeypatch.setattr(readiness, name, tmp_path / name)


@pytest.fixture(autouse=True)
def database(monkeypatch):
    database = Database()
    monkeypatch.setattr("psycopg2.connect", lambda **_: mock.Mock(cursor=lambda: database))
    return database


@pytest.fixture(autouse=True)
def clock(monkeypatch):
    clock = Clock()
    monkeypatch.setattr(time, "time", lambda: clock.now)
    monkeypatch.setattr(time, "monotonic", lambda: clock.now)
    monkeypatch.setattr(time, "sleep", clock.sleep)
    return clock


@pytest.fixture(autouse=True)
def signals(monkeypatch):
    """Records signals instead of sending them. Patroni has the process ID 10."""
    sent = []
    monkeypatch.setattr(os, "kill", lambda *arguments: sent.append(arguments))
    monkeypatch.setattr("sys.argv", ["script", "10"])
    return sent
