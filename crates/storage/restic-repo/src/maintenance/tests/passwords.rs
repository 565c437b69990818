//! Changes of password.

use super::*;
use crate::RemainingKeys;

fn opens(files: &Files, password: &str) -> bool {
    Repository::open(&location(files, |_, _| Ok(())), password).is_ok()
}

#[test]
fn former_password_is_removed_only_beside_a_working_one() {
    let (files, repository) = history();
    let former = ["secret".to_owned()];
    assert!(matches!(repository.remove_passwords(&former, "new"), Err(Error::Password { .. })));
    repository.remove_passwords(&former, "secret\n").unwrap();
    repository.add_password("secret", " ").unwrap_err();
    for _ in 0..2 {
        repository.add_password("secret", "new\n").unwrap();
    }
    assert_eq!(repository.files.storage.list(Kind::Key).unwrap().len(), 2);
    assert_eq!(repository.remove_passwords(&[], "new").unwrap().unknown, 1);

    let append_only = location(&files, |access, _| match access {
        Access::Remove => Err(crate::fault::Fault::Denied("retained".to_owned()).into()),
        _ => Ok(()),
    });
    let refused = Repository::open(&append_only, "new").unwrap().remove_passwords(&former, "new").unwrap();
    assert!(refused.protected.len() == 1 && opens(&files, "secret"), "{refused:?}");

    assert_eq!(repository.remove_passwords(&former, "new").unwrap(), RemainingKeys::default());
    assert!(!opens(&files, "secret"));
    let reopened = Repository::open(&location(&files, |_, _| Ok(())), "new").unwrap();
    assert_eq!(read_all(&reopened), "ab cd ef acg aeh");
}

#[test]
fn key_file_that_the_storage_loses_is_an_error() {
    let (files, _) = history();
    let (shared, before) = (Arc::clone(&files), files.lock().unwrap().clone());
    let forgetful = location(&files, move |_, _| {
        shared.lock().unwrap().clone_from(&before);
        Ok(())
    });
    let error = Repository::open(&forgetful, "secret").unwrap().add_password("secret", "new").unwrap_err();
    assert!(error.to_string().contains("does not return the new key file"), "{error}");
}
