//! Makes the scripts of recipes behave the same with GNU's coreutils and with uutils.

const PRELUDE: &str = include_str!("prelude.sh");

/// Returns the text to run for a script of a recipe, in sh or bash.
pub(super) fn with_prelude(script: &str) -> String {
    format!("{PRELUDE}{script}")
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::MetadataExt;
    use std::path::Path;
    use std::process::Command;

    use super::*;
    use crate::shell;

    /// Traces the programs that the script runs.
    fn run(shell: &str, script: &str, dir: &Path) -> std::process::Output {
        Command::new(shell).args(["-euxc", &with_prelude(script)]).current_dir(dir).output().unwrap()
    }

    #[test]
    #[ignore = "needs root"]
    fn owners_without_an_account_are_set_without_the_hosts_install() {
        shell::output(Command::new("id").arg("54321")).expect_err("no account has this ID");
        for shell in ["sh", "bash"] {
            let dir = tempfile::tempdir().unwrap();
            let script =
                "install -d -o 54321 -g 54322 -m 3777 run/db 'a b'\ninstall -d -o 54321 home\ninstall -d etc";
            let output = run(shell, script, dir.path());
            assert!(output.status.success(), "{output:?}");
            for (path, expected) in [
                ("run", (0, 0, 0o755)),
                ("run/db", (54_321, 54_322, 0o3777)),
                ("a b", (54_321, 54_322, 0o3777)),
                ("home", (54_321, 0, 0o755)),
                ("etc", (0, 0, 0o755)),
            ] {
                let meta = fs::metadata(dir.path().join(path)).unwrap();
                assert_eq!((meta.uid(), meta.gid(), meta.mode() & 0o7777), expected, "{shell}: {path}");
            }
            let trace = String::from_utf8_lossy(&output.stderr);
            let calls: Vec<_> = trace.lines().filter(|line| line.contains("command install")).collect();
            assert!(calls.len() == 3 && calls.iter().all(|call| !call.contains("5432")), "{trace}");
        }
    }

    #[test]
    fn other_uses_of_install_are_refused() {
        for script in ["install -m 644 a b", "install -d -v a"] {
            let dir = tempfile::tempdir().unwrap();
            let output = run("sh", script, dir.path());
            assert_eq!(output.status.code(), Some(2), "{output:?}");
            assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
        }
    }
}
