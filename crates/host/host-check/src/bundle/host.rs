//! Collects the settings, the state of the host, and the output of commands.

use std::process::Stdio;

use explain::secrets::pieces;
use futures::future::join_all;
use tokio::io::{AsyncRead, AsyncReadExt};

use super::redact::REDACTED;
use super::{Content, MAX_FILE_BYTES, Part};
use crate::facts::{Observed, Role};
use crate::gather::{TIMEOUT, find_program, is_nftables_active};
use crate::target::Target;

const STEAD: &str = "/proc/self/exe";
/// The settings whose values are kept. URLs lose their credentials later, as in all text.
const SETTINGS: &str = "alert-delay allowed-unsafe-sysctls api-address config dns-listen election-timeout eviction-hard \
    eviction-pressure-transition-period fence-after image-gc-high-threshold image-gc-low-threshold kubelet-port links \
    listen load-balancer-range no-node node-ip node-name pod-cidr registry-mirror service-cidr store store-cafile \
    store-certfile store-keyfile store-prefix tls-san volume-path audit-log-maxage audit-log-maxbackup \
    audit-log-maxsize audit-log-path audit-policy-file authentication-config pod-security pod-security-audit \
    pod-security-warn provider-id selinux";
const FILES: [&str; 9] = [
    "/etc/os-release",
    "/proc/version",
    "/proc/uptime",
    "/proc/loadavg",
    "/proc/meminfo",
    "/proc/pressure/cpu",
    "/proc/pressure/io",
    "/proc/pressure/memory",
    "/proc/cgroups",
];

pub(super) async fn collect(target: &Target, has_api: bool) -> Vec<Part> {
    let data_dir = format!("--data-dir={}", target.instance.dir.display());
    let mut commands = vec![
        ("version.txt", STEAD, vec!["version", "--client"]),
        ("network/addresses.txt", "ip", vec!["address"]),
        ("network/routes.txt", "ip", vec!["route", "show", "table", "all"]),
        ("network/rules.txt", "ip", vec!["rule"]),
    ];
    // These programs would load the modules of a firewall that is not in use.
    if is_nftables_active() {
        commands.push(("network/nftables.txt", "nft", vec!["list", "ruleset"]));
    }
    if std::fs::read("/proc/net/ip_tables_names").is_ok_and(|names| !names.is_empty()) {
        commands.push(("network/iptables-legacy.txt", "iptables-legacy-save", Vec::new()));
    }
    if target.role != Role::Worker {
        commands.push(("store.txt", STEAD, vec![&data_dir, "store", "show"]));
    }
    if has_api && target.role != Role::Worker {
        commands.push(("why.yaml", STEAD, vec![&data_dir, "why", "--all-namespaces", "--output=json"]));
    }
    let outputs = commands.into_iter().map(|(name, program, args)| async move {
        let content = output(program, &args).await.and_then(|text| match name {
            "why.yaml" => serde_json::from_str(&text).map(Content::Data).map_err(|error| error.to_string()),
            _ => Ok(Content::Text(without_foreign_comments(&text))),
        });
        (name.to_owned(), content)
    });
    let status =
        target.pid.into_iter().flat_map(|pid| ["status", "limits"].map(|name| format!("/proc/{pid}/{name}")));
    let files = FILES
        .map(str::to_owned)
        .into_iter()
        .chain(status)
        .filter_map(|path| Some(format!("# {path}\n{}\n", std::fs::read_to_string(&path).ok()?)));
    let texts = [("settings.txt", settings(target)), ("host.txt", files.collect()), ("mounts.txt", mounts())];
    let texts = texts.map(|(name, text)| (name.to_owned(), Ok(Content::Text(text))));
    texts.into_iter().chain(join_all(outputs).await).collect()
}

/// Returns the values of the credential variables of this process and of the running stead.
pub(super) fn credentials(target: &Target) -> Vec<String> {
    let processes = target.pid.map(|pid| pid.to_string()).into_iter().chain(["self".to_owned()]);
    let bytes: Vec<u8> =
        processes.flat_map(|pid| std::fs::read(format!("/proc/{pid}/environ")).unwrap_or_default()).collect();
    let environment = String::from_utf8_lossy(&bytes);
    let is_credential =
        |name: &str| ["PASSWORD", "SECRET", "TOKEN", "KEY"].iter().any(|word| name.contains(word));
    let variables = environment.split('\0').filter_map(|variable| variable.split_once('='));
    variables.filter(|(name, _)| is_credential(name)).flat_map(|(_, value)| pieces(value)).collect()
}

fn settings(target: &Target) -> String {
    let lines = target.settings.raw.values().iter().flat_map(|(name, values)| {
        let is_allowed = SETTINGS.split(' ').any(|allowed| allowed == name);
        // A space would end a URL early, and leave the rest of its password.
        values.iter().map(move |value| {
            let is_safe = is_allowed && !(value.contains("://") && value.contains(char::is_whitespace));
            format!("{name}: {}\n", if is_safe { value } else { REDACTED })
        })
    });
    lines.collect()
}

/// Lists the mounts without remote sources and the values of options, which may be credentials.
fn mounts() -> String {
    let lines = mount_table::read().into_iter().flatten().map(|mount| {
        let options = mount.options.split(',').chain(mount.fs_options.split(',').skip(1));
        let flags: Vec<&str> = options.filter(|option| !option.contains('=')).collect();
        let source = Some(mount.source.to_string_lossy()).filter(|source| source.starts_with("/dev/"));
        let point = mount.point.to_string_lossy().replace(' ', r"\040").replace('\n', r"\012");
        [source.as_deref().unwrap_or("-"), &point, &mount.fs_type, &flags.join(",")].join(" ")
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// Removes the comments of firewall rules outside stead's tables.
fn without_foreign_comments(rules: &str) -> String {
    let comment =
        regex::Regex::new(r#"comment (?:--comment )?(?:"(?:\\.|[^"])*"|[^ ]+)"#).expect("a valid pattern");
    let mut is_own = false;
    let lines = rules.lines().map(|line| {
        if line.starts_with("table ") {
            is_own = line.contains(" stead-");
        }
        if is_own { line.into() } else { comment.replace_all(line, format!("comment {REDACTED}")) }
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// Runs a program with limits on its time and output.
pub(super) async fn output(program: &str, args: &[&str]) -> Observed<String> {
    let mut command = tokio::process::Command::new(
        find_program(program).ok_or_else(|| format!("{program} is not installed"))?,
    );
    command.args(args).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let mut child = command.spawn().map_err(|error| error.to_string())?;
    let (stdout, stderr) = (child.stdout.take(), child.stderr.take());
    let run = async { tokio::join!(read(stdout), read(stderr), child.wait()) };
    let (out, errors, status) = tokio::time::timeout(2 * TIMEOUT, run).await.map_err(|_| "timed out")?;
    if out.is_empty() && !status.is_ok_and(|status| status.success()) {
        return Err(errors.lines().next().unwrap_or("the command failed").to_owned());
    }
    Ok(out)
}

/// Reads more than a file can hold, so that the truncation follows the redaction, and closes the pipe.
async fn read(pipe: Option<impl AsyncRead + Unpin>) -> String {
    let mut bytes = Vec::new();
    if let Some(pipe) = pipe {
        // The output up to an error is still useful.
        let _ = pipe.take(2 * MAX_FILE_BYTES as u64).read_to_end(&mut bytes).await;
    }
    String::from_utf8_lossy(&bytes).into_owned()
}
