//! Tests for synchronizing directory trees.

use std::fs::{self, File};
use std::io::{self, Seek, SeekFrom, Write};
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};

use fs_tree::entry::{Entry, EntryKind, Meta};
use tempfile::TempDir;

use super::wire::{DATA, END, ERROR, FrameDecoder};
use super::{Outcome, execute_job};

const MEGABYTE: usize = 1 << 20;

/// A source and a destination directory.
struct DirPair {
    _dir: TempDir,
    from: PathBuf,
    to: PathBuf,
}

impl DirPair {
    fn new() -> Self {
        let dir = tempfile::tempdir().expect("a folder");
        let from = dir.path().join("from");
        let to = dir.path().join("to");
        fs::create_dir(&from).expect("a folder");
        fs::create_dir(&to).expect("a folder");
        Self { _dir: dir, from, to }
    }

    /// Runs a copy and returns the number of bytes transferred and the outcome.
    fn copy(&self) -> (usize, Outcome) {
        let (index, _) = run_job("index", &self.to, &[]).expect("an index");
        let (changes, _) = run_job("diff", &self.from, &index).expect("changes");
        let (_, outcome) = run_job("apply", &self.to, &changes).expect("applied");
        (changes.len(), outcome)
    }

    fn write(&self, name: &str, data: &[u8]) {
        fs::write(self.from.join(name), data).expect("a file");
    }
}

/// Runs a job and returns its data and outcome, or its error.
fn run_job(job: &str, root: &Path, input: &[u8]) -> Result<(Vec<u8>, Outcome), String> {
    let mut output = Vec::new();
    let mut data = Vec::new();
    let mut end = Err("no end".to_owned());
    execute_job(job, root, input, &mut output).expect("a live reader");
    // Feed the output in chunks, as a network would.
    let mut frames = FrameDecoder::default();
    for chunk in output.chunks(1000) {
        let read = frames.feed(chunk, |kind, contents| {
            match kind {
                DATA => data.extend_from_slice(contents),
                END => end = Ok(Outcome::from_bytes(contents)),
                ERROR => end = Err(String::from_utf8_lossy(contents).into_owned()),
                _ => {}
            }
            Ok::<(), io::Error>(())
        });
        read.expect("frames");
    }
    end.map(|outcome| (data, outcome))
}

/// Returns deterministic pseudo-random bytes, with no pattern that a checksum could miss.
fn random_bytes(length: usize, seed: u64) -> Vec<u8> {
    let mut state = seed | 1;
    let mut bytes = vec![0; length.next_multiple_of(8)];
    for word in bytes.as_chunks_mut().0 {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        *word = (state ^ state >> 32).to_le_bytes();
    }
    bytes.truncate(length);
    bytes
}

#[test]
fn only_changed_blocks_are_sent() {
    let pair = DirPair::new();
    pair.write("table", &random_bytes(32 * MEGABYTE, 3));
    let (first, _) = pair.copy();
    assert!(first > 32 * MEGABYTE);
    let mut table = File::options().write(true).open(pair.from.join("table")).expect("a file");
    for page in [0, 17, 4095] {
        table.seek(SeekFrom::Start(page * 8192)).expect("a place");
        table.write_all(b"changed").expect("written");
    }
    let (bytes, outcome) = pair.copy();
    assert!(outcome.metadata_matches);
    assert!(bytes < MEGABYTE / 4, "{bytes} bytes for three pages");
    assert_eq!(fs::read(pair.from.join("table")).ok(), fs::read(pair.to.join("table")).ok());
    let (bytes, outcome) = pair.copy();
    assert!(outcome.written == 0 && bytes < 1000, "nothing is left to do: {bytes} bytes");
}

#[test]
fn existing_destination_entries_are_replaced() {
    let pair = DirPair::new();
    let from = &pair.from;
    let to = &pair.to;
    pair.write("a", b"one");
    pair.write("b", b"two");
    fs::create_dir(from.join("c")).expect("a folder");
    pair.write("c/x", &random_bytes(300_000, 4));
    // The destination has an unwanted hard link, entries of the wrong type, and extra entries.
    fs::write(to.join("a"), b"old").expect("a file");
    fs::hard_link(to.join("a"), to.join("b")).expect("a link");
    fs::write(to.join("c"), b"file").expect("a file");
    fs::create_dir_all(to.join("gone/deep")).expect("folders");
    fs::write(to.join("gone/deep/x"), b"x").expect("a file");
    fs::create_dir(to.join("lost+found")).expect("a folder");
    let (_, outcome) = pair.copy();
    assert!(outcome.metadata_matches);
    assert_eq!(fs::read(to.join("a")).expect("a file"), b"one");
    assert_eq!(fs::read(to.join("b")).expect("a file"), b"two");
    assert_eq!(fs::read(to.join("c/x")).expect("a file"), random_bytes(300_000, 4));
    assert!(!to.join("gone").exists() && to.join("lost+found").exists());

    // Shrink one file, grow another, and replace a third with a symlink.
    pair.write("c/x", &random_bytes(100_000, 4));
    pair.write("a", &random_bytes(70_000, 5));
    fs::remove_file(from.join("b")).expect("removed");
    symlink("a", from.join("b")).expect("a link");
    assert!(pair.copy().1.metadata_matches);
    assert_eq!(fs::read(to.join("c/x")).expect("a file"), random_bytes(100_000, 4));
    assert_eq!(fs::read(to.join("b")).expect("a file"), random_bytes(70_000, 5));
}

/// Copies between random trees, each time after an attempt that is cut off at a random offset.
#[test]
fn random_trees_converge_after_interrupted_copy() {
    let mut random = random_bytes(100_000, 6).into_iter();
    let mut next = move |below: u8| random.next().expect("enough chance") % below;
    for round in 0..40u64 {
        let pair = DirPair::new();
        for root in [&pair.from, &pair.to] {
            for _ in 0..next(12) {
                let dir = root.join(["", "p", "p/q", "r"][next(4) as usize]);
                let name = dir.join(["a", "b", "p", "r"][next(4) as usize]);
                if fs::create_dir_all(&dir).is_err() {
                    continue;
                }
                // Ignore conflicts, such as a file with the same name as a directory.
                let length = usize::from(next(200)) * 1000;
                let _ = match next(4) {
                    0 => symlink("a", &name),
                    1 => fs::hard_link(root.join("a"), &name),
                    _ => fs::write(&name, random_bytes(length, round % 3)),
                };
            }
        }
        let (index, _) = run_job("index", &pair.to, &[]).expect("an index");
        let (changes, _) = run_job("diff", &pair.from, &index).expect("changes");
        let cut = changes.len() * usize::from(next(100)) / 100;
        let broken = run_job("apply", &pair.to, &changes[..cut]);
        assert!(broken.is_err(), "round {round}: a stream without its end is an error");
        assert!(pair.copy().1.metadata_matches, "round {round}");
        assert_eq!(pair.copy().1, Outcome { written: 0, metadata_matches: true }, "round {round}");
    }
}

#[test]
fn path_traversal_is_rejected() {
    let pair = DirPair::new();
    pair.write("aaaa", b"text");
    let (index, _) = run_job("index", &pair.to, &[]).expect("an index");
    let (mut changes, _) = run_job("diff", &pair.from, &index).expect("changes");
    while let Some(position) = changes.windows(4).position(|part| part == b"aaaa") {
        changes[position..position + 4].copy_from_slice(b"../x");
    }
    let error = run_job("apply", &pair.to, &changes).expect_err("a path out of the folder");
    assert!(error.contains("a path leads out of the volume"), "{error}");
    assert!(!pair.to.join("../x").exists());
}

#[test]
fn symlinks_do_not_lead_out_of_the_tree() {
    for case in 0..4 {
        let pair = DirPair::new();
        pair.write("secret", b"text");
        let owner = fs::metadata(&pair.to).expect("a folder");
        let meta = Meta { mode: 0o700, user: owner.uid(), group: owner.gid(), ..Meta::default() };
        let outside = EntryKind::Symlink(pair.from.as_os_str().as_encoded_bytes().to_vec());
        let mut entries = vec![("", EntryKind::Directory(Vec::new())), ("link", outside.clone())];
        entries.extend(match case {
            0 => vec![("link/secret", EntryKind::File(0))],
            1 => vec![("link/secret", EntryKind::Directory(Vec::new()))],
            2 => vec![("stolen", EntryKind::HardLink(b"link/secret".to_vec()))],
            _ => vec![("", outside), ("secret", EntryKind::File(0))],
        });
        let mut changes = Vec::new();
        for (path, kind) in entries {
            changes.push(1);
            let entry = Entry { path: path.into(), meta: meta.clone(), kind };
            super::entry::encode(&entry, &mut changes).expect("encoded");
            if entry.kind == EntryKind::File(0) {
                changes.extend([0, 0]);
            }
        }
        changes.extend([0; 17]);
        let result = run_job("apply", &pair.to, &changes);
        let secret = fs::metadata(pair.from.join("secret")).expect("a file");
        assert_eq!((secret.len(), secret.nlink()), (4, 1), "case {case}");
        let error = result.expect_err("a path out of the folder");
        assert!(error.contains("a path leads out of the volume"), "case {case}: {error}");
    }
}

#[test]
fn copiers_check_connectivity() {
    let (port_sender, port) = std::sync::mpsc::channel();
    let listener = std::thread::spawn(move || {
        let mut output = ListenerOutput { frames: FrameDecoder::default(), port_sender, end: 0 };
        execute_job("listen", Path::new("-"), io::empty(), &mut output).expect("a live reader");
        output.end
    });
    let address = format!("127.0.0.1:{}", port.recv().expect("a port"));
    run_job("meet", Path::new(&address), &[]).expect("it answers");
    assert_eq!(listener.join().expect("it ends"), END);
    assert!(run_job("reach", Path::new(&address), &[]).is_err(), "nobody listens any more");
}

/// Forwards the port that a listener reports, and records the kind of its last frame.
struct ListenerOutput {
    frames: FrameDecoder,
    port_sender: std::sync::mpsc::Sender<u16>,
    end: u8,
}

impl Write for ListenerOutput {
    fn write(&mut self, chunk: &[u8]) -> io::Result<usize> {
        let port_sender = &self.port_sender;
        let end = &mut self.end;
        self.frames.feed(chunk, |kind, contents| {
            match kind {
                DATA => {
                    port_sender.send(u16::from_be_bytes([contents[0], contents[1]])).expect("a live waiter");
                }
                other => *end = other,
            }
            Ok::<(), io::Error>(())
        })?;
        Ok(chunk.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
