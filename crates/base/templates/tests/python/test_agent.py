import json
import os
from unittest.mock import MagicMock, Mock

import agent
import pytest
from archive import Failure
from fakes import DAY, NOW, segment, stanza, write


@pytest.fixture
def backups(monkeypatch):
    backups = []
    monkeypatch.setattr(agent, "stanzas", lambda *_: {"1": stanza("1", *backups)})
    return backups


@pytest.fixture
def popen(monkeypatch):
    popen = Mock(**{"return_value.poll.return_value": None})
    monkeypatch.setattr("subprocess.Popen", popen)
    return popen


@pytest.fixture
def primary(backups, database, monkeypatch, popen, tmp_path):
    history = Mock(data=tmp_path, options=lambda name: [f"--stanza={name}"], select_stanza=Mock(return_value="1"))
    monkeypatch.setattr(agent, "History", lambda _: history)
    monkeypatch.setattr(agent, "listing", lambda *_: ([], {segment(1, 1): ""}))
    monkeypatch.setattr(agent, "TARGET", write(tmp_path / "target", "from an earlier run"))
    monkeypatch.setattr(agent, "PUSH_ERROR", write(tmp_path / "error", "from an earlier run"))
    write(tmp_path / "postmaster.pid", "20\n/data\n1234\n5432\n")
    return agent.Primary(database)


def test_a_recovered_cluster_does_not_write_to_the_archive(clock, monkeypatch, popen, primary, tmp_path):
    monkeypatch.setattr(agent, "RECOVERED", write(tmp_path / "recovered", "5d0c1a2f"))
    primary.step()
    assert "suspended since a recovery" in primary.problem()
    assert not (agent.TARGET.exists() or primary.history.select_stanza.called or popen.called)
    agent.RECOVERED.write_text("")
    clock.sleep(4)
    primary.step()
    assert agent.TARGET.exists()


@pytest.mark.parametrize("own, suspended", [("https://s3.test/b", True), ("https://s3.test/b/2", False)])
def test_a_clone_writes_only_to_another_location(monkeypatch, primary, tmp_path, own, suspended):
    monkeypatch.setattr(agent, "RECOVERED", write(tmp_path / "recovered", "https://s3.test/b"))
    monkeypatch.setattr(agent, "URL", f"{own}/shop/db")
    primary.step()
    assert agent.TARGET.exists() != suspended


def test_archiving_is_enabled_for_this_run_of_the_server(clock, primary):
    primary.step()
    clock.sleep(4)
    primary.step()
    primary.history.select_stanza.assert_called_once()
    assert agent.TARGET.read_text() == "20-1234 --config=/pgbackrest.conf --stanza=1\n"
    assert primary.problem() == "the first base backup is not complete yet"


@pytest.mark.parametrize("existing, started", [
    ([], ["--type=full"]),
    ([("full", 6), ("diff", 0.9)], []),
    ([("full", 6), ("diff", 1)], ["--type=diff"]),
    ([("full", 7), ("diff", 1)], ["--type=full"]),
])
def test_backups_are_daily_and_full_once_a_week(backups, popen, primary, existing, started):
    backups += existing
    primary.step()
    primary.step()
    assert [call.args[0][2] for call in popen.call_args_list] == started


@pytest.mark.parametrize("age, started", [(1.5, []), (2.5, ["--type=full"])])
def test_ceiling_makes_full_backups_more_frequent(backups, monkeypatch, popen, primary, age, started):
    monkeypatch.setattr(agent, "ceiling", lambda: (6 * DAY, NOW - 6 * DAY))
    backups += [("full", age), ("diff", 0.5)]
    primary.step()
    assert [call.args[0][2] for call in popen.call_args_list] == started


def test_failed_backup_is_retried_with_backoff_until_it_succeeds(backups, clock, popen, primary):
    popen.return_value.poll.return_value = 1
    for attempts, delay in enumerate([2, 4, 8, 16, 32, 64, 128, 256, 512, 600, 600], start=1):
        for seconds in 0, delay, 1:
            primary.step()
            clock.sleep(seconds)
        assert (popen.call_count, primary.process) == (attempts, None)
    assert primary.problem() == "the last base backup failed: pgbackrest exited with status 1"
    popen.return_value.poll.return_value = 0
    primary.step()
    backups.append(("full", 0))
    primary.step()
    assert primary.problem() is None


def test_restarted_archive_gets_no_wal_until_it_is_compared_again(backups, clock, monkeypatch, primary):
    backups.append(("full", 0))
    primary.step()
    monkeypatch.setattr(agent, "repository", "restarted")
    primary.history.select_stanza.side_effect = [Failure("refused"), "1"]
    clock.sleep(4)
    primary.step()
    assert not agent.TARGET.exists() and primary.problem().endswith("cannot archive its WAL: refused")
    clock.sleep(4)
    primary.step()
    assert agent.TARGET.exists() and primary.problem() is None


@pytest.mark.parametrize("selected, cancelled", [("1", False), ("2", True)])
def test_new_stanza_cancels_the_running_backup(popen, primary, selected, cancelled):
    primary.step()
    primary.history.select_stanza.return_value = selected
    primary.attach()
    assert popen.return_value.kill.called == cancelled


def test_delayed_or_failed_push_is_a_problem(backups, clock, primary, tmp_path):
    backups.append(("full", 0))
    primary.step()
    os.utime(write(tmp_path / "pg_wal/archive_status/1.ready"), (NOW, NOW))
    clock.sleep(300)
    assert primary.problem() is None
    clock.sleep(1)
    assert primary.problem().endswith("waited for over 5 minutes")
    write(agent.PUSH_ERROR, "ERROR: [064]: no space")
    assert primary.problem().endswith("WAL: no space")


@pytest.mark.parametrize("queued, problem", [(5, "the newest WAL is not archived yet"), (6, None)])
def test_flush_waits_only_for_the_wal_before_it(backups, clock, database, primary, tmp_path, queued, problem):
    backups.append(("full", 0))
    primary.step()
    database.results["pg_switch_wal"] = [segment(1, 5)]
    os.utime(write(tmp_path / f"pg_wal/archive_status/{segment(1, queued)}.ready"), (NOW, NOW))
    assert primary.flush() == problem
    assert (clock.now > NOW + 45) == bool(problem)


def test_backup_starts_after_a_promotion_and_ends_with_the_connection(database, monkeypatch, popen, primary):
    monkeypatch.setattr(agent, "threading", Mock())
    monkeypatch.setattr(agent, "primary", None)
    published = []

    def is_primary():
        for row in [False], [True]:
            yield row
            published.append(agent.primary is not None)
        yield agent.psycopg2.OperationalError
        yield SystemExit

    database.fetchone = Mock(side_effect=is_primary())
    with pytest.raises(SystemExit):
        agent.main()
    assert (published, popen.return_value.kill.call_count, agent.primary) == ([False, True], 1, None)


@pytest.mark.parametrize("is_primary, flush, response", [
    (False, False, None),
    (True, False, {"problem": "current", "backup": ["last"], "stanza": "1", "url": None}),
    (True, True, {"problem": "after the flush", "backup": ["last"], "stanza": "1", "url": None}),
])
def test_only_the_primary_responds_with_its_state(monkeypatch, is_primary, flush, response):
    state = Mock(stanza="1", backups=["first", "last"], problem=lambda: "current", flush=lambda: "after the flush")
    monkeypatch.setattr(agent, "primary", state if is_primary else None)
    monkeypatch.setattr(agent, "repository", None)
    monkeypatch.setattr(agent, "tls", MagicMock())
    client = agent.tls().wrap_socket().__enter__()
    client.makefile().readline.return_value = json.dumps({"flush": flush, "repository": "restarted"})
    agent.respond(MagicMock())
    assert (json.loads(client.sendall.call_args.args[0]), agent.repository) == (response, "restarted")


def test_clone_in_the_bucket_is_reported_and_its_backup_is_superseded(clock, monkeypatch, popen, primary):
    found = {"0": stanza("0", ("full", 2)), "1": stanza("1", ("full", 0.5))}
    monkeypatch.setattr(agent, "URL", "https://s3.example/bucket/shop/db")
    monkeypatch.setattr(agent, "stanzas", lambda *options: {"1": found["1"]} if "--stanza=1" in options else found)
    primary.step()
    assert (primary.problem(), popen.called) == (None, False)
    found["2"] = stanza("2", ("full", 0.1))
    clock.sleep(61)
    primary.step()
    assert primary.problem().startswith("a clone of this database has also archived in https://s3.example")
    assert popen.call_args.args[0][2:] == ["--type=diff", "--stanza=1"]


@pytest.mark.parametrize("archived, is_needed", [([1, 2, 4], True), ([2, 3, 4], False)])
def test_lost_wal_is_reported_for_a_while(clock, monkeypatch, popen, primary, archived, is_needed):
    def archive(numbers):
        monkeypatch.setattr(agent, "listing", lambda *_: ([], {segment(1, number): "" for number in numbers}))

    both = stanza("1", ("full", 0.5))
    both["backup"] += stanza("1", ("diff", 0.1), first_segment=2)["backup"]
    monkeypatch.setattr(agent, "stanzas", lambda *_: {"1": both})
    archive([1, 2, 3, 4])
    primary.step()
    assert primary.problem() is None
    archive(archived)
    clock.now += 3601
    primary.step()
    assert "has lost the WAL file" in primary.problem() and popen.called == is_needed
    clock.now += 900
    assert primary.problem() is None
