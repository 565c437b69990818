//! The check through which every command passes before it changes or removes data.

use anyhow::{Result, bail};
use stead_api::change::{ChangePlan, Choice, Hazard};

use crate::Out;
use crate::advice::quoted;
use crate::prompt::confirm;

/// The user's response to a plan, as far as the flags give it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Consent {
    /// The user is asked at a terminal. A script fails.
    Ask,
    /// The effects are confirmed, by `--yes` or because the command never asks. That accepts no hazard.
    Given,
}

impl Consent {
    /// Returns the consent of a command with a `--yes` flag.
    pub fn from_yes(yes: bool) -> Self {
        if yes { Self::Given } else { Self::Ask }
    }
}

/// Prints the effects of a plan, and returns once the command may perform them. A dry run passes [`Consent::Given`].
///
/// # Errors
///
/// Fails if the plan has a hazard, with the command for each choice, or if the user does not confirm.
pub fn gate(out: &Out, plan: &ChangePlan, consent: Consent) -> Result<()> {
    for effect in &plan.effects {
        writeln!(out, "  {effect}");
    }
    if !plan.hazards.is_empty() {
        bail!("nothing was changed: {}", describe_hazards(out, &plan.hazards));
    }
    match consent {
        Consent::Ask => confirm(out),
        Consent::Given => Ok(()),
    }
}

/// Returns the hazards, with the command for each choice.
pub fn describe_hazards(out: &Out, hazards: &[Hazard]) -> String {
    // The web UI runs commands inside a process that has other arguments.
    let command: Option<Vec<String>> = out
        .is_standard()
        .then(|| std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned()).collect());
    refusal(hazards, command.as_deref())
}

fn refusal(hazards: &[Hazard], command: Option<&[String]>) -> String {
    let mut lines = Vec::new();
    for hazard in hazards {
        lines.push(hazard.message.clone());
        for choice in &hazard.choices {
            lines.push(format!("  {}  # {}", with_choice(command, choice), choice.result));
        }
    }
    lines.join("\n")
}

/// Returns the command with the arguments of a choice, which precede any `--`.
fn with_choice(command: Option<&[String]>, choice: &Choice) -> String {
    let (verb, words) = command.map_or(("add", &[][..]), |words| ("stead", words));
    let end_of_flags = words.iter().position(|word| word == "--").unwrap_or(words.len());
    let (flags, rest) = words.split_at(end_of_flags);
    let arguments: Vec<String> =
        flags.iter().chain(&choice.arguments).chain(rest).map(|word| quoted(word)).collect();
    format!("{verb} {}", arguments.join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hazard() -> Hazard {
        Hazard::new("MigratedDatabase", "sts/db may have a newer schema")
            .with_choice(&["--include", "sts/db"], "restores it too")
            .with_choice(&["--alone"], "keeps its data")
    }

    #[test]
    fn yes_confirms_effects_but_no_hazard() {
        let mut plan = ChangePlan::default();
        plan.add_effect("pvc/data", "its data is replaced");
        gate(&Out::null(), &plan, Consent::Given).unwrap();
        let unconfirmed = gate(&Out::null(), &plan, Consent::Ask).unwrap_err();
        assert_eq!(unconfirmed.to_string(), "nothing was changed: confirm with --yes");

        plan.hazards.push(hazard());
        let refused = gate(&Out::null(), &plan, Consent::Given).unwrap_err().to_string();
        assert!(refused.ends_with("\n  add --alone  # keeps its data"), "{refused}");
    }

    #[test]
    fn refusal_has_a_command_to_paste_for_each_choice() {
        let command = ["restore", "web", "--at", "yesterday 18:00", "--", "true"].map(str::to_owned);
        let expected = "sts/db may have a newer schema
  stead restore web --at 'yesterday 18:00' --include sts/db -- true  # restores it too
  stead restore web --at 'yesterday 18:00' --alone -- true  # keeps its data";
        assert_eq!(refusal(&[hazard()], Some(&command)), expected);
    }
}
