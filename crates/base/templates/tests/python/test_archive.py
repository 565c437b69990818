import json
from unittest.mock import MagicMock, Mock

import archive
import pytest
import repository
from fakes import DAY, NOW, stanza, write


@pytest.mark.parametrize("text, seconds", [("45s", 45), ("2m", 120), ("12h", 43200), ("7d", 604800)])
def test_durations_are_converted_to_seconds(monkeypatch, text, seconds):
    monkeypatch.setenv("RETENTION", text)
    assert archive.duration("RETENTION") == seconds


@pytest.mark.parametrize("stderr, message", [
    ("ERROR: [064]: raised from remote-0 tls protocol on 'a': no space\nHINT: more", "no space"),
    ("ERROR: [104]: archive-push command encountered error(s):\n  repo1: [HostConnectError] refused", "refused"),
    ("", "pgbackrest exited with status 9"),
])
def test_failure_of_pgbackrest_is_reduced_to_its_cause(monkeypatch, stderr, message):
    monkeypatch.setattr("subprocess.run", lambda *_, **__: Mock(returncode=9, stderr=stderr))
    with pytest.raises(archive.Failure, match=f"^{message}$"):
        archive.pgbackrest("info")


def test_only_the_newest_stanza_must_be_readable(monkeypatch):
    found = [stanza("1") | {"repo": [{"status": {"code": 99, "message": "damaged"}}]}]
    monkeypatch.setattr(archive, "pgbackrest", lambda *_: json.dumps(found))
    with pytest.raises(archive.Failure, match="damaged"):
        archive.stanzas()
    found.append(stanza("2"))
    assert list(archive.stanzas()) == ["1", "2"]


@pytest.mark.parametrize("responses, expected", [
    ([OSError("reset"), "null", '{"problem": null}'], {"problem": None}),
    (["null", "null"], None),
    ([OSError("reset"), "null"], {"problem": "the archive container of the server at pod is unreachable: reset"}),
])
def test_unreachable_agent_matters_only_if_no_primary_responds(monkeypatch, responses, expected):
    tls = MagicMock()
    tls().wrap_socket().__enter__().makefile().readline.side_effect = responses
    monkeypatch.setattr(archive, "tls", tls)
    monkeypatch.setattr(archive, "socket", MagicMock(getaddrinfo=lambda *_, **__: [[("pod", 1)]] * len(responses)))
    assert archive.call_primary() == expected


@pytest.mark.parametrize("first, second, remaining, retained", [
    ([("full", 14)], [("full", 1)], "12", None),
    ([("full", 30), ("full", 20), ("diff", 15), ("full", 10)], [("full", 1)], "12", (1, 2)),
    ([("full", 30)], [("full", 15), ("full", 1)], "2", (2, 2)),
    ([("full", 40), ("full", 30)], [], "12", (1, 1)),
    ([("full", 16), ("diff", 1)], [("full", 15)], "12", (1, 1)),
    ([("full", 16), ("full", 9)], [("full", 15)], "12", (1, 2)),
])
def test_expiry_keeps_the_last_14_days_recoverable(monkeypatch, tmp_path, first, second, remaining, retained):
    calls = []
    monkeypatch.setattr(repository, "ROOT", tmp_path)
    monkeypatch.setattr(repository, "pgbackrest", lambda *arguments: calls.append(" ".join(arguments)))
    for directory in "backup/1", "backup/2", "archive/1", "archive/2":
        write(tmp_path / directory / "file")
    repository.expire(archive.backups(stanza("2", *second), stanza("1", *first)))
    assert sorted(path.name for path in tmp_path.glob("*/*")) == sorted(remaining * 2)
    assert calls == (["expire --stanza={} --repo1-retention-full={}".format(*retained)] if retained else [])


@pytest.mark.parametrize("ages, problem, failure, status", [
    ([9, 2], None, None, "ok"),
    ([3], None, None, "a base backup is overdue: the last one is from 2023-11-11 22:13:20 UTC"),
    ([], None, None, "there is no base backup yet, because db has no primary"),
    ([3], None, OSError("read-only"), "cannot delete expired backups: read-only"),
    ([3], "no space", OSError("read-only"), "no space"),
])
def test_status_is_the_most_urgent_problem(monkeypatch, tmp_path, ages, problem, failure, status):
    monkeypatch.setattr(repository, "STATUS", tmp_path / "status")
    monkeypatch.setattr(repository, "call_primary", Mock(side_effect=[{"problem": problem}, SystemExit]))
    monkeypatch.setattr(repository, "stanzas", lambda: {"1": stanza("1", *(("full", age) for age in ages))})
    monkeypatch.setattr(repository, "expire", Mock(side_effect=failure))
    with pytest.raises(SystemExit):
        repository.monitor()
    assert repository.STATUS.read_text() == status + "\n"


@pytest.mark.parametrize("first, second, kept, is_reported", [
    ([], [("full", 9), ("diff", 6), ("full", 4), ("full", 1)], ["full-4", "full-1"], False),
    ([("full", 9)], [("full", 1)], ["full-1"], False),
    ([], [("full", 12), ("full", 9), ("diff", 1)], ["full-9"], True),
    ([("full", 9), ("diff", 2)], [("full", 1)], ["full-9", "full-1"], True),
])
def test_ceiling_spares_only_the_base_backup_that_wal_needs(monkeypatch, tmp_path, first, second, kept, is_reported):
    monkeypatch.setattr(repository, "CEILING", write(tmp_path / "ceiling", f"{5 * DAY} {NOW - 5 * DAY}"))
    known = archive.backups(stanza("2", *second), stanza("1", *first))
    assert [backup.label for backup in repository.retained(known)] == kept
    assert ("the remaining WAL needs it" in (repository.overdue(known) or "")) == is_reported


def test_ceiling_follows_the_time_that_stead_has_counted(clock, monkeypatch, tmp_path):
    calls = []
    monkeypatch.setattr(repository, "ROOT", tmp_path)
    monkeypatch.setattr(repository, "pgbackrest", lambda *arguments: calls.append(arguments[2]))
    monkeypatch.setattr(repository, "CEILING", write(tmp_path / "ceiling", f"{5 * DAY} {NOW - 5 * DAY}"))
    known = archive.backups(stanza("1", ("full", 4), ("full", 1)))
    clock.now += 3 * DAY
    repository.expire(known)
    assert not calls
    repository.CEILING.write_text(f"{5 * DAY} {NOW - 2 * DAY}")
    repository.expire(known)
    assert calls == ["--repo1-retention-full=1"]
