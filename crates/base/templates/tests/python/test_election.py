import json
from unittest.mock import Mock

import election
import pytest
from fakes import write


def announce(api, **positions):
    del api.objects["configmaps/db-leader"]
    for name, position in positions.items():
        value = position and {"system": position[0], "rank": position[1:]}
        api.pod(name.replace("_", "-"), annotations={"position": json.dumps(value)})


@pytest.mark.parametrize("own, other, awaited", [
    (["a", 1, 90, True], ["a", 2, 80, True], "db-1"),
    (["a", 2, 80, False], ["a", 2, 90, False], "db-1"),
    (["a", 2, 80, False], ["a", 2, 80, True], "db-1"),
    (["a", 2, 80, False], ["a", 2, 80, False], None),
    (["a", 2, 80, False], ["a", 1, 90, True], None),
    (["a", 1, 80, True], ["b", 5, 90, False], None),
    (["a", 1, 80, False], None, None),
    (None, ["a", 1, 80, True], None),
])
def test_only_the_server_with_the_newest_data_starts(api, own, other, awaited):
    announce(api, db_0=own, db_1=other, db_2=None)
    assert election.obstacle() == (awaited and f"waiting for {awaited}, which has the newest data")


def test_all_servers_are_awaited_until_there_has_been_a_primary(api):
    announce(api, db_0=["a", 1, 80, True], db_1=None)
    assert election.obstacle().startswith("waiting for db-2, which may have newer commits")
    api.annotate("leader")
    assert election.obstacle() is None


def test_wal_is_read_from_the_start_of_a_timeline_that_has_no_checkpoint(monkeypatch, tmp_path):
    for name in "000000010000000000000003", "00000002000000000000000A":
        write(tmp_path / "pg_wal" / name)
    (tmp_path / "pg_wal/00000002.history").write_text("1\t0/A0000A0\tno recovery target specified\n")
    run = Mock(return_value=Mock(stdout="rmgr: Heap len (rec/tot): 59/ 59, tx: 7, lsn: 1/0A000110, prev 0/0A0000A0"))
    monkeypatch.setattr(election, "DATA", tmp_path)
    monkeypatch.setattr(election, "control_data", lambda: {"Latest checkpoint location": "0/3000028"})
    monkeypatch.setattr("subprocess.run", run)
    assert election.end_of_wal() == (2, 0x1_0A000110)
    assert "--timeline=2 --start=0/A0000A0 " in run.call_args.args[0]
