"""Which Redis server becomes the primary after an outage, and when one with an empty volume may start."""
import json

import pytest
from pod import WAITING, Pod

# The file replies/POD/COMMAND has a server's response. Without it, the request fails.
STUBS = r"""
redis-server() { :; }
getent() { [ -e "$ROOT/addresses/${2%%.*}" ]; }
redis-cli() {
  local pod=$HOSTNAME
  while [[ $1 != -[hs] ]]; do shift; done
  [ "$1" = -s ] || pod=${2%%.*}
  shift 2
  case $* in
    'config set '* | *'sentinel failover '*) record "$pod $*" ;;
    *) cat "$ROOT/replies/$pod/$*" 2> /dev/null ;;
  esac
}
"""
EMPTY, ABSENT = {"-p 6380 ping": "PONG"}, {}


def server(role="slave", offset=0, written=100, priority=0, loading=0, keys=1):
    info = ["# Server", f"loading:{loading}", f"role:{role}", f"slave_priority:{priority}",
            f"master_repl_offset:{offset}", f"db0:keys={keys},expires=0" if keys else "", ""]
    return {"info": "\r\n".join(info), "info replication": "\r\n".join(info),
            "config get proc-title-template": f"proc-title-template\n{{title}} last-write={written}\n"}


def nomination(ordinal):
    return f"db-{ordinal} config set replica-priority 100"


@pytest.fixture
def pod(tmp_path):
    pod = Pod(tmp_path, "redis", STUBS)
    pod.write("credentials/username", "app")
    return pod


def run(pod, script, servers, **options):
    for ordinal, replies in enumerate(servers):
        for command, reply in replies.items():
            pod.write(f"replies/db-{ordinal}/{command}", reply)
    pod.write("scripts/replicas", f"{len(servers)}\n")
    pod.run(script, REDISCLI_AUTH="password", **options)


def guard(pod, *others):
    run(pod, "guard.sh", [EMPTY, *others])


def test_server_with_data_starts_without_the_others(pod):
    join(pod, (9, 1), (9, 1), [ABSENT, ABSENT])
    assert (pod.status, pod.has("data/empty")) == (0, False)


def test_unfinished_copy_still_counts_as_empty(pod):
    pod.write("data/appendonlydir/appendonly.aof.manifest")
    pod.write("data/empty")
    guard(pod, ABSENT, ABSENT)
    assert pod.status == WAITING


def test_empty_server_follows_the_running_primary(pod):
    guard(pod, ABSENT, server("master"))
    assert (pod.status, pod.read("run/redis/primary"), pod.has("data/empty")) == (0, "db-2", True)


@pytest.mark.parametrize("other", [EMPTY, server(written=0, keys=0)], ids=["empty-volume", "empty-replica"])
def test_empty_server_starts_if_no_server_has_data(pod, other):
    guard(pod, EMPTY, other)
    assert (pod.status, pod.effects, pod.has("run/redis/primary")) == (0, [], False)


@pytest.mark.parametrize("first", [EMPTY, server()], ids=["empty", "replica"])
@pytest.mark.parametrize("second", [ABSENT, server("master", loading=1)], ids=["absent", "loading"])
def test_empty_server_waits_for_one_that_may_have_data(pod, first, second):
    guard(pod, first, second)
    assert (pod.status, pod.effects) == (WAITING, [])
    assert "may have data but do not respond: db-2" in pod.output


@pytest.mark.parametrize(("first", "second", "newest"), [
    (server(offset=10, written=100), server(offset=9, written=200), 1),
    (server(offset=9), server(offset=10), 2),
    (server(written=1000.5), server(written=999.5), 1),
    (server(written=100.25), server(written=100.5), 2),
    (server(written=0), EMPTY, 1),
    (server(keys=0), EMPTY, 1),
], ids=["offset-before-time", "offset", "time", "fraction", "copied-since-its-start", "all-keys-deleted"])
def test_replica_with_the_newest_data_is_nominated(pod, first, second, newest):
    guard(pod, first, second)
    assert (pod.status, pod.effects) == (WAITING, [nomination(newest)])


@pytest.mark.parametrize(("other", "effects"), [
    (server(offset=9), []),
    (EMPTY, ["db-1 -p 26379 sentinel failover db"]),
], ids=["majority", "minority"])
def test_failover_to_a_candidate_is_forced_only_without_a_majority_of_sentinels(pod, other, effects):
    guard(pod, server(priority=100), other)
    assert (pod.status, pod.effects) == (WAITING, effects)


def take_over(pod, others, seconds=30):
    """Runs takeover.sh on a replica whose Sentinel reports db-1 as the primary."""
    own = server() | {"sentinel get-master-addr-by-name db": "db-1.db-pods.shop.svc\n6379\n"}
    run(pod, "takeover.sh", [own, *others], max_sleeps=seconds // 3)
    assert pod.status == WAITING
    return pod.effects


@pytest.mark.parametrize(("seconds", "effects"), [(27, []), (30, [nomination(2)])])
def test_majority_continues_without_a_primary_that_has_no_address_for_30_seconds(pod, seconds, effects):
    assert take_over(pod, [ABSENT, server(written=200)], seconds) == effects


def test_primary_with_an_address_is_awaited(pod):
    pod.write("addresses/db-1")
    assert take_over(pod, [ABSENT, server()]) == []


@pytest.mark.parametrize("others", [
    [ABSENT, ABSENT], [ABSENT, EMPTY], [ABSENT, server(), ABSENT], [ABSENT, server(priority=100)],
    [ABSENT, server(), server(), server("master")],
], ids=["alone", "empty-volume", "half", "candidate", "primary"])
def test_takeover_needs_a_majority_of_copies_and_no_other_successor(pod, others):
    assert take_over(pod, others) == []


# These scripts run in the image of curl, which has no bash.
SERVICE = r"""
curl() {
  cat > /dev/null
  case $* in
    *PATCH*) while [ "$1" != -d ]; do shift; done; record $2 ;;
    *) cat "$ROOT/service" ;;
  esac
}
"""


def write_service(pod, primary, election):
    pod.stubs = SERVICE
    for name in "token", "ca.crt":
        pod.write(f"var/run/secrets/kubernetes.io/serviceaccount/{name}")
    annotations = {"redis-election": str(election)} if primary else {}
    selector = {"statefulset.kubernetes.io/pod-name": primary} if primary else {}
    service = {"metadata": {"resourceVersion": "7", "annotations": annotations}, "spec": {"selector": selector}}
    pod.write("service", json.dumps(service))


def sentinel_state(epoch, primary):
    replicas = "".join(f"\nsentinel known-replica db db-{n}.db-pods.shop.svc 6379" for n in range(3) if n != primary)
    return f"sentinel monitor db db-{primary}.db-pods.shop.svc 6379 2\nsentinel config-epoch db {epoch}{replicas}"


def running(epoch, primary):
    return {"-p 26379 sentinel master db": f"config-epoch\n{epoch}\n",
            "-p 26379 sentinel get-master-addr-by-name db": f"db-{primary}.db-pods.shop.svc\n6379\n"}


def waiting(epoch, primary):
    return {"-p 6382 config get proc-title-template": f"proc-title-template\n{epoch} db-{primary}\n"}


def run_init_containers(pod, recorded, others):
    """Views, such as `recorded`, are pairs of an epoch and the primary's ordinal."""
    write_service(pod, recorded and f"db-{recorded[1]}", recorded and recorded[0])
    pod.run("join.sh", shell="sh")
    pod.stubs = STUBS
    run(pod, "guard.sh", [ABSENT, *others])


def join(pod, recorded, saved, others):
    """Starts a server with data."""
    pod.write("data/appendonlydir/appendonly.aof.manifest")
    if saved:
        pod.write("data/sentinel.conf", sentinel_state(*saved))
    run_init_containers(pod, recorded, others)


@pytest.mark.parametrize(("recorded", "primary"), [(None, "db-0"), ((3, 2), "db-2")])
def test_new_sentinel_follows_the_service(pod, recorded, primary):
    run_init_containers(pod, recorded, [EMPTY, EMPTY])
    assert (pod.status, pod.read("run/redis/primary")) == (0, primary)


@pytest.mark.parametrize("state", [None, "\0" * 100], ids=["missing", "damaged"])
@pytest.mark.parametrize(("recorded", "others", "expected"), [
    ((12, 0), [waiting(10, 1), waiting(9, 0)], (13, 1)),
    ((12, 2), [ABSENT, running(12, 2)], (12, 2)),
    ((12, 2), [waiting(-1, 2), waiting(-1, 2)], (13, 2)),
    (None, [], (0, 0)),
], ids=["restored", "peer-runs", "all-lost", "alone"])
def test_server_without_its_record_asks_the_others(pod, state, recorded, others, expected):
    if state:
        pod.write("data/sentinel.conf", state)
    join(pod, recorded, None, others)
    epoch, primary = expected
    assert (pod.status, pod.read("run/redis/primary")) == (0, f"db-{primary}")
    assert pod.read("data/sentinel.conf").splitlines() == [
        f"sentinel monitor db db-{primary}.db-pods.shop.svc 6379 1", f"sentinel config-epoch db {epoch}"]


@pytest.mark.parametrize(("recorded", "saved", "others", "expected"), [
    ((9, 1), (9, 1), [ABSENT, ABSENT], (9, 1)),
    ((9, 1), (10, 2), [ABSENT, ABSENT], (10, 2)),
    ((10, 2), (9, 0), [ABSENT, running(10, 2)], (10, 2)),
    ((10, 2), (9, 0), [running(0, 1), ABSENT], (10, 2)),
    ((12, 0), (9, 0), [waiting(10, 1), waiting(10, 1)], (13, 1)),
    ((12, 0), (10, 1), [waiting(9, 0), EMPTY], (13, 1)),
    ((12, 0), (9, 0), [waiting(10, 1), running(13, 1)], (13, 1)),
    ((10, 0), (10, 1), [waiting(10, 1), waiting(10, 1)], (11, 1)),
    (None, (0, 0), [waiting(1, 2), waiting(1, 2)], (2, 2)),
    ((3, 0), (0, 0), [], (4, 0)),
], ids=["current", "ahead-of-the-service", "missed-an-election", "peer-is-new", "restored", "restored-with-new-volume",
        "restored-and-late", "another-history", "new-service", "alone"])
def test_primary_is_that_of_the_last_election_on_the_volumes(pod, recorded, saved, others, expected):
    join(pod, recorded, saved, others)
    assert (pod.status, pod.read("run/redis/primary")) == (0, f"db-{expected[1]}")
    assert sorted(pod.read("data/sentinel.conf").splitlines()) == sorted(sentinel_state(*expected).splitlines())


@pytest.mark.parametrize("recorded", [None, (12, 0)])
def test_restored_server_waits_for_one_that_may_know_a_later_election(pod, recorded):
    join(pod, recorded, (0, 0), [waiting(0, 0), ABSENT])
    assert (pod.status, pod.read("data/sentinel.conf")) == (WAITING, sentinel_state(0, 0))
    assert "do not respond: db-2; if one cannot start, delete its PVC" in pod.output


@pytest.mark.parametrize(("selected", "election", "is_routed"), [
    ("db-1", 10, True), ("db-1", 9, False), ("db-1", 8, False), (None, 0, True),
])
def test_only_a_later_election_changes_the_service(pod, selected, election, is_routed):
    write_service(pod, selected, 9)
    pod.keep_functions("route.sh", "exec 3<>")
    pod.run("route.sh", f"route db-2 {election}", shell="sh")
    patch = {"metadata": {"resourceVersion": "7", "annotations": {"redis-election": str(election)}},
             "spec": {"selector": {"statefulset.kubernetes.io/pod-name": "db-2"}}}
    assert (pod.status, list(map(json.loads, pod.effects))) == (0, [patch] if is_routed else [])


def probe(pod, fields, used_memory=10, policy="noeviction"):
    """Returns whether db-0 is Ready, and its report. The other servers do not respond."""
    memory = f"used_memory:{used_memory} maxmemory:100 maxmemory_policy:{policy} mem_not_counted_for_evict:5"
    replies = {"info persistence replication memory": "\r\n".join(f"# {memory} loading:0 {fields} ".split(" ")),
               "config get min-replicas-to-write": "min-replicas-to-write\n1\n"}
    run(pod, "ready.sh", [replies, ABSENT, ABSENT])
    return pod.status == 0, pod.writes()


@pytest.mark.parametrize(("fields", "state"), [
    ("role:master", "Accepted"), ("role:master min_slaves_good_slaves:1", "Accepted"),
    ("role:master min_slaves_good_slaves:0", "MembersMissing"), ("aof_last_write_status:err role:master", "Refused"),
])
def test_primary_is_ready_whatever_it_reports(pod, fields, state):
    assert probe(pod, fields) == (True, state)


@pytest.mark.parametrize(("used_memory", "policy", "state"), [
    (110, "noeviction", "Refused"), (104, "noeviction", "Accepted"), (110, "allkeys-lru", "Accepted"),
])
def test_full_primary_refuses_writes_unless_it_evicts(pod, used_memory, policy, state):
    assert probe(pod, "role:master", used_memory, policy) == (True, state)


@pytest.mark.parametrize(("link", "is_empty", "expected"), [
    ("down", False, (False, "MembersMissing")), ("down", True, (False, None)), ("up", False, (True, "MembersMissing")),
])
def test_only_a_replica_with_data_reports_the_absent_primary(pod, link, is_empty, expected):
    if is_empty:
        pod.write("data/empty")
    fields = f"master_host:db-1.db-pods master_link_status:{link} master_last_io_seconds_ago:1"
    assert probe(pod, f"{fields} master_sync_in_progress:0") == expected


@pytest.mark.parametrize("ordinal, recorded, wanted, online, rule_of_primary, expected", [
    (0, 1, 3, 0, 0, None), (0, 1, 3, 1, 0, None), (0, 1, 3, 2, 0, 1), (0, 3, 5, 2, 1, None), (0, 3, 5, 3, 1, 2),
    (1, 3, 5, 2, 1, None), (1, 3, 5, 2, 2, 2),  # A replica adopts the rule of its primary
    (0, 3, 3, 0, 1, None), (0, 5, 3, 0, 2, 1),
])
def test_rule_for_writes_rises_only_with_a_spare_replica(
        pod, ordinal, recorded, wanted, online, rule_of_primary, expected):
    pod.write("data/servers", f"{recorded}\n")
    replies = {"sentinel get-master-addr-by-name db": "db-0.db-pods.shop.svc\n6379\n",
               "config get min-replicas-to-write": f"min-replicas-to-write\n{rule_of_primary}\n",
               "info replication": "slave:state=online,offset=7,lag=0\n" * online + "slave:state=online,offset=0\n"}
    run(pod, "quorum.sh", [replies] * wanted, ordinal=ordinal, max_sleeps=2)
    assert pod.effects == ([f"db-{ordinal} config set min-replicas-to-write {expected}"] if expected else [])
    assert pod.read("data/servers") == str(wanted if expected else recorded)
