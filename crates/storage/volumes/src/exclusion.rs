//! Leaves the excluded paths of a volume out of the listing that a backup stores.

use std::collections::HashMap;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use fs_tree::Listing;
use storage_plan::backup::exclusion::{Outcome, conflict};
use storage_plan::file_access::databases::FileType;

/// Removes all of the paths from a listing, and returns those that it did not have.
///
/// # Errors
///
/// Removes none, and returns the reason, if one has files of a database or involves a symbolic link.
pub fn exclude_paths(listing: &mut Listing, paths: &[String]) -> Outcome {
    if listing.dirs.is_empty() {
        return Err("it is a block volume".to_owned());
    }
    if let Some(reason) = paths.iter().find_map(|path| obstacle(listing, path)) {
        return Err(reason);
    }
    let absent = paths.iter().filter(|path| listing.find(path.as_ref()).is_none()).cloned().collect();
    paths.iter().for_each(|path| listing.remove(path.as_ref()));
    Ok(absent)
}

fn obstacle(listing: &Listing, excluded: &str) -> Option<String> {
    let path = Path::new(excluded);
    let is_link = |path: &&Path| listing.find(path).is_some_and(|entry| entry.file_type().is_symlink());
    if let Some(link) = path.ancestors().find(is_link) {
        return Some(format!("/{} is a symbolic link, so name the path to which it leads", link.display()));
    }
    let mut related = listing.dirs.iter().filter(|(dir, _)| path.starts_with(dir) || dir.starts_with(path));
    related.find_map(|(dir, entries)| {
        let types =
            entries.iter().map(|entry| (entry.name.as_bytes(), FileType::new(entry.file_type().is_dir())));
        conflict(excluded, dir.as_os_str().as_bytes(), &types.collect::<HashMap<_, _>>())
    })
}

#[cfg(test)]
mod tests {
    use std::fs;

    use fs_tree::Root;
    use storage_plan::backup::excluded_paths::parse;

    use super::*;

    /// Returns the outcome for a tree with these files and the link `link`, and the files that remain.
    fn check(files: &str, paths: &str) -> (Outcome, String) {
        let dir = tempfile::tempdir().unwrap();
        for file in files.split(' ').map(|file| dir.path().join(file)) {
            fs::create_dir_all(file.parent().unwrap()).and_then(|()| fs::write(file, "")).unwrap();
        }
        std::os::unix::fs::symlink("a", dir.path().join("link")).unwrap();
        let mut listing = Root::open(dir.path()).unwrap().scan(false).unwrap();
        let outcome = exclude_paths(&mut listing, &parse(paths).unwrap());
        let remaining = listing.files().map(|file| file.dir.join(file.entry.name).display().to_string());
        (outcome, Vec::from_iter(remaining).join(" "))
    }

    #[test]
    fn only_the_named_paths_are_left_out() {
        for (files, paths, remaining) in [
            ("a/b/c a/b2 a/d e", "a/b,e", "a/b2 a/d"),
            ("pg/PG_VERSION cache/a", "cache", "pg/PG_VERSION"),
            ("a.db a.db-wal cache/a", "cache", "a.db a.db-wal"),
            ("dump.rdb cache/a", "cache", "dump.rdb"),
        ] {
            assert_eq!(check(files, paths), (Ok(Vec::new()), remaining.to_owned()), "{paths} in {files}");
        }
        assert_eq!(check("a b", "a/x,b,data/b"), (Ok(parse("a/x,data/b").unwrap()), "a".to_owned()));
    }

    #[test]
    fn nothing_is_left_out_if_a_path_has_files_of_a_database_or_involves_a_link() {
        for (files, path, reason) in [
            ("pg/PG_VERSION pg/pg_wal/1", "pg/pg_wal", "the PostgreSQL database \"/pg\""),
            ("pg/PG_VERSION", "pg/not/yet", "PostgreSQL"),
            ("x/y/pg/PG_VERSION", "x", "PostgreSQL"),
            ("x/a.db x/a.db-wal", "x/a.db-wal", "the SQLite database \"/x/a.db\""),
            ("a.db a.db-wal", "a.db", "SQLite"),
            ("x/y/a.db x/y/a.db-journal", "x", "SQLite"),
            ("dump.rdb appendonlydir/1", "appendonlydir", "Redis"),
            ("wal/1 wal/archive_status/1", "wal", "logs or tables of a PostgreSQL"),
            ("space/PG_17_202406281/5/1", "space/PG_17_202406281/5", "logs or tables of a PostgreSQL"),
            ("logs/binlog.index", "logs", "MySQL"),
            ("a/b", "link", "/link is a symbolic link"),
            ("a/b", "link/b", "/link is a symbolic link"),
        ] {
            let files = format!("{files} cache/a");
            let (outcome, remaining) = check(&files, &format!("cache,{path}"));
            assert!(
                outcome.as_ref().is_err_and(|found| found.contains(reason)),
                "{path} in {files}: {outcome:?}"
            );
            assert_eq!(remaining, check(&files, "").1);
        }
    }
}
