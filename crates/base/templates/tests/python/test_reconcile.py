from signal import SIGHUP

import pytest
import readiness
import reconcile
from fakes import write_secret


@pytest.fixture(autouse=True)
def mounts(monkeypatch, tmp_path):
    mounts = {"/tls": "first", "/credentials": write_secret(tmp_path / "first")}
    monkeypatch.setattr(reconcile, "mounted", mounts.get)
    return mounts


@pytest.fixture(autouse=True)
def applied(monkeypatch):
    passwords = []
    monkeypatch.setattr("credentials.apply", lambda _, secret: passwords.append(secret["password"]))
    return passwords


@pytest.mark.parametrize("replicas, voters, mode, strict", [
    (1, "", True, False), (2, "db-1", True, False), (2, "db-1,db-2", "quorum", False),
    (3, "db-1,db-2", "quorum", True),
])
def test_synchronous_mode_follows_the_number_of_servers(api, replicas, voters, mode, strict):
    api.scale(replicas)
    api.annotate("sync", sync_standby=voters)
    assert reconcile.lead() and reconcile.lead()
    assert api.settings() == {"ttl": 20, "synchronous_mode": mode, "synchronous_mode_strict": strict,
                              reconcile.GROWN: strict}
    assert api.patched == ["configmaps/db-config"]


def test_growing_database_requires_a_replica_once_two_vote_and_until_it_shrinks(api):
    for replicas, streaming, voters, mode, strict in [
        (1, 0, "", True, False),
        (3, 0, "", True, False),
        (3, 1, "db-1", True, False),
        (3, 2, "db-1", "quorum", False),
        (3, 2, "db-1,db-2", "quorum", True),
        (3, 0, "", "quorum", True),
        (5, 0, "", "quorum", True),
        (0, 0, "", "quorum", True),
        (2, 1, "db-1", True, False),
        (3, 1, "db-1", True, False),
    ]:
        api.scale(replicas)
        api.annotate("sync", sync_standby=voters)
        reconcile.lead(streaming=streaming)
        assert (api.settings()["synchronous_mode"], api.settings()["synchronous_mode_strict"]) == (mode, strict)


@pytest.mark.parametrize("config", [
    '{"synchronous_mode": true, "synchronous_mode_strict": true}',  # A new database, or one without the record
    '{"synchronous_mode_strict": false, "has_three_servers": true}',  # After patronictl edit-config
])
def test_three_servers_require_a_replica_unless_they_are_growing(api, config):
    api.annotate("config", config=config)
    api.annotate("sync", sync_standby="")
    reconcile.lead()
    assert api.settings()["synchronous_mode_strict"] and api.settings()["synchronous_mode"] == "quorum"


@pytest.mark.parametrize("replicas, config", [(0, '{"synchronous_mode_strict": true}'), (3, None)])
def test_stopped_or_unconfigured_database_keeps_its_settings(api, replicas, config):
    api.scale(replicas)
    api.annotate("config", config=config)
    assert reconcile.lead() and not api.patched


def test_leader_removes_a_former_primary_from_the_write_service(api):
    api.pod("db-1", labels={"role": "primary"})
    reconcile.lead()
    assert api.primaries() == ["db-0"]


def test_primary_without_the_lease_changes_nothing_and_is_not_ready(api, applied, database):
    api.annotate("leader", leader="db-1")
    reconcile.Reconciler().step(database)
    assert (api.patched, applied, readiness.JOINED.exists()) == ([], [], False)


@pytest.mark.parametrize("holder, receiver, released", [
    ("db-1", [], False), ("recreated", [], True), ("deleted", [], True), ("deleted", ["streaming"], False),
])
def test_replica_releases_only_an_orphaned_lease(api, database, holder, receiver, released):
    api.pod("recreated", labels={})
    api.annotate("leader", leader=holder)
    database.results |= {"pg_is_in_recovery": [True], "pg_stat_wal_receiver": receiver}
    reconcile.Reconciler().step(database)
    assert ("leader" not in api.record("leader")) == released


@pytest.mark.parametrize("status, voters, ready", [
    ("streaming", "db-0", True), ("streaming", "db-2", False), ("starting", "db-0", False),
])
def test_replica_is_ready_once_it_streams_and_votes(api, database, status, voters, ready):
    api.annotate("leader", leader="db-1")
    api.annotate("sync", sync_standby=voters)
    database.results |= {"pg_is_in_recovery": [True], "pg_stat_wal_receiver": [status]}
    reconcile.Reconciler().step(database)
    assert readiness.JOINED.exists() == ready


def test_secret_is_applied_once_for_each_change_and_promotion(applied, clock, database, mounts, tmp_path):
    reconciler = reconcile.Reconciler()
    for is_replica in False, False, True, False:
        database.results |= {"pg_is_in_recovery": [is_replica], "pg_stat_wal_receiver": ["streaming"]}
        clock.sleep(5)
        reconciler.step(database)
    mounts["/credentials"] = write_secret(tmp_path / "second", {"password": "new"})
    reconciler.step(database)
    assert applied == ["pw", "pw", "new"]


def test_invalid_secret_does_not_make_the_primary_unready(applied, database, mounts):
    write_secret(mounts["/credentials"], {"password": ""})
    reconcile.Reconciler().step(database)
    assert not applied and readiness.JOINED.exists()


def test_new_certificate_reloads_patroni_once(database, mounts, signals):
    reconciler = reconcile.Reconciler()
    for certificate, reloads in ("first", 0), ("second", 1), ("second", 1):
        mounts["/tls"] = certificate
        reconciler.step(database)
        assert signals == [(10, SIGHUP)] * reloads


def test_logical_consumers_wait_for_exactly_the_electable_replicas(api):
    for voters, has_slots, expected in ("db-1,db-2", True, "db_1,db_2"), ("db-2", True, "db_2"), ("db-2", False, None):
        api.annotate("sync", sync_standby=voters)
        reconcile.lead(has_slots)
        assert api.settings()["postgresql"]["parameters"].get("synchronized_standby_slots") == expected
