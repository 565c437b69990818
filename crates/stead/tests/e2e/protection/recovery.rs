//! What a deletion or a disaster recovery keeps, and what it suspends.

use super::assert_contains;
use crate::backups::OffsiteStorage;
use crate::harness::{Stead, until};

#[test]
#[ignore = "needs root"]
fn passwords_outlive_the_manifest_but_not_the_volumes() {
    let stead = Stead::start_with("kept-passwords", &[], &["--no-node"]);
    let manifest = stead.run("new redis cache");
    let password = || stead.field("secret/cache-credentials", ".data.password");
    stead.apply(&manifest);
    stead.wait("create", "secret/cache-credentials-kept");
    let first = password();

    stead.run(r#"patch secret cache-credentials -p '{"stringData": {"password": "second"}}'"#);
    stead.wait(&format!("jsonpath={{.data.password}}={}", password()), "secret/cache-credentials-kept");
    let reverted = stead.run_with_stdin("apply --dry-run=server -f -", &manifest);
    assert_contains(&String::from_utf8_lossy(&reverted.stderr), "would bring back a former value");
    let second = password();
    assert_ne!(first, second);

    let delete = || assert!(stead.run_with_stdin("delete -f -", &manifest).status.success());
    delete();
    stead.apply(&stead.run("new redis cache"));
    assert_eq!(password(), second);
    delete();
    stead.run("delete pvc --all");
    stead.wait("delete", "secret/cache-credentials-kept");
}

#[test]
#[ignore = "needs root"]
fn recovery_suspends_heartbeats_and_archives_until_it_is_confirmed() {
    let offsite = OffsiteStorage::new();
    let mut stead = Stead::start("suspended-original", &[]);
    stead.apply(
        "{apiVersion: stead.dev/v1, kind: AlertReceiver, metadata: {name: beat, namespace: kube-system}, \
                 spec: {format: heartbeat, secretName: beat}}",
    );
    stead.run("create configmap archive --from-literal stead-recovered-from=");
    stead.run(&offsite.backup_command("schedule", "--cron @yearly --keep-weekly 4"));
    assert_contains(&stead.run("backup schedule --keep-daily 7"), " 7 daily, 4 weekly");
    assert!(stead.run("backup schedule --keep-weekly 0").trim_end().ends_with(" 7 daily"));
    assert_contains(&stead.run("backup schedule --bandwidth-limit 5Mi"), "up to 5Mi/s");
    stead.run("backup create");

    stead.down();
    let report =
        stead.prepare_and_start(&offsite.backup_command("restore", "--node-name suspended-original"));
    let is_suspended = || {
        [
            stead.field("alertreceiver/beat -n kube-system", ".metadata.annotations").contains("suspended"),
            !stead.field("configmap/archive", ".data.stead-recovered-from").is_empty(),
        ]
    };
    assert_eq!(is_suspended(), [true, true]);
    assert_contains(&report, "backup confirm --replacement");
    until("the alert asks", || stead.run("alerts").contains("RecoveryUnconfirmed"));
    let why = stead.run("why -A");
    let advice = why.split([';', '\n']).find_map(|step| step.split_once("is gone for good: "));
    crate::advice::paste(advice.expect(&why).1);
    until("the question is settled", || !stead.run("why -A").contains("does it replace the original"));
    assert_eq!(is_suspended(), [false, false]);
}
