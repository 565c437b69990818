//! Runs a template's import program, and reads its report.

use std::collections::BTreeMap;
use std::io;

use apimachinery::meta::ObjectExt;
use base64::prelude::{BASE64_STANDARD, Engine};
use serde::Deserialize;
use serde_json::Value;
use stead_api::change::{ChangePlan, Choice, Hazard};
use templates::CONNECT_ANNOTATION;

use super::source;
use crate::error::Error;
use crate::session::Session;
use crate::verbs::new::steps::{Steps, UNFINISHED};
use crate::{pods, remote};

/// Precedes the keys of the credentials Secret in an [`Input`].
pub(super) const SECRET_PREFIX: &str = "SECRET_";
/// The exit code of a refusal after which no import exists (`EX_NOPERM`).
const UNSTARTED: u8 = 77;

/// The key `import` of a StatefulSet's annotation [`CONNECT_ANNOTATION`].
#[derive(Debug, Deserialize)]
pub(super) struct Declaration {
    command: Vec<String>,
    /// The schemes of the engine's URLs.
    pub(super) schemes: Vec<String>,
    /// The engine's default port.
    pub(super) port: u16,
    /// The variables of a stock container that describe its login.
    pub(super) variables: Vec<String>,
    /// The Service for writes.
    #[serde(skip)]
    service: String,
}

impl Declaration {
    pub(super) fn of(set: &Value) -> Option<Self> {
        let connect = apimachinery::yaml::parse(set.annotation(CONNECT_ANNOTATION)?).ok()?.pop()?;
        let service = connect["service"].as_str()?.to_owned();
        Some(Self { service, ..Self::deserialize(&connect["import"]).ok()? })
    }
}

/// The values that the program reads from stdin, where other processes cannot see the passwords.
#[derive(Clone, Default)]
pub(super) struct Input(pub(super) BTreeMap<String, String>);

impl Input {
    /// Returns a value, which is empty if the key is absent.
    pub(super) fn get(&self, key: &str) -> &str {
        self.0.get(key).map_or("", String::as_str)
    }

    pub(super) fn set(&mut self, key: &str, value: &str) {
        self.0.insert(key.to_owned(), value.to_owned());
    }

    pub(super) fn with_prefix(&self, prefix: &str) -> Vec<(&str, &str)> {
        self.0.iter().filter_map(|(key, value)| Some((key.strip_prefix(prefix)?, value.as_str()))).collect()
    }

    fn encode(&self) -> String {
        self.0.iter().map(|(key, value)| format!("{key}={value}\0")).collect()
    }
}

/// The program's argument.
#[derive(Clone, Copy)]
pub(super) enum Phase {
    Check,
    Vacant,
    Start,
    Finish,
    Cancel,
}

impl Phase {
    fn as_str(self) -> &'static str {
        match self {
            Self::Check => "check",
            Self::Vacant => "vacant",
            Self::Start => "start",
            Self::Finish => "finish",
            Self::Cancel => "cancel",
        }
    }
}

/// Where the program runs.
#[derive(Clone, Copy)]
pub(super) enum Location<'a> {
    Pod(&'a Value),
    /// The pod that the Service for writes selects at the time of each run.
    Primary,
}

/// The findings of one run.
#[derive(Debug, Default)]
pub(super) struct Report {
    exit_code: u8,
    errors: Vec<String>,
    pub(super) plan: ChangePlan,
    /// New values for the credentials Secret.
    pub(super) secret: BTreeMap<String, String>,
    /// The engine's settings that the database needs for this source.
    pub(super) settings: BTreeMap<String, String>,
}

impl Report {
    /// Returns the reason of a refusal.
    pub(super) fn error(&self) -> Option<String> {
        match self.exit_code {
            0 => None,
            code if self.errors.is_empty() => Some(format!("the import's program exited with code {code}")),
            _ => Some(self.errors.join("\n")),
        }
    }

    pub(super) fn is_unstarted(&self) -> bool {
        self.exit_code == UNSTARTED
    }

    /// Records a line of output. Returns it if it is progress.
    fn read<'a>(&mut self, line: &'a str) -> Option<&'a str> {
        let Some((kind, text)) = line.strip_prefix("stead.dev/").and_then(|rest| rest.split_once(": "))
        else {
            return Some(line);
        };
        match kind {
            "error" => self.errors.push(text.to_owned()),
            "hazard" => self.plan.hazards.push(Hazard::new("Import", text)),
            "choice" => {
                let (arguments, result) = text.split_once(" # ")?;
                let arguments = arguments.split_whitespace().map(str::to_owned).collect();
                self.plan.hazards.last_mut()?.choices.push(Choice { arguments, result: result.to_owned() });
            }
            "effect" => {
                let (object, change) = text.split_once(": ")?;
                self.plan.add_effect(object, change);
            }
            "setting" => {
                let (key, value) = text.split_once('=')?;
                self.settings.insert(key.to_owned(), value.to_owned());
            }
            "secret" => {
                let (key, value) = text.split_once('=')?;
                let value = String::from_utf8(BASE64_STANDARD.decode(value).ok()?).ok()?;
                self.secret.insert(key.to_owned(), value);
            }
            _ => return Some(line),
        }
        None
    }
}

/// One phase of the program.
pub(super) struct Program<'a> {
    pub(super) session: &'a Session,
    pub(super) declaration: &'a Declaration,
    pub(super) phase: Phase,
    pub(super) location: Location<'a>,
}

impl Program<'_> {
    /// Runs the program until it completes the phase or refuses.
    pub(super) async fn complete(&self, input: &Input) -> Result<Report, Error> {
        let mut steps = Steps::new(self.session);
        loop {
            let mut report = Report::default();
            let run = self.run(input.clone(), &mut steps, &mut report).await;
            if let Some(exit_code) = steps.settle(run).await? {
                return Ok(Report { exit_code, ..report });
            }
        }
    }

    async fn run(&self, mut input: Input, steps: &mut Steps<'_>, report: &mut Report) -> Result<u8, Error> {
        let Some(pod) = self.find_pod().await? else {
            steps.report(&format!("waiting for a primary: see {}", self.session.suggest("why")))?;
            return Ok(UNFINISHED);
        };
        source::update_address(self.session, &mut input).await?;
        let (container, _) = pods::container(&pod, None)?;
        let command = [&self.declaration.command[..], &[self.phase.as_str().to_owned()]].concat();
        let mut pending = Vec::new();
        let output = async |data: &[u8]| {
            pending.extend_from_slice(data);
            while let Some(end) = pending.iter().position(|byte| *byte == b'\n') {
                let line = Vec::from_iter(pending.drain(..=end));
                if let Some(progress) = report.read(String::from_utf8_lossy(&line).trim_end()) {
                    steps.report(progress).map_err(|error| io::Error::other(error.to_string()))?;
                }
            }
            Ok(())
        };
        remote::feed(self.session, (&pod, &container), &command, input.encode().as_bytes(), output).await
    }

    async fn find_pod(&self) -> Result<Option<Value>, Error> {
        let session = self.session;
        let is_running = |pod: &Value| pod["status"]["phase"] == "Running" && !pod.is_terminating();
        if let Location::Pod(pod) = self.location {
            let current = session.api.find(&session.url("pods", pod.name()).await?).await?;
            let stopped = || Error::plain(format!("pod/{} has stopped: run this command again", pod.name()));
            return current.filter(is_running).ok_or_else(stopped).map(Some);
        }
        let service = session.api.get(&session.url("services", &self.declaration.service).await?).await?;
        let Some(selector) = pods::selector_of(&service) else { return Ok(None) };
        let url = session.resource("pods").await?.collection(Some(&session.namespace));
        let list = session.api.get(&url.with("labelSelector", selector.to_string())).await?;
        Ok(list["items"].as_array().into_iter().flatten().find(|pod| is_running(pod)).cloned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn findings_and_passwords_are_not_progress() {
        let lines = [
            "copying",
            "stead.dev/hazard: wal_level is replica",
            "stead.dev/choice: --set a=b # sets a",
            "stead.dev/effect: postgres://db:5432: it restarts",
            "stead.dev/secret: password=YT0KYg==",
            "stead.dev/secret: malformed",
        ];
        let mut report = Report::default();
        assert_eq!(Vec::from_iter(lines.into_iter().filter_map(|line| report.read(line))), ["copying"]);
        let hazard = Hazard::new("Import", "wal_level is replica").with_choice(&["--set", "a=b"], "sets a");
        assert_eq!(report.plan.hazards, [hazard]);
        assert_eq!(report.plan.effects[0].object, "postgres://db:5432");
        assert_eq!(report.secret, [("password".to_owned(), "a=\nb".to_owned())].into());
    }
}
