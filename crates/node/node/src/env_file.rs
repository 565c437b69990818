//! `fileKeyRef`: environment variables from a file that another container wrote to an emptyDir (KEP-3721,
//! `pkg/kubelet/util/env`).

use std::fs::File;
use std::io::{self, Read};
use std::os::fd::AsRawFd;
use std::path::Path;

use apimachinery::size::format_bytes;
use k8s_openapi::api::core::v1::FileKeySelector;
use rustix::fs::{CWD, Mode, OFlags, ResolveFlags, openat2};

use crate::pod_volumes::PodMounts;

/// The maximum file size, equal to the limit for a Secret.
const MAX_FILE_SIZE: u64 = 1 << 20;

const BLANKS: [char; 2] = [' ', '\t'];

/// Returns the selected value, or `None` if it is optional and missing.
pub(crate) fn value(volumes: &PodMounts, selector: &FileKeySelector) -> Result<Option<String>, String> {
    let FileKeySelector { volume_name, path, key, optional } = selector;
    let is_optional = *optional == Some(true);
    let Some(volume) = volumes.get(volume_name) else {
        return Err(format!("cannot find the volume {volume_name:?} referenced by FileKeyRef"));
    };
    let found = match read(&volume.path, Path::new(path)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound && is_optional => return Ok(None),
        Err(error) => Err(error.to_string()),
        Ok(text) => find(&text, key),
    };
    match found
        .map_err(|reason| format!("couldn't parse env file: {path:?} of volume {volume_name:?}: {reason}"))?
    {
        None if !is_optional => Err(format!(
            "environment variable key {key:?} not found in file {path:?} of volume {volume_name:?}"
        )),
        found => Ok(found),
    }
}

/// Reads a file in a volume. Symlinks created by containers cannot escape the volume.
fn read(volume: &Path, path: &Path) -> io::Result<String> {
    let dir = openat2(CWD, volume, OFlags::PATH | OFlags::CLOEXEC, Mode::empty(), ResolveFlags::empty())?;
    // A container can create FIFOs and device nodes here. Opening one would block, or act on a device of the host.
    let flags = OFlags::PATH | OFlags::CLOEXEC;
    let file = File::from(openat2(&dir, path, flags, Mode::empty(), ResolveFlags::IN_ROOT)?);
    let metadata = file.metadata()?;
    if !metadata.is_file() {
        return Err(io::Error::other("it is not a file"));
    }
    if metadata.len() > MAX_FILE_SIZE {
        return Err(io::Error::other(format!("it is longer than {}", format_bytes(MAX_FILE_SIZE))));
    }
    let mut text = String::new();
    // NONBLOCK: a lease on the file must not delay the node either.
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let readable = rustix::fs::open(format!("/proc/self/fd/{}", file.as_raw_fd()), flags, Mode::empty())?;
    File::from(readable).take(MAX_FILE_SIZE).read_to_string(&mut text)?;
    Ok(text)
}

/// Returns the first value of `key`. Assignments have the form `KEY='value'` and can span lines.
fn find(text: &str, key: &str) -> Result<Option<String>, String> {
    let text = text.replace("\r\n", "\n");
    let mut rest = text.as_str();
    while !rest.is_empty() {
        let syntax_error = |message: &str| {
            let number = text[..text.len() - rest.len()].matches('\n').count() + 1;
            Err(format!("invalid environment variable format at line {number}: {message}"))
        };
        let (line, next_lines) = rest.split_once('\n').unwrap_or((rest, ""));
        let line = line.trim_start_matches(BLANKS);
        if line.is_empty() || line.starts_with('#') {
            rest = next_lines;
            continue;
        }
        let Some((name, value)) = line.split_once('=') else { return syntax_error("missing '='") };
        if name.is_empty() {
            return syntax_error("empty variable name");
        }
        if name.ends_with(BLANKS) {
            return syntax_error("whitespace before '=' is not allowed");
        }
        if value.starts_with(BLANKS) {
            // A shell would assign nothing here and run the rest as a command.
            if name == key {
                return Ok(None);
            }
            rest = next_lines;
            continue;
        }
        let quoted = rest.split_once("='").filter(|_| value.starts_with('\''));
        let Some((_, quoted)) = quoted else {
            return syntax_error("value must be enclosed in single quotes");
        };
        let Some((value, after)) = quoted.split_once('\'') else {
            return syntax_error("unclosed single quote");
        };
        let (after, next_lines) = after.split_once('\n').unwrap_or((after, ""));
        let after = after.trim_start_matches(BLANKS);
        if !after.is_empty() && !after.starts_with('#') {
            return syntax_error("unexpected content after closing quote");
        }
        if name == key {
            return Ok(Some(value.to_owned()));
        }
        rest = next_lines;
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;
    use crate::pod_volumes::PodMount;

    #[test]
    fn single_quoted_values_can_span_lines() {
        let text = "# made by setup\n\n  URL='postgres://db=1' # the first\r\nKEY='one\n two = \"2\"'\nEMPTY=''\nNONE= 'x'\n";
        let found = |key| find(text, key).unwrap();
        assert_eq!(found("URL").as_deref(), Some("postgres://db=1"));
        assert_eq!(found("KEY").as_deref(), Some("one\n two = \"2\""));
        assert_eq!(found("EMPTY").as_deref(), Some(""));
        assert_eq!([found("NONE"), found("two"), found("OTHER")], [const { None }; 3]);
    }

    #[test]
    fn syntax_errors_include_line_number() {
        let cases = [
            ("export A", "missing '='"),
            ("='1'", "empty variable name"),
            ("A ='1'", "whitespace before '=' is not allowed"),
            ("A=1", "value must be enclosed in single quotes"),
            ("A=", "value must be enclosed in single quotes"),
            ("A='1", "unclosed single quote"),
            ("A='1'2", "unexpected content after closing quote"),
        ];
        for (line, message) in cases {
            let expected = format!("invalid environment variable format at line 3: {message}");
            assert_eq!(find(&format!("B='\n'\n{line}"), "C"), Err(expected), "{line}");
        }
    }

    #[test]
    fn path_cannot_escape_volume() {
        let dir = tempfile::tempdir().unwrap();
        let volume = dir.path().join("volume");
        std::fs::create_dir(&volume).unwrap();
        std::fs::write(dir.path().join("env"), "KEY='outside'").unwrap();
        std::fs::write(volume.join("env"), "KEY='inside'").unwrap();
        symlink("../env", volume.join("up")).unwrap();
        nix::unistd::mkfifo(&volume.join("pipe"), nix::sys::stat::Mode::S_IRWXU).unwrap();
        let mounts =
            PodMounts::from([("shared".to_owned(), PodMount { path: volume, ..PodMount::default() })]);
        let resolve = |volume: &str, path: &str, key: &str, optional| {
            let (volume_name, path, key) = (volume.to_owned(), path.to_owned(), key.to_owned());
            value(&mounts, &FileKeySelector { volume_name, path, key, optional: Some(optional) })
        };
        for path in ["env", "up", "../env"] {
            assert_eq!(resolve("shared", path, "KEY", false), Ok(Some("inside".to_owned())), "{path}");
        }
        assert_eq!(
            [resolve("shared", "env", "X", true), resolve("shared", "no", "X", true)],
            [Ok(None), Ok(None)]
        );
        let error_for = |volume, path, key| resolve(volume, path, key, false).unwrap_err();
        assert_eq!(
            error_for("other", "env", "KEY"),
            "cannot find the volume \"other\" referenced by FileKeyRef"
        );
        let expected = "environment variable key \"X\" not found in file \"env\" of volume \"shared\"";
        assert_eq!(error_for("shared", "env", "X"), expected);
        let expected = "couldn't parse env file: \"pipe\" of volume \"shared\": it is not a file";
        assert_eq!(error_for("shared", "pipe", "KEY"), expected);
    }

    #[test]
    fn a_special_file_is_rejected_without_being_opened() {
        // Opening a socket would fail with ENXIO.
        let dir = tempfile::tempdir().unwrap();
        rustix::fs::mknodat(CWD, dir.path().join("env"), rustix::fs::FileType::Socket, Mode::RUSR, 0)
            .unwrap();
        assert_eq!(read(dir.path(), Path::new("env")).unwrap_err().to_string(), "it is not a file");
    }
}
