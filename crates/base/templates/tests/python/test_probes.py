from unittest.mock import Mock

import probes
import psycopg2
import pytest
from fakes import write

LEADER = {"members": [{"role": "leader", "state": "running"}]}


@pytest.mark.parametrize("error, is_ready", [("too many clients already", True), ("is shutting down", False)])
def test_a_full_server_is_ready(monkeypatch, error, is_ready):
    monkeypatch.setattr("psycopg2.connect", Mock(side_effect=psycopg2.OperationalError(error)))
    assert (probes.ready() == "ok") == is_ready


@pytest.mark.parametrize("row, state", [
    ((False, False, True, True), "Accepted"), ((False, False, False, False), "Accepted"),
    ((False, False, True, False), "MembersMissing"), ((True, True, True, False), "Replica"),
    ((True, False, False, False), "NoPrimary"),
])
def test_report_on_writes_leaves_the_server_ready(database, row, state):
    database.results = {"pg_is_in_recovery": [row]}
    assert probes.ready().split()[:2] == ["ok", state]


def test_failed_report_leaves_the_server_ready(database):
    database.execute = Mock(side_effect=psycopg2.OperationalError("statement timeout"))
    assert probes.ready() == "ok"


@pytest.mark.parametrize("liveness, settings, members, is_live", [
    (503, "primary_conninfo", LEADER, False), (0, "primary_conninfo", LEADER, True),
    (200, "", LEADER, False), (200, "", {}, True),
])
def test_liveness(monkeypatch, tmp_path, liveness, settings, members, is_live):
    responses = {"liveness": (liveness, {}), "replica": (200, {}), "cluster": (200, members)}
    monkeypatch.setattr(probes, "patroni", responses.get)
    monkeypatch.setattr(probes, "DATA", write(tmp_path / "standby.signal").parent)
    write(tmp_path / "postgresql.conf", f"# Patroni\n{settings}")
    assert (probes.live() == "ok") == is_live
