//! Imports the tutorial's stock `postgres:14`, with refusals, failovers and killed commands.

use super::Guide;
use super::postgres_upgrade::primary;
use crate::examples::{Writer, assert_no_lost_writes};
use crate::harness::{Stead, StreamingCommand, example, until};

const CONTENTS: &str = include_str!("postgres_import.sql");
const NEW: &str = "new postgres shop --memory 384Mi --size 2Gi --set archive=off";
const IMPORT: &str = "--import-from sts/postgres --apply --restart-source --set plaintext=true";
const FINISH: &str = "new postgres shop --finish-import";
const CANCEL: &str = "new postgres shop --cancel-import";
/// Selects the database whose name needs quotes.
const SHOP: &str = "\\connect \"my shop's\"\n";
/// Counts what an import adds to the source.
const TRACES: &str = "select (select count(*) from pg_replication_slots) + (select count(*) from pg_publication) \
    + (select count(*) from pg_event_trigger) + (select count(*) from pg_namespace where nspname ~ 'stead'), \
    current_setting('max_slot_wal_keep_size')";

fn psql(stead: &Stead, pod: &str, user: &str, script: &str) -> Result<String, String> {
    let line = format!("exec -i {pod} -c postgres -- psql -qAt -v ON_ERROR_STOP=1 -U {user} postgres");
    let output = stead.run_with_stdin(&line, script);
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

#[track_caller]
fn source(stead: &Stead, script: &str) -> String {
    psql(stead, "postgres-0", "postgres", script).expect("the source runs the script")
}

#[track_caller]
fn target(stead: &Stead, script: &str) -> String {
    psql(stead, &primary(stead), "postgres", script).expect("the target runs the script")
}

#[track_caller]
fn assert_contains(text: &str, expected: &[&str]) {
    for part in expected {
        assert!(text.contains(part), "{part:?} is missing from:\n{text}");
    }
}

fn assert_source_is_blocked(stead: &Stead) {
    let error = psql(stead, "postgres-0", "postgres", "").expect_err("the login fails");
    assert_contains(&error, &["not permitted to log in"]);
}

fn why(stead: &Stead) -> String {
    String::from_utf8_lossy(&stead.try_run("why sts/shop").stdout).into_owned()
}

fn start_source(name: &str) -> Stead {
    let stead = Stead::start(name, &["timescaledb-ha", "postgres"]);
    stead.run(&format!("apply -f {}", example("../docs/start/postgres.yaml").display()));
    stead.wait("condition=Ready", "pod/writer");
    stead.run("delete pod writer");
    source(&stead, CONTENTS);
    stead
}

fn read_until(command: &StreamingCommand, start: &str) {
    while !command.line().starts_with(start) {}
}

fn kill_primary(stead: &Stead) {
    let pod = primary(stead);
    let timeline = "select substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8)";
    let before = target(stead, timeline);
    stead.run(&format!("delete pod {pod} --force --grace-period=0"));
    until("a replica is promoted", || {
        psql(stead, &primary(stead), "postgres", timeline).is_ok_and(|after| after != before)
    });
}

/// Kills the command and the program of a switch that has blocked the source, and waits for a lock in the target.
fn kill_finish(stead: &Stead) {
    let lock = stead.follow(&format!(
        "exec {} -c postgres -- psql -qAt -U postgres postgres -c begin -c 'lock scratch' -c 'select 1' \
         -c 'select pg_sleep(600)'",
        primary(stead)
    ));
    lock.line();
    let finish = stead.follow(FINISH);
    read_until(&finish, "blocking the logins");
    until("the switch waits", || target(stead, "select count(*) from pg_locks where not granted") == "1");
    drop(finish);
    let exec = format!("exec {} -c postgres --", primary(stead));
    let program = stead.run(&format!("{exec} pgrep -f importer.py.finish"));
    stead.run(&format!("{exec} kill -KILL {}", program.trim()));
    assert_source_is_blocked(stead);
}

/// Replication reconnects during the comparison, and a table that was already compared differs by then.
fn assert_reconnection_repeats_the_comparison(stead: &Stead) {
    let lock = stead.follow(
        "exec shop-0 -c postgres -- psql -qAt -U postgres postgres -c begin -c 'lock orders' -c 'select 1' \
         -c 'select pg_sleep(600)'",
    );
    lock.line();
    let output = std::thread::scope(|scope| {
        let finish = scope.spawn(|| stead.try_run(FINISH));
        until("the comparison waits", || {
            target(stead, "select count(*) from pg_locks where not granted") == "1"
        });
        target(stead, "update notes set note = 'missed' where note = 'a'");
        source(stead, "select pg_terminate_backend(active_pid, 10000) from pg_replication_slots");
        target(stead, "select pg_terminate_backend(pid) from pg_stat_activity where wait_event = 'PgSleep'");
        finish.join().expect("the command runs")
    });
    assert_contains(&String::from_utf8_lossy(&output.stdout), &["replication has reconnected"]);
    assert_contains(&String::from_utf8_lossy(&output.stderr), &["the rows of public.notes", "differ"]);
    assert_eq!(source(stead, "select count(*) from notes"), "4", "the source is open again");
    target(stead, "update notes set note = 'a' where note = 'missed'");
}

fn assert_contents_are_imported(stead: &Stead) {
    assert_eq!(target(stead, "select string_agg(note, '' order by note) from notes"), "aAbB");
    assert_eq!(target(stead, "select datcollate from pg_database where datname = 'template1'"), "en_US.utf8");
    let queries =
        "select count(*), sum(doubled) from \"My Schema\".\"Orders\" where item = ('kÄSE' || id)::citext;
        insert into \"My Schema\".\"Orders\" default values returning id; select nextval('unused');
        table cache; table a_report; select encode(lo_get(4242), 'escape'); select count(*) from audit;
        select count(*) from keyless; table secrets; show work_mem; select count(*) from pg_subscription";
    let expected = "5000|25005000\n5001\n41\nkept\n5000\nlarge\n0\n2\n1\n7MB\n0";
    assert_eq!(target(stead, &format!("{SHOP}{queries}")), expected);
    let unlogged = "select count(*) from pg_class where relpersistence = 'u'";
    assert_eq!(target(stead, &format!("{SHOP}{unlogged}")), "0");
    let reader = "\\connect \"host=shop dbname='my shop\\'s' user='read \"\"only\"\"' password=reader\"\n";
    let count = "select count(*) from \"My Schema\".\"Orders\";";
    assert_eq!(target(stead, &format!("{reader}{count}")), "5001");
    let error = psql(stead, &primary(stead), "postgres", &format!("{reader}table cache"));
    assert_contains(&error.expect_err("the reader has no grant"), &["permission denied"]);
}

fn assert_refusals_change_nothing(stead: &Stead) {
    source(
        stead,
        "create role replicator; set password_encryption = md5; create role legacy login password 'old';
         create table log (n int); create table shapes (p point); alter table shapes replica identity full",
    );
    let refusal = stead.expect_failure(&format!("{NEW} --import-from sts/postgres --apply"));
    let findings =
        ["names replicator", "roles legacy", "public.log", "public.shapes", "without TLS", "wal_level"];
    assert_contains(&refusal, &findings);
    assert_contains(&refusal, &["--restart-source  #", "--stop-writes  #", "--set 'plaintext=true'  #"]);
    source(stead, "drop role replicator, legacy; drop table log, shapes; create extension adminpack");
    assert_contains(&stead.expect_failure(&format!("{NEW} {IMPORT}")), &["the extensions adminpack"]);
    source(stead, "drop extension adminpack");

    let url = "--import-from postgres://postgres:swordfish@postgres --apply";
    let refusal = stead.expect_failure(&format!("{NEW} {url}"));
    assert_contains(&refusal, &["postgres://postgres:PASSWORD@postgres", "set that, and restart it"]);
    assert!(!refusal.contains("swordfish"), "{refusal}");
    let refusal = stead.expect_failure(&format!("{NEW} {}", url.replace("swordfish", "wrong")));
    assert_contains(&refusal, &["password authentication failed"]);
    stead.run("scale sts/postgres --replicas=2");
    stead.wait("condition=Ready", "pod/postgres-1");
    assert_contains(&stead.expect_failure(&format!("{NEW} {IMPORT}")), &["(pod/postgres-0, pod/postgres-1)"]);
    stead.run("scale sts/postgres --replicas=1");
    stead.wait("delete", "pod/postgres-1");

    assert_eq!(
        stead.run("get pods,sts,secrets,configmaps,pvc -l app.kubernetes.io/instance=shop -o name"),
        ""
    );
    assert_eq!(
        source(stead, &format!("{TRACES}; show wal_level; select to_regrole('stead_import')")),
        "0|-1\nreplica"
    );
}

/// Runs the last command that `stead why` advises, which cancels the import.
fn cancel_as_advised(stead: &Stead, guide: &Guide) {
    let why = why(stead);
    let advice = why.lines().find_map(|line| line.split_once("or cancel it: ")).expect("advice").1;
    guide.shell(stead, advice);
    assert_eq!(source(stead, &format!("{TRACES}; select to_regrole('stead_import')")), "0|-1");
    let leftovers =
        "select to_regclass('notes'), to_regrole('owner'), count(*) from pg_database where datname ~ 'shop'";
    assert_eq!(target(stead, leftovers), "||0");
}

#[test]
#[ignore = "needs root, image timescaledb-ha"]
fn failovers_and_kills_in_each_phase_lose_no_write() {
    let stead = &start_source("postgres-import");
    source(
        stead,
        "create table written (n int primary key); create unlogged table scratch ();
         create table counters as select n, 0 as hits from generate_series(1, 200000) n;
         alter table counters add primary key (n)",
    );
    let write = "PGPASSWORD=swordfish timeout 10 psql -qU postgres -h $(cat /tmp/host 2> /dev/null || echo postgres) \
        -c \"insert into written values ($n) on conflict do nothing; update counters set hits = hits + 1 where n = 1; \
        delete from counters where n = $n + 1\" 2> /dev/null";
    let writer = Writer::start(stead, "writer", "postgres:14", write);

    let import = stead.follow(&format!("{NEW} {IMPORT}"));
    read_until(&import, "restarting pod/postgres-0");
    drop(import);
    let import = stead.follow(&format!("{NEW} {IMPORT}"));
    read_until(&import, "copying the schema of the database postgres");
    kill_primary(stead);
    read_until(&import, "shop is closed to clients until");
    assert_eq!(target(stead, "select distinct subsynccommit from pg_subscription"), "on");
    assert_contains(&stead.expect_failure("connect shop --admin -- -c select"), &["rejects connection"]);
    assert_contains(&stead.expect_failure("new postgres shop --delete-data"), &["--cancel-import"]);
    assert_contains(&why(stead), &["closed to clients until", "--finish-import"]);
    stead.run("rollout status sts/shop");
    kill_primary(stead);
    stead.run("rollout status sts/shop");

    // A row differs, and the source stays open.
    target(stead, "update counters set hits = 7 where n = 199999");
    assert_contains(&stead.expect_failure(FINISH), &["the rows of public.counters", "differ"]);
    writer.wait_for_ack_after(writer.wait_for_ack_after(0));
    target(stead, "update counters set hits = 0 where n = 199999");

    kill_finish(stead);
    kill_primary(stead);
    assert_source_is_blocked(stead);
    assert_contains(&why(stead), &["which may be closed too"]);
    Guide::open("databases/import.md").run(stead, "Switch over");
    stead.shell("writer", "echo shop > /tmp/host");
    writer.wait_for_ack_after(writer.wait_for_ack_after(0));
    assert_no_lost_writes(writer.finish(), &target(stead, "select 'w' || n from written"));
    assert_contents_are_imported(stead);

    assert_contains(&stead.expect_failure(CANCEL), &["has no unfinished import"]);
    let again = stead.expect_failure(&format!("new postgres other {IMPORT}"));
    assert_contains(&again, &["has been imported into default/shop"]);
    assert_source_is_blocked(stead);
    assert_eq!(psql(stead, "postgres-0", "stead_import", TRACES).as_deref(), Ok("0|-1"));
}

#[test]
#[ignore = "needs root, image timescaledb-ha"]
fn refused_stopped_and_cancelled_imports_leave_the_source_working() {
    let stead = &start_source("postgres-cancel");
    assert_refusals_change_nothing(stead);
    source(stead, "create unlogged table scratch ()");
    let guide = Guide::open("databases/import.md").replace(
        "new postgres shop --import-from",
        &format!("{NEW} --replicas 1 --set pooler=transaction --import-from"),
    );

    // Without its key, a published table would reject updates.
    guide.run(stead, "Copy");
    let pooled = "\\connect \"host=shop-pooler port=6432 user=postgres password=swordfish\"";
    assert_contains(
        &psql(stead, "shop-0", "postgres", pooled).expect_err("it is closed"),
        &["authentication failed"],
    );
    source(stead, "create temporary table harmless (id serial primary key); drop table harmless");
    source(stead, "alter table notes drop constraint notes_pkey; update notes set note = note");
    until("why has the cause", || why(stead).contains("public.notes"));
    assert_contains(&stead.expect_failure(FINISH), &["changed during the import", "public.notes"]);
    cancel_as_advised(stead, &guide);
    assert_eq!(psql(stead, "shop-0", "postgres", pooled), Ok(String::new()));
    source(stead, "alter table notes add primary key (id)");

    // The source gives up a slot that nothing reads.
    guide.run(stead, "Copy");
    assert_ne!(source(stead, "show max_slot_wal_keep_size"), "-1");
    target(
        stead,
        "select format('alter subscription %I disable', subname) from pg_subscription \
        where subdbid = (select oid from pg_database where datname = 'postgres') \\gexec",
    );
    source(stead, "alter system set max_slot_wal_keep_size = '1MB'; select pg_reload_conf()");
    until("the slot is lost", || {
        let script = "update notes set note = note; select pg_switch_wal(); checkpoint; \
            select string_agg(wal_status, ',') from pg_replication_slots";
        source(stead, script).contains("lost")
    });
    assert_contains(&stead.expect_failure(FINISH), &["so that its disk does not fill"]);
    cancel_as_advised(stead, &guide);

    // The target has never opened, so the source reopens.
    guide.run(stead, "Copy");
    let refusal = stead.expect_failure("new postgres shop --database blog --apply");
    assert_contains(&refusal, &["--database needs an open database", "--finish-import"]);
    assert_reconnection_repeats_the_comparison(stead);
    kill_finish(stead);
    guide.run(stead, "Cancel");
    assert_eq!(source(stead, "select count(*) from pg_roles where rolcanlogin"), "3");

    guide.shell(stead, "stead exec postgres-0 -- pg_dump -U postgres --format=custom > shop.dump");
    guide.run(stead, "Import a dump");
    let stopped =
        "new postgres shop --import-from postgres://postgres:swordfish@postgres --stop-writes --apply";
    assert_contains(&stead.expect_failure(stopped), &["shop is not empty, because its database app has"]);
    stead.run("connect shop -- -c 'drop table notes, orders, scratch'");

    source(stead, "create table log as select 42 as n");
    stead.run(stopped);
    stead.run("volume snapshot sts/shop --name during");
    assert_contains(&stead.run(FINISH), &["shop is open after"]);
    assert_source_is_blocked(stead);
    assert_eq!(target(stead, "table log"), "42");
    assert_contents_are_imported(stead);

    stead.run("restore shop --from during --yes");
    until("why explains the restored database", || why(stead).contains("is closed to clients"));
    assert_source_is_blocked(stead);
}
