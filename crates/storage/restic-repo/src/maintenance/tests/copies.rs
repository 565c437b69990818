//! Copies between two repositories.

use super::*;

/// An empty repository with another key than that of [`HISTORY`].
static EMPTY: LazyLock<Files> = LazyLock::new(|| {
    let files = Files::default();
    Repository::create(&location(&files, |_, _| Ok(())), "secret").unwrap();
    files
});

fn empty() -> (Files, Repository) {
    let files = Arc::new(Mutex::new(EMPTY.lock().unwrap().clone()));
    let repository = Repository::open(&location(&files, |_, _| Ok(())), "secret").unwrap();
    (files, repository)
}

fn copy(source: &Repository, destination: &Repository) -> Result<Copied, Error> {
    source.copy_to(destination, |_| true, &|_, _| ControlFlow::Continue(()))
}

fn ids(repository: &Repository) -> Vec<String> {
    repository.list().unwrap().into_iter().map(|backup| backup.id).collect()
}

#[test]
#[ignore = "needs restic"]
fn copies_keep_their_ids_and_can_be_pruned() {
    let ((_, source), (files, destination)) = (history(), empty());
    assert_eq!(copy(&source, &destination).unwrap().backups.len(), 5);
    let original = ids(&source);
    assert_eq!(ids(&destination), original);
    assert_eq!(destination.find(Some(&original[1])).unwrap().description, "cd");
    check_with_restic(&files);
    let again = copy(&source, &destination).unwrap();
    assert_eq!((again.backups.len(), again.bytes), (0, 0));

    assert_eq!(keep_last(&destination, 2).unwrap().removed, original[..3]);
    assert_eq!((&*read_all(&destination), stored_files(&destination)), ("acg aeh", 5));
    check_with_restic(&files);
    let (_, third) = empty();
    copy(&destination, &third).unwrap();
    assert_eq!(ids(&third), original[3..]);
}

#[test]
fn copy_killed_at_any_write_leaves_only_intact_backups_and_resumes() {
    for limit in 0.. {
        let ((_, source), (files, destination)) = (history(), empty());
        let writes = AtomicUsize::new(0);
        let killed = location(&files, move |access, kind| {
            if access == Access::Write && kind != Kind::Lock && writes.fetch_add(1, Ordering::SeqCst) >= limit
            {
                return Err(object_store::Error::Generic { store: "memory", source: "killed".into() });
            }
            Ok(())
        });
        let outcome = copy(&source, &Repository::open(&killed, "secret").unwrap());
        let stored = read_all(&destination);
        assert!(stored.is_empty() || stored.ends_with("aeh"), "the newest comes first: {stored}");
        copy(&source, &destination).unwrap();
        assert_eq!(
            (&*read_all(&destination), stored_files(&destination)),
            ("ab cd ef acg aeh", 8),
            "{limit}"
        );
        if outcome.is_ok() {
            assert!(limit > 8, "{limit}");
            break;
        }
    }
}

#[test]
fn damage_in_the_source_holds_back_only_its_backups_until_it_is_healed() {
    let ((_, source), (_, destination)) = (history(), empty());
    let original = ids(&source);
    flip_bit(&source, copies(&source, 'e')[0]);
    assert_eq!(copy(&source, &destination).unwrap().damaged, [&*original[4], &*original[2]]);
    assert_eq!(read_all(&destination), "ab cd acg");
    store(&source, "e");
    assert_eq!(copy(&source, &destination).unwrap().damaged, [""; 0]);
    assert_eq!(read_all(&destination), "ab cd ef acg aeh e");
}

#[test]
fn damage_in_a_copy_is_reported_by_its_id_and_healed_by_the_next_copy() {
    let ((_, source), (_, destination)) = (history(), empty());
    copy(&source, &destination).unwrap();
    let original = ids(&source);
    flip_bit(&destination, copies(&destination, 'g')[0]);
    assert_eq!(verify(&destination).damaged_backups, [&*original[3]]);
    assert_eq!(keep_last(&destination, 2).unwrap().damaged_backups, [&*original[3]]);
    copy(&source, &destination).unwrap();
    assert_eq!(verify(&destination).damaged_backups, [""; 0]);
    assert_eq!(read_all(&destination), "ab cd ef acg aeh");
}

#[test]
fn copy_of_the_files_is_another_repository() {
    let ((files, repository), (_, cloned)) = (history(), history());
    let alias = Repository::open(&location(&files, |_, _| Ok(())), "secret").unwrap();
    assert!(repository.is_same_as(&alias).unwrap());
    assert!(!repository.is_same_as(&cloned).unwrap());
}
