"""Which member of MySQL's Group Replication starts the group, and when the others join it."""
import pytest
from pod import Pod

# A file in servers/ is a server's response to the survey. Those in later/ replace them when the bootstrap flag is set.
SERVERS = r"""
transactions() {
  local range numbers
  for range in ${1//,/ }; do
    numbers=${range#*:}
    seq -f "${range%:*}:%g" "${numbers%-*}" "${numbers#*-}"
  done
}
is_subset() { ! grep -qvxFf <(transactions "$2") <(transactions "$1"); }
executed() { tail -n +3 "$ROOT/servers/$1"; }
print_result() { if "$@"; then echo 1; else echo 0; fi; }
lead() { :; }
route() { :; }
resolves() { [ -e "$ROOT/addresses/${1%%.*}" ]; }
sql() {
  local arguments="GTID_SUBSET\('([^']*)', '([^']*)'\)"
  case $1 in
    'SELECT GTID_SUBSET'*) [[ $1 =~ $arguments ]] && print_result is_subset "${BASH_REMATCH[@]:1}" ;;
    'SELECT LOCATE'*) print_result grep -q group: "$ROOT/servers/$ordinal" ;;
    'SELECT @@gtid_executed') executed "$ordinal" ;;
    *information_schema.tables*) cat "$ROOT/unsuitable-tables" ;;
    SELECT*) unexpected "$1" ;;
    *'bootstrap_group = ON')
      record "$1"
      sed -i 1s/OFF/ON/ "$ROOT/servers/$ordinal"
      [ ! -d "$ROOT/later" ] || cp "$ROOT"/later/* "$ROOT/servers" ;;
    *) record "$1" ;;
  esac
}
remote() {
  if [ "${3-}" = --port=3307 ]; then [ -e "$ROOT/initialising/$1" ]; return; fi
  [ -e "$ROOT/servers/$1" ] || return
  case $2 in
    *group_replication_bootstrap_group*) cat "$ROOT/servers/$1" ;;
    'SELECT NOT @@read_only') print_result grep -q $'\t0$' "$ROOT/servers/$1" ;;
    'SELECT NOT GTID_SUBSET'*) is_subset "$(executed "$ordinal")" "$(executed "$1")"; echo $? ;;
    *gtid_purged*) print_result test -e "$ROOT/purged/$1" ;;
    *) unexpected "$2" ;;
  esac
}
"""
START = "START GROUP_REPLICATION"


def server(gtids="group:1-5", state="OFFLINE", bootstraps="OFF", read_only=1):
    return f"{bootstraps}\n{state}\t{read_only}\n{gtids}\n"


PRIMARY, SECONDARY = server("group:1-9", "ONLINE", read_only=0), server("group:1-9", "ONLINE")
NEWEST, ABSENT = server("group:1-9"), None


@pytest.fixture
def pod(tmp_path):
    pod = Pod(tmp_path, "mysql", stubs="")
    pod.keep_functions("watch.sh", "until sql")
    pod.write("scripts/members", "3")
    pod.write("tls/tls.crt")
    pod.write("unsuitable-tables")
    return pod


def find_group(pod, servers, ordinal=0):
    """Returns the member's decision: bootstrap, join or wait."""
    for number, response in enumerate(servers):
        if response:
            pod.write(f"servers/{number}", response)
    pod.run("watch.sh", f"{SERVERS}\nfind_group", ordinal=ordinal)
    is_flag_set, decision = False, "wait"
    for statement in pod.effects:
        if "bootstrap_group" in statement:
            is_flag_set = statement.endswith("ON")
        elif START in statement:
            decision = "bootstrap" if is_flag_set else "join"
    assert not is_flag_set, "the member's next start would create a second group"
    return decision


def is_serving(pod):
    return [statement for statement in pod.effects if "offline_mode" in statement][-1].endswith("offline_mode = OFF")


@pytest.mark.parametrize(("positions", "newest"), [
    (["group:1-9", "group:1-10", "group:1-2"], 1),
    (["group:1-5", "group:1-5", "group:1-5"], 0),
    (["group:1-4", "group:1-5", "group:1-5"], 1),
    (["", "", "group:1"], 2),
    # MySQL prints a line for each source
    (["before:1-3,\ngroup:1-4", "before:1-3", "before:1-3,\ngroup:1-5"], 2),
    # Transactions that were received but not applied follow the executed ones
    (["group:1-6", "group:1-5,group:6-7", "group:1-6"], 1),
])
def test_only_the_first_member_with_all_transactions_bootstraps(pod, positions, newest):
    for ordinal in range(3):
        decision = find_group(pod, map(server, positions), ordinal)
        assert decision == ("bootstrap" if ordinal == newest else "wait")
        assert pod.read("tmp/status") == f"db-{newest} has the most transactions and starts the group"


@pytest.mark.parametrize("ordinal", range(3))
def test_diverged_members_start_no_group(pod, ordinal):
    assert find_group(pod, [NEWEST, server("group:1-5,other:1"), server()], ordinal) == "wait"
    assert "the members have diverged" in pod.output


def test_absent_member_may_have_the_most_transactions(pod):
    assert find_group(pod, [NEWEST, server(), ABSENT]) == "wait"
    assert "waiting for db-2, which may have the most transactions" in pod.output


@pytest.mark.parametrize(("others", "serves"), [([server(), ABSENT], True), ([ABSENT, ABSENT], False)])
def test_only_a_majority_serves_reads_while_it_waits(pod, others, serves):
    find_group(pod, [NEWEST, *others])
    assert is_serving(pod) == serves


def test_half_of_the_members_serve_no_reads(pod):
    pod.write("scripts/members", "4")
    find_group(pod, [NEWEST, server(), ABSENT, ABSENT])
    assert not is_serving(pod)


def test_member_that_has_never_joined_serves_no_reads(pod):
    find_group(pod, [server(""), server(), ABSENT])
    assert not is_serving(pod)


def test_member_that_initialises_its_volume_is_not_awaited(pod):
    pod.write("initialising/2")
    assert find_group(pod, [NEWEST, server(), ABSENT]) == "bootstrap"


def test_pod_that_a_scale_down_has_not_removed_is_compared(pod):
    pod.write("addresses/db-3")
    assert find_group(pod, [server(), server(), server(), NEWEST]) == "wait"
    assert "db-3 has the most transactions" in pod.output


@pytest.mark.parametrize("other", [
    server(state="RECOVERING"), server(state="CHANGING"), server(state="ERROR"), server(bootstraps="ON"),
], ids=["recovering", "changing", "error", "bootstrapping"])
def test_member_waits_for_a_change_of_the_group(pod, other):
    assert find_group(pod, [NEWEST, other, server()]) == "wait"
    assert "waiting for db-1 to finish a change" in pod.output


@pytest.mark.parametrize("other", [
    server(bootstraps="ON"), SECONDARY, server("group:1-10"), server(read_only=0), server(bootstraps="NULL"),
], ids=["bootstrapping", "online", "newer", "writable", "without-plugin"])
def test_candidate_checks_the_others_again_after_it_has_set_its_flag(pod, other):
    pod.write("later/1", other)
    assert find_group(pod, [NEWEST, server(), server()]) == "wait"
    assert "SET GLOBAL group_replication_bootstrap_group = ON" in pod.effects


def test_member_joins_a_running_group_through_its_online_members(pod):
    assert find_group(pod, [server(), SECONDARY, PRIMARY]) == "join"
    seeds = "db-1.db-pods.shop.svc:3306,db-2.db-pods.shop.svc:3306"
    assert f"SET GLOBAL group_replication_group_seeds = '{seeds}'" in pod.effects


def test_member_with_transactions_that_the_primary_lacks_stays_outside(pod):
    assert find_group(pod, [server("group:1-10"), SECONDARY, PRIMARY]) == "wait"
    assert "has transactions that db-2 lacks" in pod.output


@pytest.mark.parametrize(("purged", "is_replaced"), [([1], False), ([1, 2], True)])
def test_data_is_replaced_only_if_no_member_has_the_binary_logs(pod, purged, is_replaced):
    for ordinal in purged:
        pod.write(f"purged/{ordinal}")
    assert find_group(pod, [server(), SECONDARY, PRIMARY]) == ("wait" if is_replaced else "join")
    assert pod.has("tmp/outdated") == is_replaced


def test_new_database_starts_its_group_and_records_that(pod):
    assert find_group(pod, [server("")] * 3) == "bootstrap"
    assert pod.has("var/lib/mysql/group-member")


@pytest.mark.parametrize(("tables", "bootstraps"), [("shop.log has no primary key", "OFF"), ("", "NULL")])
def test_primary_keeps_accepting_writes_until_a_conversion_is_possible(pod, tables, bootstraps):
    pod.write("unsuitable-tables", tables)
    servers = [server("before:1-5"), server("before:1-5", bootstraps=bootstraps), server("before:1-5")]
    assert find_group(pod, servers) == "wait"
    assert "SET GLOBAL read_only = OFF" in pod.effects
    assert is_serving(pod)


def probe(pod, row, primary_row=None, ordinal=0):
    """Returns whether the server is Ready, and its report. `row` has offline_mode, read_only, minority and primary."""
    pod.write("var/lib/mysql/data/ibdata1")
    stubs = f"""
        sql() {{ case $1 in *offline_mode*) echo '{row} group:1' ;; *) echo 1 ;; esac; }}
        remote() {{ {f"echo '{primary_row}'" if primary_row else "false"}; }}
        resolves() {{ false; }}"""
    pod.write("scripts/lib.sh", pod.read("scripts/lib.sh") + stubs)
    pod.run("ready.sh", ordinal=ordinal)
    return pod.status == 0, pod.writes()


@pytest.mark.parametrize(("others", "offline", "expected"), [
    ([server(), ABSENT], 0, (True, "MembersMissing")),
    ([ABSENT, ABSENT], 1, (False, "MembersMissing")),
    ([server("other:1"), server()], 1, (False, "NoPrimary")),
])
def test_probe_reports_why_no_group_starts(pod, others, offline, expected):
    find_group(pod, [NEWEST, *others])
    assert probe(pod, f"{offline} 1 NULL NULL") == expected


@pytest.mark.parametrize(("is_group", "ordinal", "row", "primary_row", "expected"), [
    (False, 0, "0 0 NULL NULL", None, (True, "Accepted")),
    (False, 0, "0 1 NULL NULL", None, (True, "Refused")),
    (False, 1, "0 1 NULL NULL", "1 group:1", (True, "Replica")),
    (False, 1, "0 1 NULL NULL", None, (True, "MembersMissing")),
    (True, 1, "0 0 0 db-1", None, (True, "Accepted")),
    (True, 1, "0 0 1 db-1", None, (False, "MembersMissing")),
    (True, 0, "0 1 0 db-1", "1 group:1", (True, "Replica")),
    (True, 0, "0 1 0 db-1", None, (True, "NoPrimary")),
])
def test_probe_reports_on_writes(pod, is_group, ordinal, row, primary_row, expected):
    pod.write("tmp/status", "this member is online")
    if is_group:
        pod.write("var/lib/mysql/group-member")
    assert probe(pod, row, primary_row, ordinal) == expected
