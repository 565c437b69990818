//! Shows that each rule of the failover search detects a bug in the real decisions.
//!
//! The bugs are in low crates, which take long to rebuild. So all are compiled in at once, each as an expression that
//! an environment variable turns on.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use anyhow::{Context, Result, ensure};

use super::breakages::Edit;
use super::{Suite, Tree, output_text};

pub(super) const SUITE: Suite = Suite {
    name: "failover",
    package: "storage-plan",
    test: "failover",
    shows_checker: false,
    checker_tests: None,
};

/// The variable with the description of the active bug.
const SWITCH: &str = "STEAD_BREAKAGE";

/// A bug, and the rule that must detect it.
pub(super) struct Breakage {
    rule: &'static str,
    description: &'static str,
    /// Each replaces an expression.
    edits: &'static [Edit],
}

const fn edit(
    package: &'static str,
    file: &'static str,
    find: &'static str,
    replacement: &'static str,
) -> Edit {
    Edit { package, file, find, replacement }
}

const BREAKAGES: &[Breakage] = &[
    Breakage {
        rule: "OneWriter",
        description: "the silence at one witness proves that a node has fenced itself",
        edits: &[edit("plan-core", "fencing/witnesses.rs", "self.witnesses.len().div_ceil(2)", "1")],
    },
    Breakage {
        rule: "Veto",
        description: "a takeover ignores a machine on which only stead has stopped",
        edits: &[edit(
            "plan-core",
            "takeover/mod.rs",
            "seen.presence > tolerated",
            "seen.presence == Presence::Running",
        )],
    },
    Breakage {
        rule: "KeepsWrites",
        description: "the volume that a promotion has replaced goes to the trash",
        edits: &[
            edit(
                "storage-plan",
                "placement/repair.rs",
                "DiskStep::SetAside(CopyName::superseded(volume, copy.generation()))",
                "DiskStep::Trash(CopyName::superseded(volume, copy.generation()))",
            ),
            // The product's own checker would refuse the step.
            edit(
                "storage-plan",
                "placement/repair.rs",
                "super::check::violations(world, volume, copies, &repair)",
                "Vec::new()",
            ),
        ],
    },
    Breakage {
        rule: "NewestCopy",
        description: "a promotion passes over the copy of an interrupted move",
        edits: &[edit("storage-plan", "volume_move/promotion/replicas.rs", "is_trusted(other)", "false")],
    },
    Breakage {
        rule: "NewestCopy",
        description: "copies are ranked by their times",
        edits: &[edit(
            "storage-plan",
            "placement/newest.rs",
            "self.history.replica_position.clone()",
            "None",
        )],
    },
    Breakage {
        rule: "OneInstant",
        description: "the volumes of an interrupted sync are promoted as they are",
        edits: &[
            edit("storage-plan", "placement/repair.rs", "copy.replica_time() == Some(time)", "false"),
            edit(
                "storage-plan",
                "volume_move/promotion/replicas.rs",
                "BTreeSet::from_iter(self.times()).len() <= 1",
                "true",
            ),
        ],
    },
    Breakage {
        rule: "FailedRead",
        description: "a replica with a damaged record counts as redundant",
        edits: &[edit(
            "storage-plan",
            "placement/newest.rs",
            "copy.history.damaged_record.is_some()",
            "false",
        )],
    },
    Breakage {
        rule: "KeepsState",
        description: "a state with a higher epoch counts as a descendant",
        edits: &[edit(
            "plan-core",
            "takeover/ancestry.rs",
            "epoch.saturating_add(REVISION_BUMP) <= oldest_known",
            "epoch < self.epoch",
        )],
    },
    Breakage {
        rule: "KeepsRunning",
        description: "a reset trusts the location in its own state",
        edits: &[edit(
            "storage-plan",
            "placement/location.rs",
            "annotations.entry(UNVERIFIED)",
            "annotations.entry(\"unread\")",
        )],
    },
    Breakage {
        rule: "AgeLimit",
        description: "the contacts with witnesses do not count towards a copy's age",
        edits: &[edit(
            "plan-core",
            "fencing.rs",
            "last_renewal(lease).max(last_contact(lease))",
            "last_renewal(lease)",
        )],
    },
    Breakage {
        rule: "FinalSync",
        description: "a copy that has missed the final sync is promoted",
        edits: &[edit("storage-plan", "failover.rs", "shutdown::lacks_final_sync(world, copy)", "false")],
    },
    Breakage {
        rule: "OneSideServes",
        description: "the witness keeps backing a node that the leader cannot reach",
        edits: &[edit("plan-core", "fencing/contacts.rs", "world.nodes.iter().any(is_up)", "false")],
    },
    Breakage {
        rule: "Promised",
        description: "every automatic promotion is refused",
        edits: &[edit("storage-plan", "failover.rs", "!policy::is_enabled(world, group)", "true")],
    },
    Breakage {
        rule: "PredictedRecovery",
        description: "the PV is never pointed at a promoted copy",
        edits: &[edit(
            "storage-plan",
            "placement/repair.rs",
            "copy.has_volume.then_some(Repair::PointAt(owned))",
            "None",
        )],
    },
    Breakage {
        rule: "PredictedRecovery",
        description: "the failed disk of a data directory causes no failover",
        edits: &[edit(
            "storage-plan",
            "failover.rs",
            "trigger == Trigger::Automatic && self.has_failed_disk(world)",
            "false",
        )],
    },
    Breakage {
        rule: "PredictedLoss",
        description: "risks omits the time for which a node writes until it fences itself",
        edits: &[edit("risks", "data.rs", "loss.extended(time)", "loss")],
    },
    Breakage {
        rule: "ComesToRest",
        description: "a standby copy without a node is recreated for ever",
        edits: &[edit(
            "storage-plan",
            "standby/assignment.rs",
            "copy.spec.node_name != node && is_gone(&copy.spec.node_name)",
            "is_gone(&copy.spec.node_name)",
        )],
    },
    Breakage {
        rule: "Recovers",
        description: "a promoted volume gets no new standby copy",
        edits: &[edit("storage-plan", "standby/assignment.rs", "node == home(world, volume)", "false")],
    },
    Breakage {
        rule: "TakesOver",
        description: "a takeover applies the limits of an automatic promotion",
        edits: &[edit(
            "storage-plan",
            "failover.rs",
            "set.and_then(replication_warning).map(Refusal::Replicated)",
            "refuse_automatic(world, group, synced, now)",
        )],
    },
];

/// Returns the breakages whose rule or description contains the text.
pub(super) fn select(text: &str) -> Vec<&'static Breakage> {
    BREAKAGES
        .iter()
        .filter(|breakage| breakage.rule.contains(text) || breakage.description.contains(text))
        .collect()
}

/// Runs the search's default tier with each bug, which must violate its rule. The bugs stay in the tree.
pub(super) fn run(tree: &Tree, breakages: &[&Breakage]) -> Result<()> {
    for breakage in breakages {
        for edit in breakage.edits {
            let Edit { find, replacement, .. } = edit;
            let is_active = format!("std::env::var({SWITCH:?}).as_deref() == Ok({:?})", breakage.description);
            let switched = format!("(if {is_active} {{ {replacement} }} else {{ {find} }})");
            fs::write(tree.path(edit), tree.replaced(edit, &switched)?)?;
        }
    }
    println!("building the failover search with all breakages in {}", tree.root.display());
    let program = tree.compile(&[&SUITE])?.remove(0);
    let output = test(&program, "")?;
    ensure!(output.status.success(), "the search fails without a breakage:\n{}", output_text(&output));
    println!("\n| what is broken | expected rule | violated rules |\n|---|---|---|");
    let mut missed = Vec::new();
    for Breakage { rule, description, .. } in breakages {
        let output = output_text(&test(&program, description)?);
        let violated = violated_rules(&output);
        if !violated.contains(rule) {
            missed.push(format!("{rule} does not detect that {description}"));
        }
        println!("| {description} | {rule} | {} |", Vec::from_iter(violated).join(", "));
    }
    ensure!(missed.is_empty(), "{}", missed.join("; "));
    Ok(())
}

fn test(program: &Path, breakage: &str) -> Result<Output> {
    let mut test = Command::new(program);
    test.args(["--quiet", "--skip", "full_size"]).env(SWITCH, breakage).env("RUST_BACKTRACE", "0");
    test.output().with_context(|| format!("cannot start {}", program.display()))
}

fn violated_rules(output: &str) -> BTreeSet<&str> {
    output.lines().filter_map(|line| Some(line.strip_prefix("violates ")?.split_once(':')?.0)).collect()
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;
    use crate::root;

    #[test]
    fn every_breakage_applies() {
        let tree = Tree { root: root(), target: PathBuf::new() };
        for edit in BREAKAGES.iter().flat_map(|breakage| breakage.edits) {
            tree.changed(edit).unwrap();
        }
    }

    #[test]
    fn every_rule_has_a_breakage() {
        let checks =
            fs::read_to_string(root().join("crates/plan/storage-plan/tests/failover/checks.rs")).unwrap();
        let variants =
            checks.lines().skip_while(|line| !line.contains("enum Rule")).take_while(|line| *line != "}");
        let variants = variants.map(str::trim).filter(|line| !line.starts_with("//"));
        let rules: BTreeSet<&str> = variants.filter_map(|line| line.strip_suffix(',')).collect();
        assert_eq!(rules, BREAKAGES.iter().map(|breakage| breakage.rule).collect());
    }
}
