//! Writes a container's output in CRI's log format: `<RFC3339Nano> <stream> <F|P> <text>`.
//!
//! Source: kubernetes design proposal `kubelet-cri-logging.md`; containerd `internal/cri/io/logger.go`.
//!
//! A full file is rotated to `<file>.1`, that one to `<file>.2`, and so on. At most [`MAX_FILES`] files are kept per
//! container.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use jiff::Timestamp;

/// The maximum text length of a log line. Longer lines are split, and all parts but the last are tagged `P`.
const LINE_LIMIT: usize = 16 << 10;

/// The maximum file size in bytes: the kubelet's default for `containerLogMaxSize`.
const SIZE_LIMIT: u64 = 10 << 20;

/// The maximum number of files: the kubelet's default for `containerLogMaxFiles`.
const MAX_FILES: u32 = 5;

/// The pipe read buffer size, in bytes.
const READ_SIZE: usize = 64 << 10;

/// The most that an exited container can leave in a pipe (`fs.pipe-max-size`). Draining stops there, because another
/// process may keep writing.
const MAX_DRAIN_BYTES: usize = 1 << 20;

/// The log writer of one container.
pub(super) struct Log {
    path: PathBuf,
    file: File,
    /// Bytes in the file.
    size: u64,
    size_limit: u64,
    streams: Vec<Stream>,
}

struct Stream {
    fd: OwnedFd,
    name: &'static str,
    line: Vec<u8>,
}

impl Log {
    /// Opens the file at `path` for appending, creating it if needed.
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let file = open(path)?;
        let size = file.metadata()?.len();
        Ok(Self { path: path.to_owned(), file, size, size_limit: SIZE_LIMIT, streams: Vec::new() })
    }

    /// Adds the non-blocking `fd` as the stream `name`.
    pub(super) fn add(&mut self, name: &'static str, fd: OwnedFd) {
        self.streams.push(Stream { fd, name, line: Vec::new() });
    }

    /// Returns the descriptors to poll, with their stream names.
    pub(super) fn fds(&self) -> impl Iterator<Item = (&'static str, BorrowedFd<'_>)> {
        self.streams.iter().map(|s| (s.name, s.fd.as_fd()))
    }

    /// Logs the available output and passes it to `tee`. With `is_final`, used after the container exits, drains and
    /// closes all streams and flushes partial lines.
    pub(super) fn read(&mut self, is_final: bool, tee: &mut dyn FnMut(&'static str, &[u8])) {
        let mut buffer = vec![0; READ_SIZE];
        let mut out = Vec::new();
        self.streams.retain_mut(|stream| {
            let mut budget = MAX_DRAIN_BYTES;
            loop {
                match rustix::io::read(&stream.fd, &mut buffer) {
                    Ok(0) => break,
                    Ok(n) => {
                        tee(stream.name, &buffer[..n]);
                        format_lines(
                            &mut out,
                            &Timestamp::now(),
                            stream.name,
                            &mut stream.line,
                            &buffer[..n],
                        );
                        if !is_final {
                            return true;
                        }
                        budget = budget.saturating_sub(n);
                        if budget == 0 {
                            break;
                        }
                    }
                    Err(rustix::io::Errno::INTR) => {}
                    Err(rustix::io::Errno::AGAIN) if !is_final => return true,
                    // A pty returns EIO once its slave side is closed.
                    Err(_) => break,
                }
            }
            if !stream.line.is_empty() {
                write_line(&mut out, &Timestamp::now(), stream.name, false, &stream.line);
            }
            false
        });
        self.write(&out);
    }

    fn write(&mut self, out: &[u8]) {
        let len = out.len() as u64;
        if self.size > 0 && self.size + len > self.size_limit {
            self.rotate();
        }
        // A full disk must not stop the container, so output is dropped on write errors.
        self.size += match self.file.write_all(out) {
            Ok(()) => len,
            Err(_) => self.keep_whole_lines(out),
        };
    }

    /// Truncates the partial line left by a failed write, so that the next line is not appended to it. Returns the
    /// number of bytes of `out` that were kept.
    fn keep_whole_lines(&self, out: &[u8]) -> u64 {
        let written = self.file.metadata().map_or(0, |meta| meta.len().saturating_sub(self.size));
        let written = usize::try_from(written).map_or(out, |written| &out[..written.min(out.len())]);
        let whole = written.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last as u64 + 1);
        let _ = self.file.set_len(self.size + whole);
        whole
    }

    /// Rotates the log. On failure, keeps the current file and retries on the next write.
    fn rotate(&mut self) {
        if let Ok(file) = rotate_files(&self.path) {
            (self.file, self.size) = (file, 0);
        }
    }
}

/// Replaces a full log file with a new one. The path always exists, so a reader notified by IN_ATTRIB can reopen it.
fn rotate_files(path: &Path) -> io::Result<File> {
    let ignore_missing = |result: io::Result<()>| match result {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    };
    let (rotated, fresh) = (rotated_paths(path), with_suffix(path, "new"));
    ignore_missing(std::fs::remove_file(&fresh))?;
    let file = open(&fresh)?;
    // Shift each file up by one, overwriting the oldest.
    for pair in rotated.windows(2).rev() {
        ignore_missing(std::fs::rename(&pair[0], &pair[1]))?;
    }
    std::fs::hard_link(path, &rotated[0])?;
    std::fs::rename(&fresh, path)?;
    Ok(file)
}

fn open(path: &Path) -> io::Result<File> {
    OpenOptions::new().append(true).create(true).mode(0o640).open(path)
}

/// Returns the paths of a log's rotated files, newest first. They may not exist yet.
pub fn rotated_paths(log: &Path) -> Vec<PathBuf> {
    (1..MAX_FILES).map(|number| with_suffix(log, &number.to_string())).collect()
}

/// Appends a dot and a suffix to the path.
fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".");
    name.push(suffix);
    name.into()
}

/// Appends `text` to the buffered `line` and writes out all complete lines.
fn format_lines(out: &mut Vec<u8>, now: &Timestamp, stream: &str, line: &mut Vec<u8>, text: &[u8]) {
    for piece in text.split_inclusive(|b| *b == b'\n') {
        let (piece, complete) = match piece.strip_suffix(b"\n") {
            Some(piece) => (piece, true),
            None => (piece, false),
        };
        line.extend_from_slice(piece);
        let mut rest = line.as_slice();
        while rest.len() > LINE_LIMIT {
            let (part, tail) = rest.split_at(LINE_LIMIT);
            write_line(out, now, stream, false, part);
            rest = tail;
        }
        if complete {
            write_line(out, now, stream, true, rest);
            line.clear();
        } else {
            let done = line.len() - rest.len();
            line.drain(..done);
        }
    }
}

fn write_line(out: &mut Vec<u8>, now: &Timestamp, stream: &str, full: bool, text: &[u8]) {
    let tag = if full { 'F' } else { 'P' };
    // Writing to a Vec cannot fail.
    let _ = write!(out, "{now:.9} {stream} {tag} ");
    out.extend_from_slice(text);
    out.push(b'\n');
}

#[cfg(test)]
mod tests {
    use super::*;

    fn format(chunks: &[&[u8]]) -> (String, Vec<u8>) {
        let now: Timestamp = "2016-10-06T00:17:09.6697Z".parse().unwrap();
        let (mut out, mut line) = (Vec::new(), Vec::new());
        for chunk in chunks {
            format_lines(&mut out, &now, "stdout", &mut line, chunk);
        }
        (String::from_utf8(out).unwrap(), line)
    }

    #[test]
    fn lines_are_stamped_and_unfinished_ones_wait() {
        let (out, line) = format(&[b"one\ntw", b"o\n\nthr"]);
        assert_eq!(
            out,
            "2016-10-06T00:17:09.669700000Z stdout F one\n\
             2016-10-06T00:17:09.669700000Z stdout F two\n\
             2016-10-06T00:17:09.669700000Z stdout F \n"
        );
        assert_eq!(line, b"thr");
    }

    #[test]
    fn a_long_line_is_split_at_16_kib() {
        let long = [b'x'; 2 * LINE_LIMIT + 1];
        let (out, line) = format(&[&long, b"y\n"]);
        let shape: Vec<_> = out.lines().map(|l| (&l[38..39], l.len() - 40)).collect();
        assert_eq!(shape, [("P", LINE_LIMIT), ("P", LINE_LIMIT), ("F", 2)]);
        assert!(line.is_empty());
    }

    #[test]
    fn final_drain_is_bounded_if_writer_continues() {
        let dir = tempfile::tempdir().unwrap();
        let (from, to) = rustix::pipe::pipe().unwrap();
        let mut log = Log::open(&dir.path().join("0.log")).unwrap();
        log.add("stdout", from);
        let writer = std::thread::spawn(move || while rustix::io::write(&to, &[b'\n'; 4096]).is_ok() {});
        log.read(true, &mut |_, _| {});
        assert_eq!(log.fds().count(), 0);
        drop(log);
        writer.join().unwrap();
    }

    #[test]
    fn final_line_without_newline_is_partial() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("0.log");
        let (from, to) = rustix::pipe::pipe().unwrap();
        let mut log = Log::open(&path).unwrap();
        log.add("stderr", from);
        rustix::io::write(&to, b"no newline").unwrap();
        drop(to);
        let mut received = Vec::new();
        log.read(true, &mut |name, bytes| received.push((name, bytes.to_vec())));
        assert_eq!(received, [("stderr", b"no newline".to_vec())]);
        assert_eq!(log.fds().count(), 0);
        let text = std::fs::read_to_string(path).unwrap();
        assert!(text.ends_with(" stderr P no newline\n"), "{text}");
    }

    #[test]
    fn rotation_deletes_oldest_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("0.log");
        let text = |path: &Path| std::fs::read_to_string(path).unwrap();
        let mut log = Log::open(&path).unwrap();
        log.size_limit = 10;
        log.write(b"one two three\n");
        assert_eq!(text(&path), "one two three\n", "a line is never torn, however long");
        log.write(b"four\n");
        log.write(b"five\n");
        let all = || -> Vec<String> {
            let files = std::iter::once(path.clone()).chain(rotated_paths(&path));
            files.filter(|file| file.exists()).map(|file| text(&file)).collect()
        };
        assert_eq!(all(), ["four\nfive\n", "one two three\n"]);
        // Rotation also works after reopening an existing file.
        let mut log = Log::open(&path).unwrap();
        log.size_limit = 10;
        log.write(b"six\n");
        assert_eq!(all(), ["six\n", "four\nfive\n", "one two three\n"]);
        for line in ["line seven\n", "line eight\n", "line nine\n"] {
            log.write(line.as_bytes());
        }
        assert_eq!(all(), ["line nine\n", "line eight\n", "line seven\n", "six\n", "four\nfive\n"]);
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 5);
    }

    #[test]
    #[ignore = "needs root"]
    fn full_disk_leaves_no_partial_line() {
        use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};
        let dir = tempfile::tempdir().unwrap();
        mount("tmpfs", dir.path(), "tmpfs", MountFlags::empty(), Some(c"size=4k")).unwrap();
        let path = dir.path().join("0.log");
        let mut log = Log::open(&path).unwrap();
        log.write(b"one\n");
        log.write(format!("two\n{}\n", "x".repeat(5000)).as_bytes());
        log.write(b"three\n");
        let text = std::fs::read_to_string(&path);
        unmount(dir.path(), UnmountFlags::DETACH).unwrap();
        assert_eq!(text.unwrap(), "one\ntwo\nthree\n");
        assert_eq!(log.size, 14);
    }

    #[test]
    fn logging_continues_if_rotation_fails() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("0.log");
        let mut log = Log::open(&path).unwrap();
        log.size_limit = 10;
        log.write(b"one two three\n");
        // A non-empty directory blocks the rename.
        let blocked_path = &rotated_paths(&path)[3];
        std::fs::write(&rotated_paths(&path)[2], "").unwrap();
        std::fs::create_dir_all(blocked_path.join("mine")).unwrap();
        log.write(b"four\n");
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "one two three\nfour\n");
        std::fs::remove_dir_all(blocked_path).unwrap();
        log.write(b"five\n");
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "five\n");
    }
}
