//! Excerpts of backups, complete prunes, and the sizes of copied backups.

use super::*;
use crate::format::snapshot::Snapshot;

const CONTINUE: Observer<'static> = &|_, _| ControlFlow::Continue(());

fn excerpt(repository: &Repository, letter: char) -> Result<Backup, Error> {
    let original = repository.list()?.into_iter().find(|backup| backup.description == "ab").unwrap();
    let paths = vec![format!("/dir/{letter}").into()];
    let excerpt = Excerpt { paths, description: letter.to_string(), reads_data: true, ..Excerpt::default() };
    repository.store_excerpt(&original, excerpt, CONTINUE)
}

#[test]
#[ignore = "needs restic"]
fn excerpt_follows_its_original_and_outlasts_it() {
    let (files, repository) = history();
    let stored = excerpt(&repository, 'b').unwrap();
    assert_eq!((stored.size, stored.started_at), (4096, repository.list().unwrap()[0].started_at));
    assert_eq!(read_all(&repository), "ab b cd ef acg aeh");
    let others =
        |all: Vec<Backup>| Ok::<_, Error>(all.into_iter().filter(|one| one.id != stored.id).collect());
    repository.prune_completely(others, CONTINUE).unwrap();
    assert_eq!((&*read_all(&repository), copies(&repository, 'a').len()), ("b", 0));
    check_with_restic(&files);
}

#[test]
fn excerpt_is_stored_only_if_its_own_data_is_intact() {
    let (_files, repository) = history();
    flip_bit(&repository, copies(&repository, 'b')[0]);
    assert!(matches!(excerpt(&repository, 'b'), Err(Error::Damaged { .. })));
    assert_eq!(repository.list().unwrap().len(), 5);
    excerpt(&repository, 'a').unwrap();
}

#[test]
fn only_a_complete_prune_removes_a_little_unused_data() {
    let (_files, repository) = history();
    let many = String::from_iter(('A'..='Z').chain('0'..='9'));
    store(&repository, &format!("{many}z"));
    store(&repository, &many);
    keep_last(&repository, 1).unwrap();
    assert_eq!(copies(&repository, 'z').len(), 1);
    repository.prune_completely(|_| Ok::<_, Error>(Vec::new()), CONTINUE).unwrap();
    assert_eq!((copies(&repository, 'z').len(), read_all(&repository)), (0, many));
}

#[test]
fn backup_without_a_summary_is_measured() {
    let (_files, repository) = history();
    let before = Vec::from_iter(repository.list().unwrap().iter().map(|backup| backup.size));
    for (id, snapshot) in repository.snapshots().unwrap() {
        repository.files.write(Kind::Snapshot, &Snapshot { summary: None, ..snapshot }).unwrap();
        repository.files.storage.remove(Kind::Snapshot, &id).unwrap();
    }
    let mut backups = repository.list().unwrap();
    assert!(backups.iter().all(|backup| backup.size == 0));
    repository.measure(&mut backups).unwrap();
    assert_eq!(Vec::from_iter(backups.iter().map(|backup| backup.size)), before);
}
