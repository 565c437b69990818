//! The commands of the examples' READMEs work when they are pasted in the order of the index, into one stead.

use std::collections::BTreeSet;
use std::fs;

use super::patterns::linked;
use super::{images, is_online};
use crate::harness::{Client, Stead, example};

/// Marks a README whose application has no image that can be built offline.
const NEEDS_REGISTRY: &str = "**This needs a registry**";

fn readme(name: &str) -> String {
    fs::read_to_string(example(name).join("README.md")).expect("a README")
}

/// Pastes all code blocks of a README into a shell. A line that is marked as refused must fail.
fn paste(stead: &Stead, name: &str) {
    let commands: String = readme(name).split("```\n").skip(1).step_by(2).collect();
    let stead = stead.client_of(Client::Stead, "");
    let program = [stead.get_program()].into_iter().chain(stead.get_args());
    let program: Vec<String> = program.map(|word| format!("'{}'", word.to_string_lossy())).collect();
    let mut script = format!("set -e -o pipefail\nstead() {{ {} \"$@\" </dev/null; }}\n", program.join(" "));
    let lacks_client = !is_online() && commands.contains("nats-box");
    if lacks_client {
        println!("skipped: the client commands in the README of {name} need a registry");
    }
    for line in commands.lines().filter(|line| !(lacks_client && line.contains("box"))) {
        let is_refused = line.ends_with("# is refused");
        script += &if is_refused { format!("if {line}\nthen exit 1; fi\n") } else { format!("{line}\n") };
    }
    // Some lines wait until something is so: what never comes is a failure, too.
    let mut shell = std::process::Command::new("timeout");
    shell.args(["900", "bash", "-xc"]).arg(&script).current_dir(example("").parent().expect("the project"));
    let output = shell.output().expect("bash runs");
    let said = [output.stdout, output.stderr].map(|said| String::from_utf8_lossy(&said).into_owned());
    assert!(output.status.success(), "{name}: {}\n{}", said[0], said[1]);
}

#[test]
fn every_readme_works_after_those_before_it() {
    let links = linked(&example(""), "[a-z-]+/README.md");
    let folders = fs::read_dir(example("")).expect("examples/").flatten();
    assert_eq!(links.len(), folders.filter(|folder| folder.path().join("README.md").exists()).count());
    let names = links.iter().map(|link| link.trim_end_matches("/README.md"));
    let (names, skipped): (Vec<&str>, Vec<&str>) =
        names.partition(|name| is_online() || !readme(name).contains(NEEDS_REGISTRY));
    skipped.iter().for_each(|name| println!("skipped: the README of {name} needs a registry"));
    let images: BTreeSet<String> =
        names.iter().filter(|_| !is_online()).flat_map(|name| images(name)).collect();
    let stead = Stead::start("readmes", &images.iter().map(String::as_str).collect::<Vec<_>>());
    for name in names {
        println!("pasting the README of {name}");
        paste(&stead, name);
        assert_eq!(stead.run("get sts,pvc -o name"), "", "the README of {name} cleans up");
    }
}
