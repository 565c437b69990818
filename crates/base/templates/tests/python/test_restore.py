"""It is 2023-11-14 22:13:20. The archive has backups from that time of day on the 11th and the 13th."""
import shutil
import subprocess
from pathlib import Path
from unittest.mock import Mock

import pytest
import restore
from fakes import segment, stanza, write

PROMOTED = ["LOG: database system is ready to accept connections"]
ENDED_EARLY = ["FATAL: recovery ended before configured recovery target was reached"]


def run_gnu(args, **options):
    """Runs GNU's program, as the image does. A host with uutils, whose date differs, has it under a prefix."""
    program = shutil.which(f"gnu{args[0]}") or args[0]
    return subprocess.run([program, *args[1:]], **options)


def archive_segments(monkeypatch, *numbers):
    monkeypatch.setattr(restore, "listing", lambda *_: ([], {segment(1, number): "" for number in numbers}))


@pytest.fixture
def run(api, monkeypatch, tmp_path):
    """Runs the script with one log for each start of PostgreSQL. Returns the arguments of its last start."""
    def run(time, *logs):
        popen = Mock(side_effect=[Mock(stderr=log, wait=lambda: 0) for log in logs])
        programs = Mock(run=run_gnu, Popen=popen, check_output=lambda *_, **__: "max_prepared_xacts setting: 7")
        monkeypatch.setattr(restore, "subprocess", programs)
        monkeypatch.setattr(restore, "TIME", time)
        restore.main()
        assert popen.call_count == len(logs)
        return popen.call_args and popen.call_args.args[0]

    monkeypatch.setattr(restore, "Path", lambda *parts: tmp_path / Path(*parts).relative_to("/"))
    monkeypatch.setattr(restore, "WORK", write(tmp_path / "restoring/leftover").parent)
    monkeypatch.setattr(restore, "DATA", tmp_path / "current")
    monkeypatch.setattr(restore, "stanzas", lambda *_: {"1": stanza("1", ("full", 3)), "2": stanza("2", ("full", 1))})
    monkeypatch.setattr(restore, "pgbackrest", Mock(return_value="00000002.history\n00000010.history\n"))
    monkeypatch.setattr(restore, "call_primary", Mock(return_value=None))
    archive_segments(monkeypatch, 1, 2, 3)
    write(tmp_path / "archive-scripts/accept-gap", "false")
    write(tmp_path / "tls/tls.key")
    (tmp_path / "tmp").mkdir()
    api.annotate("config", initialize=None)
    return run


@pytest.mark.parametrize("time, name, label", [
    ("", "2", "full-1"),
    ("2023-11-13 22:13:21+00", "2", "full-1"),
    ("2023-11-13 22:13:20.000001+00", "1", "full-3"),
    ("2023-11-11 22:13:20+00", "1", "full-3"),
])
def test_recovery_starts_from_the_last_backup_before_the_time(run, time, name, label):
    arguments = run(time, PROMOTED)
    assert restore.pgbackrest.call_args_list[0].args[:3] == ("restore", f"--stanza={name}", f"--set={label}")
    assert {f"--recovery_target_time={time}", "--recovery_target_timeline=16"} <= set(arguments)


def test_copy_has_the_newest_commits_and_no_subscriptions_or_leftovers(run):
    run("", PROMOTED)
    restore.call_primary.assert_called_with(flush=True)
    assert (restore.DATA / "postgresql.auto.conf").read_text() == "max_logical_replication_workers = 0\n"
    assert not (restore.DATA / "leftover").exists()


@pytest.mark.parametrize("time, log, reason", [
    ("soon", [], "not a valid time"),
    ("2023-11-14 22:13:21+00", [], "in the future: the archive covers 2023-11-11 22:13:21"),
    ("2023-11-11 22:13:19+00", [], "covers 2023-11-11 22:13:21+00 to at least 2023-11-13 22:13:21+00"),
    ("2023-11-14 12:00:00+00", ENDED_EARLY, "to 2023-11-13 22:13:21+00;"),
    ("2023-11-12 12:00:00+00", ENDED_EARLY, "to 2023-11-11 22:13:21+00, and resumes at 2023-11-13 22:13:21+00"),
])
def test_uncovered_time_is_a_permanent_error(run, tmp_path, time, log, reason):
    with pytest.raises(SystemExit, match="^78$"):
        run(time, log)
    assert reason in (tmp_path / "termination-log").read_text() and not restore.DATA.exists()


def test_failed_replay_leaves_no_database(run):
    with pytest.raises(SystemExit, match="could not replay"):
        run("", ["PANIC: damaged"])
    assert not restore.DATA.exists()


def test_time_of_the_last_commit_restores_all_wal(run):
    time = "2023-11-14 12:00:00.5+00"
    log = [f"LOG: last completed transaction was at log time {time}", *ENDED_EARLY]
    assert "--recovery_target_time=" in run(time, log, PROMOTED)
    assert restore.DATA.exists()


@pytest.mark.parametrize("pod, system_id, file", [
    ("db-1", None, "a"), ("db-0", "1", "a"), ("db-0", None, "PG_VERSION"),
])
def test_only_the_first_volume_of_a_new_database_is_restored(api, monkeypatch, run, pod, system_id, file):
    monkeypatch.setattr("cluster.POD", pod)
    api.annotate("config", initialize=system_id)
    write(restore.DATA / file)
    run("")
    assert not restore.pgbackrest.called


@pytest.mark.parametrize("time, logs", [("", [PROMOTED]), ("2023-11-14 13:00:00+00", [ENDED_EARLY, PROMOTED])])
def test_a_gap_must_be_accepted(monkeypatch, run, tmp_path, time, logs):
    logs = [["LOG: last completed transaction was at log time 2023-11-14 12:00:00+00", *log] for log in logs]
    archive_segments(monkeypatch, 1, 3)
    with pytest.raises(SystemExit, match="^78$"):
        run(time, *logs[:-1])
    message = tmp_path / "termination-log"
    assert f"lacks the file {segment(1, 2)}" in message.read_text() and not restore.DATA.exists()
    write(tmp_path / "archive-scripts/accept-gap", "true")
    run(time, *logs)
    assert "as of 2023-11-14 12:00:00+00, without the commits from the missing WAL file" in message.read_text()


def test_a_time_before_a_gap_is_recovered(monkeypatch, run, tmp_path):
    archive_segments(monkeypatch, 1, 3)
    run("2023-11-14 11:00:00+00", PROMOTED)
    assert (tmp_path / "termination-log").read_text() == "recovered db as of 2023-11-14 11:00:00+00"


def test_a_copy_never_writes_to_the_archive_that_it_reads(monkeypatch, run, tmp_path):
    monkeypatch.setattr(restore, "URL", "https://s3.test/b/shop/db")
    monkeypatch.setenv("OWN_URL", restore.URL)
    with pytest.raises(SystemExit):
        run("")
    assert "the copy would write to this archive" in (tmp_path / "termination-log").read_text()
