//! Backups that exclude paths of a PVC, and their restores.

use super::{assert_fails, in_pod, restore_with_kills, stateful_set, undo_command};
use crate::backups::OffsiteStorage;
use crate::harness::{Stead, until};

const ANNOTATE: &str = "annotate pvc data-db-0 --overwrite stead.dev/exclude-paths-from-backup";
const STATE: &str = "cd /data; echo $(cat row cache/a media/thumbs/a 2> /dev/null)";

#[track_caller]
fn assert_has(output: &str, expected: &str) {
    assert!(output.contains(expected), "no {expected:?} in:\n{output}");
}

fn write(stead: &Stead, text: &str) {
    let script =
        format!("cd /data; mkdir -p cache media/thumbs; echo {text} | tee row cache/a media/thumbs/a");
    in_pod(stead, "db-0", &script);
}

#[test]
#[ignore = "needs root"]
fn excluded_paths_are_listed_and_left_alone_unless_they_have_a_database() {
    let (offsite, mut stead) = (OffsiteStorage::new(), Stead::start("excluded-paths", &["busybox"]));
    stead.apply(&stateful_set("default", 1, "standard").to_string());
    write(&stead, "1");
    assert_fails(&stead, &format!("{ANNOTATE}=../x"), "give the path from the root of the volume");
    stead.run(&format!("{ANNOTATE}=/cache,media/thumbs"));
    assert_has(
        &stead.run(&offsite.backup_command("create", "--init")),
        "skipped: PVC default/data-db-0:/cache (",
    );
    assert_has(&stead.run("backup ls"), "default/data-db-0:/media/thumbs");
    assert_has(&stead.run("volume copies data-db-0"), "(without /cache, /media/thumbs)");
    assert_has(&stead.run("why sts/db"), "pvc/data-db-0: backups exclude /cache, /media/thumbs");
    let files = offsite.run_restic(&offsite.path("backups"), &["ls", "latest"]);
    assert!(
        files.contains("/data/media\n") && !files.contains("thumbs") && !files.contains("/data/cache"),
        "{files}"
    );
    let id = offsite.list(&stead)[0]["id"].as_str().expect("an ID").to_owned();

    // The backup's own record counts, and not the annotation.
    stead.run(&format!("{ANNOTATE}-"));
    write(&stead, "2");
    let output = stead.run(&format!("backup restore --only sts/db --yes {id}"));
    assert_has(&output, "left alone: /cache, /media/thumbs");
    assert_eq!(in_pod(&stead, "db-0", STATE), "1 2 2");
    write(&stead, "3");
    stead.run(&undo_command(&output));
    assert_eq!(in_pod(&stead, "db-0", STATE), "2 3 3");
    stead.run(&format!("restore pvc/data-db-0 --path / --from {id} --yes"));
    assert_eq!(in_pod(&stead, "db-0", STATE), "1 3 3");
    assert_fails(&stead, &format!("volume files data-db-0:/cache --from {id}"), "the backup excludes it");
    assert_has(&stead.run("restore db --to-namespace copy"), "new volume; excluded from the backup: /cache");
    assert_eq!(in_pod(&stead, "db-0 -n copy", STATE), "1");

    survives_a_kill_in_each_phase(&mut stead);
    database_is_backed_up_completely(&stead, &offsite);
}

fn survives_a_kill_in_each_phase(stead: &mut Stead) {
    write(stead, "4");
    let phases = ["Staging", "Replacing", "Starting", "Completed"];
    restore_with_kills(stead, &phases);
    assert_eq!(in_pod(stead, "db-0", STATE), "1 4 4");
}

fn database_is_backed_up_completely(stead: &Stead, offsite: &OffsiteStorage) {
    in_pod(stead, "db-0", "mkdir -p /data/pg/base; touch /data/pg/PG_VERSION /data/pg/base/1");
    stead.run(&format!("{ANNOTATE}=cache,pg/base"));
    assert!(!stead.run("backup create -n default").contains("skipped"));
    let files = offsite.run_restic(&offsite.path("backups"), &["ls", "latest"]);
    assert!(files.contains("/data/pg/base/1") && files.contains("/data/cache/a"), "{files}");
    let reason = "have all its files: /pg/base has files of the PostgreSQL database";
    for command in ["why sts/db", "why pvc/data-db-0", "status"] {
        until(command, || String::from_utf8_lossy(&stead.try_run(command).stdout).contains(reason));
    }
    offsite.check_with_restic(&offsite.path("backups"));
}
