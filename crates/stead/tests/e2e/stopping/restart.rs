//! Tests `stead up --restart` with a script in place of `systemctl`.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use crate::harness::{Client, Stead, root, stead_binary};

/// Like systemd, this starts stead with a fixed command line.
const SYSTEMCTL: &str = r#"#!/bin/sh -e
case "$*" in
  'show --property=MainPID --value stead.service') cat "$MAIN_PID" ;;
  'restart stead.service') "$STEAD" stop --data-dir "$DIR"; "$STEAD" up --data-dir "$DIR" --detach --alert-delay=7m ;;
  *) exit 1 ;;
esac
"#;

#[test]
#[ignore = "needs root"]
fn restart_checks_its_flags_first_and_keeps_stead_in_its_unit() {
    let stead = Stead::start("restart", &[]);
    let bin = tempfile::tempdir_in(root()).unwrap();
    let lock = stead.dir().join("lock");
    fs::write(bin.path().join("systemctl"), SYSTEMCTL).unwrap();
    fs::set_permissions(bin.path().join("systemctl"), fs::Permissions::from_mode(0o755)).unwrap();
    let restart = |flags: &str, main_pid: &std::path::Path| {
        let mut command = stead.client_command(Client::Stead, &format!("up --restart {flags}"));
        command.env("PATH", format!("{}:{}", bin.path().display(), std::env::var("PATH").unwrap()));
        command.env("STEAD", stead_binary()).env("DIR", stead.dir()).env("MAIN_PID", main_pid);
        let output = command.output().unwrap();
        (output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned())
    };
    let settings = || fs::read_to_string(stead.dir().join("settings.yaml")).unwrap();

    let (is_restarted, error) = restart("--node-name worker1", &lock);
    assert!(
        !is_restarted && error.contains("bound to that name") && !error.contains("restarting"),
        "{error}"
    );
    let entrypoint = bin.path().join("stead-entrypoint");
    fs::write(&entrypoint, r#""$1" up --restart --data-dir "$2"; exit $?"#).unwrap();
    let mut container = stead.program("unshare");
    container.args(["--pid", "--fork", "--mount-proc", "sh"]).arg(entrypoint);
    let output = container.arg(stead_binary()).arg(stead.dir()).output().unwrap();
    assert!(String::from_utf8_lossy(&output.stderr).contains("would end this container"), "{output:?}");
    stead.run("get nodes");

    let (is_restarted, log) = restart("--allowed-unsafe-sysctls net.core.somaxconn", "/dev/null".as_ref());
    assert!(is_restarted && settings().contains("somaxconn") && !settings().contains("alert-delay"), "{log}");

    // The guides to a second machine add --restart to a command that has --detach.
    for (main_pid, level) in [("/dev/null".as_ref(), "baseline"), (lock.as_path(), "restricted")] {
        let (is_restarted, log) = restart(&format!("--detach --pod-security-warn {level}"), main_pid);
        assert!(is_restarted && settings().contains(level), "{log}");
    }
    let (is_restarted, log) = restart("--forget pod-security-warn", "/dev/null".as_ref());
    assert!(is_restarted, "{log}");

    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let saved = settings();
    let (is_restarted, error) =
        restart(&format!("--listen {}", taken.local_addr().unwrap()), "/dev/null".as_ref());
    assert!(!is_restarted && error.contains("running again with its saved settings"), "{error}");
    assert_eq!(settings(), saved);
    stead.run("get nodes");

    let (is_restarted, log) = restart("--forget allowed-unsafe-sysctls --pod-security baseline", &lock);
    assert!(is_restarted && !settings().contains("somaxconn") && settings().contains("alert-delay"), "{log}");
    crate::harness::until("the flag applies", || stead.run("why namespace/default").contains("baseline"));
}
