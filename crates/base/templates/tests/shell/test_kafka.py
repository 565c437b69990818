"""Kafka's placement of partitions, its guards for empty volumes, its probe, and its decoder of responses."""
import random
import shutil
import subprocess
from collections import Counter

import pytest
from pod import TEMPLATES, WAITING, Pod

MIB = 1 << 20
CAPACITY = 1024 * MIB
# The image has BusyBox's awk.
AWK = ["busybox", "awk"] if shutil.which("busybox") else ["awk"]


def awk(script, text, **variables):
    flags = [word for name, value in variables.items() for word in ("-v", f"{name}={value}")]
    result = subprocess.run([*AWK, *flags, "-f", TEMPLATES / "kafka" / script], input=text, capture_output=True,
                            text=True, errors="replace", timeout=60)
    assert not result.stderr
    return result


def run_plan(nodes, partitions, count, size=MIB, disk=f"{CAPACITY} {CAPACITY}"):
    lines = [f"broker {broker} {node} 0" for broker, node in enumerate(nodes)]
    lines += [f"size {topic} {index} {size} {broker}" for (topic, index), ids in partitions.items() for broker in ids]
    lines += [f"disk {disk} 0 {broker}" for broker in range(len(nodes))]
    lines += [f"partition {topic} {index} {ids[0]} {','.join(map(str, ids))} -"
              for (topic, index), ids in partitions.items()]
    return awk("plan.awk", "\n".join(lines) + "\n", count=count, capacity=CAPACITY)


def plan(nodes, partitions, count):
    result = run_plan(nodes, partitions, count)
    assert result.returncode == 0, result.stdout
    changes = (line.split() for line in result.stdout.splitlines())
    return partitions | {(topic, int(index)): [*map(int, ids.split(","))] for topic, index, ids in changes}


def striped(topic, partitions, brokers):
    return {(topic, index): [(index + copy) % brokers for copy in range(3)] for index in range(partitions)}


@pytest.mark.parametrize("seed", range(25))
def test_any_layout_ends_on_the_staying_brokers_and_on_different_nodes(seed):
    rng = random.Random(seed)
    nodes = rng.choices("abcd"[:rng.randint(1, 4)], k=rng.randint(3, 8))
    count = rng.randint(3, len(nodes))
    factors = {topic: rng.randint(1, 3) for topic in ("a", "b", "7")}
    before = {(topic, index): rng.sample(range(len(nodes)), factor)
              for topic, factor in factors.items() for index in range(rng.randint(1, 12))}
    after = plan(nodes, before, count)
    for (topic, _), ids in after.items():
        assert len(set(ids)) == len(ids) == factors[topic] and max(ids) < count
        assert len({nodes[broker] for broker in ids}) == min(len(ids), len(set(nodes[:count])))
    assert plan(nodes, after, count) == after


def test_new_brokers_get_their_share_of_each_topic_with_the_fewest_moves():
    before = striped("__consumer_offsets", 50, 3) | striped("orders", 10, 3)
    after = plan("aaaaa", before, 5)
    for name, share in ("__consumer_offsets", 10), ("orders", 2):
        lists = [ids for (topic, _), ids in after.items() if topic == name]
        assert set(Counter(broker for ids in lists for broker in ids).values()) == {3 * share}
        assert all(abs(sum(ids[0] == broker for ids in lists) - share) <= 1 for broker in range(5))
    assert sum(len(set(after[key]) - set(before[key])) for key in before) == 72


def test_count_below_a_replication_factor_names_the_topic():
    result = run_plan("aaaa", striped("orders", 4, 4) | {("wide", 0): [0, 1, 2, 3]}, 3)
    assert result.returncode == 1 and result.stdout.startswith("the topic wide has a replication factor of 4")


@pytest.mark.parametrize(("size", "disk", "fits"), [
    (200, f"{CAPACITY} {CAPACITY}", True),
    (250, f"{CAPACITY} {CAPACITY}", False),  # More than nine tenths of the volume
    (200, f"{CAPACITY} {100 * MIB}", False),
    (200, f"{100 * CAPACITY} {500 * MIB}", False),  # The brokers share a file system
    (200, f"{100 * CAPACITY} {700 * MIB}", True),
])
def test_count_without_room_names_the_topic(size, disk, fits):
    result = run_plan("aaaa", striped("orders", 4, 4), 3, size * MIB, disk)
    assert (result.returncode == 0) == fits
    assert fits or f"of the topic orders ({size}Mi)" in result.stdout


@pytest.fixture
def pod(tmp_path):
    pod = Pod(tmp_path, "kafka", "")
    pod.write("scripts/common.sh", pod.read("scripts/common.sh") + """
        is_open() { :; }
        tls() { [[ $NEW == *${1%%.*}* ]] && echo never joined; }
        ask() { echo "$STATE"; [[ $STATE == *partition* ]]; }
    """)
    pod.write("run/kafka/status")
    pod.write("credentials/cluster-id", "S" * 32)
    pod.write("var/lib/kafka/data/joined")
    return pod


VOTERS = "voter 0 1\nvoter 1 0\nvoter 2 1\n"


@pytest.mark.parametrize(("ordinal", "new", "state", "obstacle"), [
    (1, "db-0 db-2", "", None),
    (1, "db-0", "", "neither all new nor all running"),
    (3, "db-0 db-1 db-2", "", "neither all new nor all running"),
    (1, "", VOTERS + "partition t 0 0 1,0,2 0,2", None),
    (1, "", VOTERS + "partition t 0 -1 1 -\npartition u 0 -1 2,10 -", None),
    (1, "", VOTERS + "partition t 0 0 1,0,2 0,1,2", "no leader has taken over partition t-0"),
    (1, "", VOTERS + "partition t 0 -1 1,0,2 -", "no leader has taken over partition t-0"),
    (2, "", VOTERS + "partition t 0 0 1,0,2 0", "the voter db-1 lacks committed records"),
    (3, "", VOTERS + "partition t 0 0 1,0,3 0", None),
    (3, "", VOTERS + "partition t 0 -1 1,0,3 -", "no leader has taken over partition t-0"),
])
def test_empty_member_waits_until_it_cannot_harm_the_others(pod, ordinal, new, state, obstacle):
    pod.run("join.sh", ordinal=ordinal, VOTERS="3", NEW=new, STATE=state)
    assert pod.status == (WAITING if obstacle else 0)
    assert (obstacle or "cluster") in pod.output


@pytest.mark.parametrize(("new", "expected"), [("db-0 db-2", "S" * 22), ("", "running")])
def test_only_a_new_cluster_takes_its_id_from_the_secret(pod, new, expected):
    pod.run("join.sh", ordinal=1, VOTERS="3", NEW=new, STATE=f"cluster running\n{VOTERS}partition t 0 0 1,0,2 0,2")
    assert pod.read("run/kafka/cluster-id") == expected


@pytest.mark.parametrize(("running", "has_joined", "status", "is_discarded"), [
    ("own", False, "", False),
    ("other", False, "the broker restarts to format it again", True),
    ("other", True, "restore the right volume", False),
    ("", False, "", False),
])
def test_volume_of_another_cluster_is_discarded_only_if_it_never_joined(pod, running, has_joined, status, is_discarded):
    pod.write("scripts/common.sh", pod.read("scripts/common.sh") + """
        ask() { [ -n "$RUNNING" ] && echo "cluster $RUNNING"; }
        kill() { record kill; }
    """)
    pod.write("var/lib/kafka/data/log/meta.properties", "cluster.id=own\nnode.id=3\n")
    if not has_joined:
        (pod.root / "var/lib/kafka/data/joined").unlink()
    pod.run("identity.sh", ordinal=3, VOTERS="3", RUNNING=running)
    assert status in pod.output and bool(status) == bool(pod.output)
    assert pod.has("var/lib/kafka/data/misformatted") == bool(pod.effects) == is_discarded


@pytest.mark.parametrize(("state", "is_ready", "writes"), [
    ("partition t 0 0 0,1,2 0,1", True, "Accepted"),
    ("partition t 0 0 0,1,2 0,2", False, "Accepted"),
    ("move t 0 0,1,2,3 1 3\npartition t 0 0 0,1,2,3 0,2,3", True, "Accepted"),
    ("partition t 0 -1 2 -", True, "Accepted"),
    ("partition t 0 1 0,1,2 1", True, "NoPrimary"),
    ("partition t 0 -1 0,1,2 -", True, "NoPrimary"),
    ("", False, "NoQuorum"),
])
def test_probe_ignores_copies_that_a_move_is_filling(pod, state, is_ready, writes):
    pod.run("ready.sh", ordinal=1, VOTERS="3", STATE=f"broker 1 a 0\n{state}")
    assert (pod.status == 0) == is_ready
    assert f"stead.dev/writes: {writes}" in pod.output


# A response to ListPartitionReassignments, in which partition 300 of `t` moves from broker 1 to 2.
MOVES = bytes.fromhex("00000000 00 00000000 0000 00 02 0274 02 0000012c "
                      "03 00000002 00000001 02 00000002 02 00000001 00 00")


def decode(request, data):
    return awk("decode.awk", " ".join(map(str, data)) + "\n", request=request)


def test_incomplete_response_fails():
    assert decode("moves", MOVES).stdout == "move t 300 2,1 2 1\n"
    assert all(decode("moves", MOVES[:length]).returncode == 1 for length in range(len(MOVES)))


@pytest.mark.parametrize("name", ["brokers", "cluster", "partitions", "moves", "voters", "disk"])
def test_decoder_ends_on_random_input(name):
    rng = random.Random(name)
    for _ in range(40):
        data = rng.choices([0, 1, 2, 127, 255], weights=[20, 3, 3, 1, 1], k=rng.randint(0, 200))
        assert decode(name, data).returncode in (0, 1)
