//! Explains why execve fails for an existing file. The errno alone is misleading, because it often refers to the
//! interpreter or loader.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// The number of bytes read to find the shebang or the ELF program headers. Linux reads 256 bytes of a script.
const HEADER_BYTES: u64 = 4096;
const ELF: &[u8] = b"\x7fELF";
/// The type of the ELF segment that names the dynamic loader.
const PT_INTERP: u32 = 3;

/// Explains an execve(2) error, or returns `None` if there is nothing to add.
pub(super) fn reason(file: &Path, error: &io::Error) -> Option<String> {
    // Opening a FIFO would block.
    if !file.is_file() {
        return Some("it is not a regular file".to_owned());
    }
    let mut head = Vec::new();
    File::open(file).ok()?.take(HEADER_BYTES).read_to_end(&mut head).ok()?;
    match error.raw_os_error()? {
        libc::ENOENT if head.starts_with(ELF) => {
            let loader = loader(&head)?;
            Some(format!(
                "the image has no {loader}, which the program needs: it was built for another C library or distribution"
            ))
        }
        libc::ENOENT | libc::EACCES => diagnose_interpreter(&head),
        libc::ENOEXEC if head.starts_with(ELF) => {
            let machine = u16::from_le_bytes([*head.get(18)?, *head.get(19)?]);
            let machine = match machine {
                3 => "i386",
                40 => "arm",
                62 => "x86_64",
                183 => "aarch64",
                243 => "riscv64",
                _ => return None,
            };
            let host_arch = std::env::consts::ARCH;
            (machine != host_arch)
                .then(|| format!("it is a program for {machine}, and this machine is {host_arch}"))
        }
        libc::ENOEXEC if head.is_empty() => Some("the file is empty".to_owned()),
        libc::ENOEXEC if head.starts_with(b"\xef\xbb\xbf#!") => {
            Some("the script has a byte-order mark before #!: save it as UTF-8 without one".to_owned())
        }
        libc::ENOEXEC if !head.starts_with(b"#!") && !head.contains(&0) => Some(
            "it is a script that names no interpreter: begin it with #!/bin/sh, or run it as `sh SCRIPT`"
                .to_owned(),
        ),
        _ => None,
    }
}

/// Diagnoses the interpreter in an existing script's shebang line.
fn diagnose_interpreter(head: &[u8]) -> Option<String> {
    let line = head.strip_prefix(b"#!")?.split(|byte| *byte == b'\n').next()?;
    let shebang = String::from_utf8_lossy(line);
    let path = shebang.trim_start_matches([' ', '\t']).split([' ', '\t']).next()?;
    match path.strip_suffix('\r') {
        Some(intended) => Some(format!(
            "its first line names the interpreter {intended:?} but ends with CRLF, which becomes part of \
             the name: save the script with Unix line endings (LF)"
        )),
        None if Path::new(path).exists() => None,
        None => Some(format!("its first line names the interpreter {path}, which the image does not have")),
    }
}

/// Returns the dynamic loader path of a 64-bit ELF binary (elf(5)).
fn loader(head: &[u8]) -> Option<String> {
    let bytes = |offset: usize, count: usize| head.get(offset..offset.checked_add(count)?);
    let read_u16 = |offset| bytes(offset, 2).map(|b| usize::from(u16::from_le_bytes([b[0], b[1]])));
    let read_u32 = |offset| bytes(offset, 4)?.try_into().ok().map(u32::from_le_bytes);
    let read_u64 = |offset| usize::try_from(u64::from_le_bytes(bytes(offset, 8)?.try_into().ok()?)).ok();
    if *head.get(4)? != 2 {
        return None;
    }
    let (first, size, count) = (read_u64(32)?, read_u16(54)?, read_u16(56)?);
    let segment = (0..count)
        .map(|segment| first.saturating_add(segment * size))
        .find(|offset| read_u32(*offset) == Some(PT_INTERP))?;
    let name = bytes(read_u64(segment + 8)?, read_u64(segment + 32)?)?;
    Some(String::from_utf8_lossy(name).trim_end_matches('\0').to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn diagnose(text: &[u8], errno: i32) -> Option<String> {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("run.sh");
        std::fs::write(&file, text).unwrap();
        reason(&file, &io::Error::from_raw_os_error(errno))
    }

    #[test]
    fn diagnoses_script_interpreter_and_line_endings() {
        assert_eq!(
            diagnose(b"#! /bin/sh\r\necho\r\n", libc::ENOENT).unwrap(),
            "its first line names the interpreter \"/bin/sh\" but ends with CRLF, which becomes part of the \
             name: save the script with Unix line endings (LF)"
        );
        assert_eq!(
            diagnose(b"#!/opt/ruby -w\n", libc::ENOENT).unwrap(),
            "its first line names the interpreter /opt/ruby, which the image does not have"
        );
        assert_eq!(diagnose(b"#!/bin/sh\n", libc::EACCES), None, "it is the script that may not be run");
        assert!(diagnose(b"echo hello\n", libc::ENOEXEC).unwrap().contains("begin it with #!/bin/sh"));
        assert_eq!(diagnose(b"", libc::ENOEXEC).unwrap(), "the file is empty");
        assert_eq!(diagnose(b"\0\0", libc::ENOEXEC), None);
    }

    #[test]
    fn diagnoses_missing_loader_and_wrong_architecture() {
        let binary = std::fs::read(std::env::current_exe().unwrap()).unwrap();
        let message = diagnose(&binary, libc::ENOENT).unwrap();
        assert!(message.starts_with("the image has no /lib") && message.contains("ld-linux"), "{message}");
        assert_eq!(diagnose(&binary, libc::ENOEXEC), None);
        let mut foreign = binary[..64].to_vec();
        foreign[18..20].copy_from_slice(&22_u16.to_le_bytes());
        assert_eq!(diagnose(&foreign, libc::ENOEXEC), None, "an unknown architecture");
        foreign[18..20].copy_from_slice(&40_u16.to_le_bytes());
        assert!(
            diagnose(&foreign, libc::ENOEXEC)
                .unwrap()
                .starts_with("it is a program for arm, and this machine is ")
        );
    }
}
