//! Restores that leave paths alone, by a patch, an exchange or a copy.

use storage_plan::backup::excluded_paths::parse;

use super::backups::Backup;
use super::*;
use crate::ReplaceRequest;

const PATHS: &str = "cache,media/thumbs,new/dir/cache,app.db,absent";
const KEPT: &str = "mkdir -p cache/deep media/thumbs new/dir/cache; chown 7 new cache/deep; chmod 751 new/dir
    echo a > cache/deep/a; ln cache/deep/a cache/b; ln -s /etc cache/link; mkfifo cache/fifo
    echo shared > a-first; ln a-first cache/shared; echo b > cache/first; ln cache/first z-link
    echo t | tee media/thumbs/t app.db app.db-wal";

#[derive(Clone, Copy, Debug, PartialEq)]
enum Way {
    Patch,
    Exchange,
    External,
}

fn run(disk: &Disk, way: Way, paths: &str, step: ReplaceStep) -> Result<(), VolumeError> {
    let staged = VolumeSpec { name: STAGED.into(), ..disk.spec.clone() };
    let kept_paths = parse(paths).unwrap();
    let request = ReplaceRequest { volume: "live".into(), staged, step, is_disposable: false, kept_paths };
    let external = (way == Way::External).then(|| disk.data());
    disk.volumes.replace(&request, external.as_deref(), &NoWriters)
}

fn commit(disk: &Disk, way: Way, paths: &str, operation: &str) {
    run(disk, way, paths, ReplaceStep::CheckKeptPaths).unwrap();
    for _ in 0..2 {
        run(disk, way, paths, ReplaceStep::Commit { operation: operation.into(), keep_empty: true }).unwrap();
    }
}

fn undo(disk: &Disk, way: Way, paths: &str) {
    disk.step(STAGED, ReplaceStep::StageTrashed).unwrap();
    commit(disk, way, paths, "undo");
}

/// Stages the state after the script `saved`, while the volume has that after `later` too.
fn stage(way: Way, kind: Kind, saved: &str, later: &str) -> Disk {
    let disk = with_table("ext4", kind);
    shell(&disk.data(), saved);
    if way == Way::Patch {
        let backup = Backup::take(&disk);
        shell(&disk.data(), later);
        disk.snapshot("later", &|_| ()).unwrap();
        backup.stage(&disk, STAGED).unwrap().unwrap();
        assert!(is_packed(&disk.volumes.dir.join(STAGED)));
    } else {
        let staged =
            disk.volumes.provision(&VolumeSpec { name: STAGED.into(), ..disk.spec.clone() }).unwrap();
        shell(&disk.data(), &format!("cp -a . {}; {later}", staged.display()));
    }
    disk
}

fn each_way(test: impl Fn(Way, Kind)) {
    for kind in &KINDS[..2] {
        [Way::Patch, Way::Exchange].into_iter().for_each(|way| test(way, *kind));
    }
    test(Way::External, DIRECTORY);
}

/// Returns the metadata and the content of paths in the volume.
fn describe(disk: &Disk, paths: &str) -> String {
    let script = format!("find {paths} -printf '%p %M %U %T@ %l\\n' -type f -exec md5sum {{}} ';' | sort");
    let output =
        std::process::Command::new("sh").args(["-c", &script]).current_dir(disk.data()).output().unwrap();
    assert!(output.stderr.is_empty(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
#[ignore = "needs root"]
fn restore_and_its_undo_leave_the_kept_paths_alone() {
    each_way(|way, kind| {
        let disk = stage(
            way,
            kind,
            "mkdir media; echo old | tee row media/photo",
            &format!("{KEPT}; echo new > row"),
        );
        let kept = || describe(&disk, "cache media/thumbs new app.db*");
        let before = kept();
        commit(&disk, way, PATHS, "restore");
        assert_eq!(kept(), before, "{way:?} {kind:?}");
        shell(
            &disk.data(),
            "grep old row; test -e media/photo -a ! -e a-first -a ! -e z-link -a cache/b -ef cache/deep/a",
        );
        shell(&disk.data(), "rm cache/first app.db-wal; echo later | tee cache/later app.db");
        let before = kept();
        undo(&disk, way, PATHS);
        assert_eq!(kept(), before, "{way:?} {kind:?}");
        shell(&disk.data(), "grep new row; grep shared a-first; grep b z-link");
    });
}

#[test]
#[ignore = "needs root"]
fn path_that_has_become_a_part_of_a_database_follows_that() {
    each_way(|way, kind| {
        let later = "mkdir pg/base; echo 1 | tee pg/PG_VERSION pg/base/1 a.db-wal";
        let disk = stage(way, kind, "mkdir pg; echo 0 > a.db", later);
        let paths = "pg/base,a.db-wal";
        let before = describe(&disk, "pg a.db*");
        commit(&disk, way, paths, "restore");
        shell(&disk.data(), "test ! -e pg/base -a ! -e a.db-wal; mkdir pg/base; echo 2 > pg/base/2");
        undo(&disk, way, paths);
        assert_eq!(describe(&disk, "pg a.db*"), before, "{way:?} {kind:?}");
    });
}

#[test]
#[ignore = "needs root"]
fn links_above_a_kept_path_are_not_followed() {
    each_way(|way, kind| {
        let saved = "mkdir real; ln -s real staged-link";
        let later = "rm staged-link; mkdir -p staged-link/cache real/cache; ln -s real live-link";
        let disk = stage(way, kind, saved, later);
        commit(&disk, way, "staged-link/cache,live-link/cache", "restore");
        shell(&disk.data(), "test -L staged-link -a ! -e real/cache -a ! -e live-link");
    });
}

#[test]
#[ignore = "needs root"]
fn commit_completes_the_kept_paths_of_an_interrupted_one() {
    let disk = stage(Way::Exchange, DIRECTORY, "mkdir media", KEPT);
    let before = describe(&disk, "cache media/thumbs new");
    shell(&disk.volumes.path(STAGED).unwrap(), "mkdir -m 700 new cache cache/deep; touch cache/deep/a");
    commit(&disk, Way::Exchange, PATHS, "restore");
    assert_eq!(describe(&disk, "cache media/thumbs new"), before);

    // A kill during a patch leaves the merged map, and the files of the volume in another place.
    let mut disk = stage(Way::Patch, DIRECTORY, "mkdir media; echo old > row", &format!("{KEPT}; rm row"));
    let before = describe(&disk, "cache media/thumbs new");
    assert!(disk.volumes.unpack_or_patch("live", STAGED, &parse(PATHS).unwrap()).unwrap().is_some());
    disk.reboot();
    commit(&disk, Way::Patch, PATHS, "restore");
    assert_eq!(describe(&disk, "cache media/thumbs new"), before);
    shell(&disk.data(), "grep old row");
}

#[test]
#[ignore = "needs root"]
fn kept_paths_that_do_not_fit_are_refused_before_the_commit() {
    let disk = stage(Way::Exchange, KINDS[1], "true", "mkdir cache; mv table cache");
    let error = run(&disk, Way::Exchange, "cache", ReplaceStep::CheckKeptPaths).unwrap_err();
    assert!(matches!(error, VolumeError::KeptPathsDoNotFit { .. }), "{error}");
}

#[test]
#[ignore = "needs root"]
fn lost_volume_is_restored_without_the_paths() {
    let disk = stage(Way::Exchange, DIRECTORY, "echo old > row", "mkdir cache");
    fs::remove_dir_all(disk.volumes.dir.join("live")).unwrap();
    commit(&disk, Way::Exchange, "cache", "restore");
    shell(&disk.data(), "grep old row; test ! -e cache");
}
