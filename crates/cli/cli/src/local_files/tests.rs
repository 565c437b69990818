use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, symlink};
use std::os::unix::net::UnixListener;
use std::path::Path;

use super::*;

fn attributes(mode: u32) -> Attributes {
    Attributes { mode, uid: 1234, gid: 5678, modified: (1_000_000_000, 5) }
}

fn write(extractor: &mut Extractor, path: impl AsRef<Path>, mode: u32) -> io::Result<()> {
    let mut file = extractor.file(path.as_ref(), Some(attributes(mode)))?;
    file.content.write_all(b"new")?;
    extractor.commit(file)
}

fn names(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).unwrap();
    let mut names = Vec::from_iter(entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()));
    names.sort();
    names
}

#[test]
fn a_final_dot_names_the_contents() {
    for source in ["dir/.", "dir/./", ".", "./", "..", "dir/..", "/", ""] {
        assert!(names_contents(source), "{source}");
    }
    for source in ["dir", "dir/", "./dir", "dir.", "dir/.hidden"] {
        assert!(!names_contents(source), "{source}");
    }
}

#[test]
fn attributes_and_links_are_kept_without_setuid() {
    let dir = tempfile::tempdir().unwrap();
    let to = dir.path().join("to");
    let mut extractor = Extractor::new(&to).unwrap();
    extractor.directory(Path::new(""), Some(attributes(0o2750))).unwrap();
    write(&mut extractor, "tool", 0o6755).unwrap();
    extractor.hard_link(Path::new("same"), Path::new("tool")).unwrap();
    extractor.hard_link(Path::new("same"), Path::new("tool")).unwrap();
    extractor.symlink(Path::new("link"), attributes(0o777), Path::new("/nowhere")).unwrap();
    let foreign_owners = extractor.finish().unwrap();

    assert_eq!(names(&to), ["link", "same", "tool"]);
    let stat = |name: &str| fs::symlink_metadata(to.join(name)).unwrap();
    assert_eq!([stat("").mode() & 0o7777, stat("tool").mode() & 0o7777], [0o2750, 0o755]);
    for name in ["", "tool", "link"] {
        assert_eq!((stat(name).mtime(), stat(name).mtime_nsec()), (1_000_000_000, 5), "{name}");
        assert_eq!((stat(name).uid(), stat(name).gid()) == (1234, 5678), foreign_owners == 0, "{name}");
    }
    assert_eq!(stat("same").ino(), stat("tool").ino());
    assert_eq!(fs::read_link(to.join("link")).unwrap(), Path::new("/nowhere"));
}

#[test]
fn nothing_is_written_outside_the_destination_or_through_a_link() {
    let dir = tempfile::tempdir().unwrap();
    let to = dir.path().join("to");
    let outside = dir.path().join("outside");
    let secret = outside.join("secret");
    fs::create_dir(&to).unwrap();
    fs::create_dir(&outside).unwrap();
    fs::write(&secret, "old").unwrap();
    symlink(&outside, to.join("existing")).unwrap();
    symlink(&secret, to.join("soft")).unwrap();
    fs::hard_link(&secret, to.join("hard")).unwrap();
    let mode = fs::metadata(&outside).unwrap().mode();

    let mut extractor = Extractor::new(&to).unwrap();
    extractor.symlink(Path::new("planted"), attributes(0o777), &outside).unwrap();
    for path in ["../outside/secret", secret.to_str().unwrap(), "existing/secret", "planted/secret"] {
        assert!(write(&mut extractor, path, 0o644).is_err(), "{path}");
        assert!(extractor.hard_link(Path::new("stolen"), Path::new(path)).is_err(), "{path}");
    }
    assert!(extractor.directory(Path::new("planted"), Some(attributes(0o777))).is_err());
    write(&mut extractor, "soft", 0o644).unwrap();
    write(&mut extractor, "hard", 0o644).unwrap();
    // Another process swaps a directory before it gets its attributes.
    extractor.directory(Path::new("swapped"), Some(attributes(0o777))).unwrap();
    fs::remove_dir(to.join("swapped")).unwrap();
    symlink(&outside, to.join("swapped")).unwrap();
    assert!(extractor.finish().is_err());

    // The destination itself may be the link.
    let mut extractor = Extractor::new(&dir.path().join("new")).unwrap();
    extractor.symlink(Path::new(""), attributes(0o777), &outside).unwrap();
    assert!(write(&mut extractor, "secret", 0o644).is_err());
    assert!(write(&mut Extractor::new(&dir.path().join("new")).unwrap(), "secret", 0o644).is_err());

    assert_eq!(names(&outside), ["secret"]);
    assert_eq!(fs::read_to_string(&secret).unwrap(), "old");
    assert_eq!(fs::metadata(&outside).unwrap().mode(), mode);
}

#[test]
fn a_failure_leaves_the_former_entry() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("file"), "old").unwrap();
    fs::create_dir(dir.path().join("directory")).unwrap();
    let _socket = UnixListener::bind(dir.path().join("socket")).unwrap();
    let mut extractor = Extractor::new(dir.path()).unwrap();
    let mut interrupted = extractor.file(Path::new("file"), None).unwrap();
    interrupted.content.write_all(b"new").unwrap();
    drop(interrupted);
    assert!(extractor.directory(Path::new("file"), None).is_err());
    for path in ["directory", "socket", ""] {
        assert!(write(&mut extractor, path, 0o644).is_err(), "{path}");
    }
    assert_eq!(names(dir.path()), ["directory", "file", "socket"]);
    assert_eq!(fs::read_to_string(dir.path().join("file")).unwrap(), "old");
}
