"""Which member of MariaDB's Galera cluster bootstraps it, and which one receives the writes."""
import json

import pytest
from pod import WAITING, Pod

UUID, CLEARED_UUID = "5ee99582-bb8d-11e2-b8e3-23de375c1d30", "00000000-0000-0000-0000-000000000000"
DATA = "var/lib/mysql/data"
# A file in peers/ is named after a pod's address, and has the state that the pod publishes.
STUBS = r"""
exec() { "$@"; exit; }
getent() { ls "$ROOT/peers" | sed 's/$/ STREAM/'; }
socat() { local address=${2#OPENSSL:}; cat "$ROOT/peers/${address%%:*}"; }
mariadb-tzinfo-to-sql() { :; }
mariadb-install-db() { mkdir -p new/mysql; }
mariadbd() {
  case $* in
    *--help*) ;;
    *--wsrep-recover) cat "$ROOT/recovery"; grep -q 'Recovered position' "$ROOT/recovery" ;;
    *) record "${@: -1}" ;;
  esac
}
"""
BOOTSTRAP = ["--wsrep-cluster-address=gcomm://"]
EMPTY, INCOMPLETE, DAMAGED, ABSENT = -3, -2, "", None


@pytest.fixture
def pod(tmp_path):
    pod = Pod(tmp_path, "mariadb", STUBS)
    pod.write("scripts/watch.sh")
    pod.write("scripts/members", "3")
    return pod


def write_data(pod, position, uuid=UUID):
    pod.write(f"{DATA}/mysql/user.frm")
    pod.write(f"{DATA}/grastate.dat", f"uuid:    {uuid}\nseqno:   -1\nsafe_to_bootstrap: 0\n")
    pod.write("recovery", f"[Note] WSREP: Recovered position: {UUID}:{position},0-1-3\n")


def start(pod, others, ordinal=0):
    """Runs one round of start.sh. `others` has a position or a state for each other ordinal."""
    pod.write(f"peers/192.0.2.{ordinal}", "the member's own address\n")
    for number, state in others.items():
        if state == "running":
            pod.write(f"dev/tcp/192.0.2.{number}/3306")
        if state is not ABSENT:
            published = f"{state} db-{number}\n" if isinstance(state, int) else state and "started\n"
            pod.write(f"peers/192.0.2.{number}", published)
    pod.run("start.sh", ordinal=ordinal, max_sleeps=1, CONFIG="", POD_IP=f"192.0.2.{ordinal}")


def assert_waits(pod, reason):
    assert (pod.status, pod.effects) == (WAITING, [])
    assert reason in pod.output


@pytest.mark.parametrize("ordinal", range(3))
@pytest.mark.parametrize(("positions", "newest"), [([9, 10, 2], 1), ([4, 5, 5], 1), ([0, 0, 7], 2)])
def test_only_the_first_member_with_the_newest_data_bootstraps(pod, positions, newest, ordinal):
    others = dict(enumerate(positions))
    write_data(pod, others.pop(ordinal))
    start(pod, others, ordinal)
    if ordinal == newest:
        assert pod.effects == BOOTSTRAP
    else:
        assert_waits(pod, f"db-{newest} has the newest data")
    assert ("safe_to_bootstrap: 1" in pod.read(f"{DATA}/grastate.dat")) == (ordinal == newest)


@pytest.mark.parametrize("other", [ABSENT, DAMAGED], ids=["absent", "damaged"])
def test_member_without_a_position_may_have_the_newest_data(pod, other):
    write_data(pod, 9)
    start(pod, {1: 5, 2: other})
    assert_waits(pod, "2 of 3 have reported")


def test_pod_that_a_scale_down_has_not_removed_is_awaited(pod):
    write_data(pod, 9)
    start(pod, {1: 5, 2: 5, 3: DAMAGED})
    assert_waits(pod, "3 of 4 have reported")


def test_new_members_form_no_cluster_while_an_earlier_one_is_absent(pod):
    start(pod, {3: EMPTY, 4: EMPTY}, ordinal=2)
    assert_waits(pod, "3 of 5 have reported")


def test_new_database_is_created_by_the_first_member(pod):
    start(pod, {1: EMPTY, 2: EMPTY})
    assert pod.effects == BOOTSTRAP
    assert pod.has(f"{DATA}/mysql")


@pytest.mark.parametrize("other", [0, INCOMPLETE])
def test_empty_volume_never_replaces_data(pod, other):
    start(pod, {1: EMPTY, 2: other})
    assert_waits(pod, "db-2 has the newest data")


@pytest.mark.parametrize("marker", [f"{DATA}/.sst/file", "var/lib/mysql/joining"], ids=["transfer", "joining"])
def test_interrupted_copy_never_bootstraps(pod, marker):
    write_data(pod, 9, CLEARED_UUID)
    pod.write(marker)
    start(pod, {1: EMPTY, 2: EMPTY})
    assert (pod.status, pod.effects) == (1, [])
    assert "no member has a complete copy" in pod.output


def test_interrupted_schema_change_keeps_its_position_and_uuid(pod):
    write_data(pod, 9, CLEARED_UUID)
    start(pod, {1: 5, 2: 5})
    assert pod.effects == BOOTSTRAP
    assert f"uuid: {UUID}" in pod.read(f"{DATA}/grastate.dat")


def test_damaged_member_publishes_no_position_and_never_bootstraps(pod):
    write_data(pod, 9)
    pod.write("recovery", "[ERROR] InnoDB: Database page corruption on disk\n")
    start(pod, {1: EMPTY, 2: EMPTY})
    assert_waits(pod, "the files are damaged")
    assert pod.read("tmp/state") == ""


@pytest.mark.parametrize(("error", "joins"), [("Database page corruption", True), ("Cannot allocate memory", False)])
def test_only_damage_makes_a_failed_recovery_request_a_full_copy(pod, error, joins):
    write_data(pod, 9)
    pod.write("recovery", f"[ERROR] InnoDB: {error}\n")
    start(pod, {1: "running", 2: "running"})
    assert bool(pod.effects) == joins
    assert pod.has(f"{DATA}/grastate.dat") != joins


def test_member_joins_a_running_one_and_keeps_its_state(pod):
    write_data(pod, 9)
    start(pod, {1: 5, 2: "running"})
    assert pod.effects == ["--wsrep-cluster-address=gcomm://192.0.2.2"]
    assert "safe_to_bootstrap: 0" in pod.read(f"{DATA}/grastate.dat")
    assert pod.has("var/lib/mysql/joining")


@pytest.mark.parametrize(("others", "reason"), [
    ({0: 5, 2: "running"}, "db-0 joins first"),
    ({0: "starting", 2: "running"}, "192.0.2.0 is starting"),
])
def test_members_start_one_at_a_time(pod, others, reason):
    write_data(pod, 9)
    start(pod, others, ordinal=1)
    assert_waits(pod, reason)


ROUTING = r"""
api() { cat "$ROOT/endpoints"; }
load_writer() { writer=$WRITER; }
set_writer() { record "$1"; }
mariadb() { [ "$MEMBERS" ] && printf '%s\n' $MEMBERS; }
"""


def new_writer(pod, function, writer, ready=(0, 1, 2), members=(0, 1, 2)):
    """Returns the pods to which db-0 routes the writes. `members` is empty if db-0 has no majority."""
    pod.keep_functions("route.sh", 'if [ "$1" = hand-over')
    pod.write("scripts/writers", "one")
    endpoints = [{"addresses": [], "conditions": {"ready": number in ready}, "targetRef": {"name": f"db-{number}"}}
                 for number in range(3)]
    pod.write("endpoints", json.dumps({"endpoints": endpoints}, separators=(",", ":")))
    pod.run("route.sh", ROUTING + function, WRITER=writer, MEMBERS=" ".join(f"db-{number}" for number in members))
    return pod.effects


@pytest.mark.parametrize(("cluster", "expected"), [
    ({}, []),
    ({"ready": [0, 2]}, ["db-0"]),
    ({"members": [0, 2]}, ["db-0"]),
    ({"ready": [2]}, []),
    ({"ready": [0], "members": []}, []),
], ids=["healthy", "writer-unready", "writer-left", "self-unready", "no-majority"])
def test_ready_member_of_the_majority_replaces_a_failed_writer(pod, cluster, expected):
    assert new_writer(pod, "route", "db-1", **cluster) == expected


@pytest.mark.parametrize(("writer", "ready", "expected"), [
    ("db-0", [0, 1, 2], ["db-2"]), ("db-0", [0, 1], ["db-1"]), ("db-0", [0], []), ("db-1", [0, 1, 2], []),
])
def test_stopping_writer_hands_over_to_the_highest_ready_ordinal(pod, writer, ready, expected):
    assert new_writer(pod, "hand_over", writer, ready) == expected


@pytest.mark.parametrize(("has_data", "state"), [(True, "MembersMissing"), (False, None)])
def test_only_a_member_with_data_reports_that_it_waits_for_others(pod, has_data, state):
    if has_data:
        write_data(pod, 5)
    start(pod, {1: 4, 2: ABSENT})
    pod.stubs += "set -- ready"
    pod.run("probe.sh")
    assert (pod.status, pod.writes()) == (1, state)


@pytest.mark.parametrize(("probe", "read_only", "local_state", "expected"), [
    ("ready", "OFF", 4, (0, "Accepted")), ("ready", "ON", 4, (0, "Refused")), ("ready", "OFF", 1, (1, None)),
    ("ready", "OFF", 0, (1, "MembersMissing")), ("live", "OFF", 4, (0, None)), ("live", "OFF", 0, (1, None)),
])
def test_probe_reports_on_writes(pod, probe, read_only, local_state, expected):
    pod.write("tmp/configured")
    pod.write("scripts/session.sh", rf"ask() {{ printf 'read_only\t{read_only}\nwsrep_local_state\t{local_state}'; }}")
    pod.stubs += f"set -- {probe}"
    pod.run("probe.sh")
    assert (pod.status, pod.writes()) == expected
