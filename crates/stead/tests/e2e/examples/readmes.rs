//! The commands of the examples' READMEs work when they are pasted in the order of the index, into one stead.
//! `STEAD_README=etcd,redis` limits the test to those examples.

use std::collections::BTreeSet;
use std::fs;

use regex::Regex;

use super::logs::Logs;

use super::{images, is_online};
use crate::harness::{Client, Stead, command, example};

fn readme(name: &str) -> String {
    fs::read_to_string(example(name).join("README.md")).expect("a README")
}

/// Returns the code blocks and the inline `stead` and `kubectl` commands of a README in document order, and the
/// other inline code.
fn parse(readme: &str) -> (String, Vec<String>) {
    let (mut commands, mut mentions) = (String::new(), Vec::new());
    for (index, part) in readme.split("```").enumerate() {
        if index % 2 == 1 {
            commands += part.split_once('\n').expect("a code block").1.trim_end_matches(' ');
            continue;
        }
        for span in part.split('`').skip(1).step_by(2) {
            let span = span.lines().map(str::trim).collect::<Vec<_>>().join(" ");
            if span.starts_with("stead ") || span.starts_with("kubectl ") {
                commands += &format!("{span}\n");
            } else {
                mentions.push(span);
            }
        }
    }
    (commands, mentions)
}

/// Returns the inline code that looks like a command but is not part of any command that the test runs.
fn untested_commands(readme: &str) -> Vec<String> {
    let programs =
        r"\w+ctl|\S+-cli|\S+\.sh|pg_\w+|psql|mysql\w*|mariadb\S*|mongosh|nats|rabbitmq-\w+|curl|cargo";
    let statements = "show|select|create|alter|drop|set|start|stop|reset|change|wait|sentinel|replicaof";
    let command =
        Regex::new(&format!(r"(?i)^({programs}|{statements}) |^[\w.]+\(.*\)$")).expect("a valid pattern");
    let (commands, mut mentions) = parse(readme);
    // The directories `examples/NAME` and `images/NAME` define the valid arguments of these tasks.
    let is_task = |span: &str| {
        let args = span.trim_end_matches(" --online").strip_prefix("cargo xtask ");
        args.is_some_and(|args| example("..").join(args.replace(' ', "/")).is_dir())
    };
    mentions.retain(|span| command.is_match(span) && !commands.contains(span) && !is_task(span));
    mentions
}

/// Pastes commands into a shell. A line that is marked as refused must fail.
pub(super) fn run_commands(stead: &Stead, commands: &str) {
    let kubeconfig = stead.kubeconfig();
    let stead = stead.client_command(Client::Stead, "");
    let program = [stead.get_program()].into_iter().chain(stead.get_args());
    let program: Vec<String> = program.map(|arg| format!("'{}'", arg.to_string_lossy())).collect();
    // A program instead of a function, so that `kill $!` reaches a command in the background.
    let scratch = tempfile::tempdir_in(crate::harness::root()).expect("a directory");
    let bin = scratch.path();
    let wrapper = format!("#!/bin/sh\nexec {} \"$@\"\n", program.join(" "));
    let mut install = std::process::Command::new("install");
    assert!(
        command::run_with_stdin(install.arg("/dev/stdin").arg(bin.join("stead")), wrapper.as_bytes())
            .status
            .success()
    );
    let mut script = format!("set -e -o pipefail\nPATH='{}':$PATH\n", bin.display());
    script +=
        "trap 'jobs -p | xargs -r kill || true' EXIT\ncommand -v kubectl || kubectl() { stead \"$@\"; }\n";
    // Without a registry, the lines that use the nats-box image are left out.
    let lacks_client = !is_online() && commands.contains("nats-box");
    for line in commands.lines().filter(|line| !(lacks_client && line.contains("box"))) {
        let must_fail = line.ends_with("# is refused");
        script += &if must_fail { format!("if {line}\nthen exit 1; fi\n") } else { format!("{line}\n") };
    }
    // Some commands wait for a condition, so a timeout turns a hang into a failure.
    let mut shell = std::process::Command::new("timeout");
    shell.args(["900", "bash", "-xc"]).arg(&script).current_dir(example("").parent().expect("the project"));
    let output = shell.env("KUBECONFIG", kubeconfig).output().expect("bash runs");
    let streams =
        [output.stdout, output.stderr].map(|streams| String::from_utf8_lossy(&streams).into_owned());
    assert!(output.status.success(), "{}\n{}", streams[0], streams[1]);
}

#[test]
#[ignore = "needs root, image mongo, image mysql, image postgres, image rabbitmq, image timescaledb-ha"]
fn every_readme_works_after_those_before_it() {
    // With Kafka, a host without Maven would skip all READMEs.
    paste_readmes(|name| name != "kafka");
}

#[test]
#[ignore = "needs root, a registry"]
fn readmes_with_published_images_work() {
    paste_readmes(|name| name == "kafka" || readme(name).contains("nats-box"));
}

fn paste_readmes(is_selected: fn(&str) -> bool) {
    let links = linked_readmes();
    let dirs = fs::read_dir(example("")).expect("examples/").flatten();
    assert_eq!(links.len(), dirs.filter(|dir| dir.path().join("README.md").exists()).count());
    let names = links.iter().map(|link| link.trim_end_matches("/README.md"));
    let selection = std::env::var("STEAD_README").ok();
    let names =
        names.filter(|name| selection.as_ref().is_none_or(|list| list.split(',').any(|item| item == *name)));
    let names: Vec<&str> = names.filter(|name| is_selected(name)).collect();
    let images: BTreeSet<String> =
        names.iter().filter(|_| !is_online()).flat_map(|name| images(name)).collect();
    let stead = Stead::start("readmes", &images.iter().map(String::as_str).collect::<Vec<_>>());
    for name in names {
        println!("pasting the README of {name}");
        let (logs, start) = (Logs::collect(&stead), std::time::Instant::now());
        // The READMEs assume cargo's default target directory.
        run_commands(&stead, &parse(&readme(name)).0.replace("target/images/", r#""$STEAD_IMAGES"/"#));
        logs.assert_no_script_errors(&stead, &super::faults::allowed_errors(name));
        stead.run("delete events --field-selector reason=Unhealthy");
        println!("measured: the README of {name} took {} s", start.elapsed().as_secs());
        assert_eq!(stead.run("get sts,pvc -o name"), "", "the README of {name} cleans up");
    }
}

#[test]
fn every_command_in_running_text_is_tested() {
    let links = linked_readmes();
    let names = links.iter().map(|link| link.trim_end_matches("/README.md"));
    let mut untested: Vec<_> = names.map(|name| (name, untested_commands(&readme(name)))).collect();
    untested.retain(|(_, commands)| !commands.is_empty());
    assert!(untested.is_empty(), "write these as complete commands: {untested:?}");
}

#[test]
fn commands_in_running_text_are_run_or_reported() {
    let readme = "`stead get\n  pods`, `rs.status()`, `replicas`\n```sh\nmongosh 'rs.status()'\n```\n\
        `rs.stepDown()`, `etcdctl member remove ID`, `cargo xtask examples none`, `stead why`";
    assert_eq!(parse(readme).0, "stead get pods\nmongosh 'rs.status()'\nstead why\n");
    assert_eq!(
        untested_commands(readme),
        ["rs.stepDown()", "etcdctl member remove ID", "cargo xtask examples none"]
    );
}

/// Returns the READMEs that the table of examples links to, in order.
fn linked_readmes() -> Vec<String> {
    let index = fs::read_to_string(example("README.md")).expect("an index");
    let link = Regex::new(r"(?m)^\| \[.*?\]\(([a-z-]+/README.md)\)").expect("a pattern");
    link.captures_iter(&index).map(|captures| captures[1].to_owned()).collect()
}
