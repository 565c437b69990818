//! Advice about backups.

use explain::Remedy;

use super::case::Case;

pub(super) fn unmounted_repository(case: &Case<'_>) {
    let dir = tempfile::tempdir().expect("a directory");
    let (disk, unmounted) = (dir.path().join("my disk"), dir.path().join("unmounted"));
    let create = format!("-n {} backup create '{}'", case.namespace, disk.display());
    case.stead.run(&format!("{create} --init"));
    std::fs::rename(&disk, &unmounted).expect("renamed");
    case.stead.expect_failure(&create);
    assert!(!disk.exists(), "a repository is initialized only once");
    let failed = case.field("backups", r#".items[?(@.status.phase=="Failed")].metadata.name"#);
    let failed = format!("backup/{failed}");
    case.wait_for_explanation(&failed, "mount its disk");
    std::fs::rename(&unmounted, &disk).expect("renamed");
    case.paste(&failed, Remedy::CreateBackup);
    case.wait_for_explanation(&failed, "a later backup has finished");
}
