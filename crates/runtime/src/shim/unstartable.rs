//! Why the kernel does not run a file that is there. It has one word for each case, and that is about another file.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// As much of a file as tells what it is: its first line, or where its parts are. Linux reads 256 bytes of a script.
const HEAD: u64 = 4096;
const ELF: &[u8] = b"\x7fELF";
/// `PT_INTERP`: the part of a program that names its loader.
const LOADER: u32 = 3;

/// The reason, for an error of execve(2); `None` where the error says it all.
pub(super) fn reason(file: &Path, error: &io::Error) -> Option<String> {
    // Opening a FIFO would block.
    if !file.is_file() {
        return Some("it is not a regular file".to_owned());
    }
    let mut head = Vec::new();
    File::open(file).ok()?.take(HEAD).read_to_end(&mut head).ok()?;
    match error.raw_os_error()? {
        libc::ENOENT if head.starts_with(ELF) => {
            let loader = loader(&head)?;
            Some(format!(
                "the image has no {loader}, which the program needs: it was built for another C library or distribution"
            ))
        }
        libc::ENOENT | libc::EACCES => interpreter(&head),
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
            let here = std::env::consts::ARCH;
            (machine != here).then(|| format!("it is a program for {machine}, and this machine is {here}"))
        }
        libc::ENOEXEC if head.is_empty() => Some("the file is empty".to_owned()),
        libc::ENOEXEC if head.starts_with(b"\xef\xbb\xbf#!") => {
            Some("a byte-order mark stands before its #!: save the script as UTF-8 without one".to_owned())
        }
        libc::ENOEXEC if !head.starts_with(b"#!") && !head.contains(&0) => Some(
            "it is a script that names no interpreter: begin it with #!/bin/sh, or run it as `sh SCRIPT`"
                .to_owned(),
        ),
        _ => None,
    }
}

/// What is wrong with the interpreter that a script names in its first line, which is there itself.
fn interpreter(head: &[u8]) -> Option<String> {
    let line = head.strip_prefix(b"#!")?.split(|byte| *byte == b'\n').next()?;
    let words = String::from_utf8_lossy(line);
    let named = words.trim_start_matches([' ', '\t']).split([' ', '\t']).next()?;
    match named.strip_suffix('\r') {
        Some(meant) => Some(format!(
            "its first line names the interpreter {meant:?} and ends as on Windows (CR LF), which becomes part of the \
             name: save the script with line ends of Unix (LF)"
        )),
        None if Path::new(named).exists() => None,
        None => Some(format!("its first line names the interpreter {named}, which the image does not have")),
    }
}

/// The path of the loader that a program of 64 bits names (elf(5)).
fn loader(head: &[u8]) -> Option<String> {
    let bytes = |at: usize, count: usize| head.get(at..at.checked_add(count)?);
    let half = |at| bytes(at, 2).map(|b| usize::from(u16::from_le_bytes([b[0], b[1]])));
    let word = |at| bytes(at, 4)?.try_into().ok().map(u32::from_le_bytes);
    let long = |at| usize::try_from(u64::from_le_bytes(bytes(at, 8)?.try_into().ok()?)).ok();
    if *head.get(4)? != 2 {
        return None;
    }
    let (first, size, count) = (long(32)?, half(54)?, half(56)?);
    let part =
        (0..count).map(|part| first.saturating_add(part * size)).find(|at| word(*at) == Some(LOADER))?;
    let name = bytes(long(part + 8)?, long(part + 32)?)?;
    Some(String::from_utf8_lossy(name).trim_end_matches('\0').to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn said(text: &[u8], errno: i32) -> Option<String> {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("run.sh");
        std::fs::write(&file, text).unwrap();
        reason(&file, &io::Error::from_raw_os_error(errno))
    }

    #[test]
    fn a_script_that_cannot_run_is_told_by_its_interpreter_and_line_end() {
        assert_eq!(
            said(b"#! /bin/sh\r\necho\r\n", libc::ENOENT).unwrap(),
            "its first line names the interpreter \"/bin/sh\" and ends as on Windows (CR LF), which becomes part of the \
             name: save the script with line ends of Unix (LF)"
        );
        assert_eq!(
            said(b"#!/opt/ruby -w\n", libc::ENOENT).unwrap(),
            "its first line names the interpreter /opt/ruby, which the image does not have"
        );
        assert_eq!(said(b"#!/bin/sh\n", libc::EACCES), None, "it is the script that may not be run");
        assert!(said(b"echo hello\n", libc::ENOEXEC).unwrap().contains("begin it with #!/bin/sh"));
        assert_eq!(said(b"", libc::ENOEXEC).unwrap(), "the file is empty");
        assert_eq!(said(b"\0\0", libc::ENOEXEC), None);
    }

    #[test]
    fn a_program_that_cannot_run_is_told_by_its_loader_and_machine() {
        let own = std::fs::read(std::env::current_exe().unwrap()).unwrap();
        let told = said(&own, libc::ENOENT).unwrap();
        assert!(told.starts_with("the image has no /lib") && told.contains("ld-linux"), "{told}");
        assert_eq!(said(&own, libc::ENOEXEC), None);
        let mut foreign = own[..64].to_vec();
        foreign[18..20].copy_from_slice(&22_u16.to_le_bytes());
        assert_eq!(said(&foreign, libc::ENOEXEC), None, "a machine that nobody has heard of");
        foreign[18..20].copy_from_slice(&40_u16.to_le_bytes());
        assert!(
            said(&foreign, libc::ENOEXEC)
                .unwrap()
                .starts_with("it is a program for arm, and this machine is ")
        );
    }
}
