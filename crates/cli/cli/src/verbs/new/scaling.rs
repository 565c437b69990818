//! Moves the data between the members of a database whose template has a `scaleCommand`.
//!
//! The template's program takes each step from the state of the database, so the only record is the annotation
//! [`SCALING`], which `stead why` shows.
//!
//! **Invariant: members are removed only after that program has reported them empty.**

use apimachinery::annotations::SCALING;
use apimachinery::meta::ObjectExt;
use apimachinery::partitions::{self, Scaling};
use jiff::SignedDuration;
use serde_json::{Value, json};
use templates::{CONNECT_ANNOTATION, ConnectInfo, Existing, Manifest, Request};

use super::steps;
use crate::api::{PatchType, Url};
use crate::error::Error;
use crate::manifests::ResolvedObject;
use crate::pods;
use crate::remote::{self, Finished};
use crate::session::Session;

/// A request for a number of members, for an existing database that moves its data.
pub(super) struct Scaler<'a> {
    request: &'a Request<'a>,
    program: Vec<String>,
    current: u32,
    wanted: u32,
    /// The limit for each phase; zero for none.
    timeout: SignedDuration,
}

impl<'a> Scaler<'a> {
    pub(super) fn of(
        request: &'a Request<'a>,
        existing: Option<&Existing>,
        manifest: &Manifest,
        timeout: SignedDuration,
    ) -> Option<Self> {
        let set = manifest.objects.iter().find(|object| is_database(object, request))?;
        let program = ConnectInfo::parse(set.annotation(CONNECT_ANNOTATION)?).ok()?.scale_command?;
        Some(Self {
            request,
            program,
            current: existing?.replicas()?,
            wanted: request.options.replicas?,
            timeout,
        })
    }

    fn shrinks(&self) -> bool {
        self.wanted < self.current
    }

    fn arguments(&self) -> String {
        format!("new {} {} --replicas {} --apply", self.request.app, self.request.name, self.wanted)
    }

    /// Fails if a printed manifest would remove members. Returns a warning if it adds some.
    pub(super) fn check_printing(&self) -> Result<Option<String>, Error> {
        let command = format!("stead {} -n {}", self.arguments(), self.request.namespace);
        if self.shrinks() {
            return Err(Error::plain(format!(
                "a manifest with --replicas {} would remove members that have data: run `{command}`, which moves it \
                 first, and print the manifest afterwards",
                self.wanted
            )));
        }
        let warning = format!("Warning: no existing data moves to the new members until you run `{command}`");
        Ok((self.wanted > self.current).then_some(warning))
    }

    /// Lets the API accept the removal of members, until the StatefulSet's spec changes.
    pub(super) async fn permit(
        &self,
        session: &Session,
        objects: &mut [ResolvedObject],
    ) -> Result<(), Error> {
        if self.shrinks()
            && let Some(live) = session.api.find(&self.set_url(session).await?).await?
            && let Some(set) = objects.iter_mut().find(|one| is_database(&one.object, self.request))
        {
            partitions::declare_emptied(&mut set.object, &live);
        }
        Ok(())
    }

    /// Records the change, and empties the members that leave.
    pub(super) async fn before_apply(&self, session: &Session, waits: bool) -> Result<(), Error> {
        if !self.shrinks() {
            let is_needed = waits || self.wanted > self.current || self.recorded(session).await?.is_some();
            return if is_needed { self.record(session).await } else { Ok(()) };
        }
        if !waits {
            return Err(Error::plain(format!(
                "--replicas {} must wait until the data has left the other members: omit --wait=false",
                self.wanted
            )));
        }
        self.run(session, Phase::Check).await?;
        self.record(session).await?;
        self.run(session, Phase::Before).await
    }

    /// Returns the note for a command that does not wait for the new members.
    pub(super) fn remaining_work(&self, session: &Session) -> Option<String> {
        let command = session.suggest(&self.arguments());
        (self.wanted > self.current).then(|| format!("To move data to the new members: {command}"))
    }

    /// Gives the new members their share, and removes the record.
    pub(super) async fn after_rollout(&self, session: &Session) -> Result<(), Error> {
        self.run(session, Phase::After).await?;
        self.annotate(session, None).await
    }

    async fn set_url(&self, session: &Session) -> Result<Url, Error> {
        session.url("statefulsets", self.request.name).await
    }

    async fn recorded(&self, session: &Session) -> Result<Option<Scaling>, Error> {
        let set = session.api.find(&self.set_url(session).await?).await?.unwrap_or_default();
        Ok(set.annotation(SCALING).and_then(Scaling::parse))
    }

    async fn record(&self, session: &Session) -> Result<(), Error> {
        let from = self.recorded(session).await?.map_or(self.current, |earlier| earlier.from);
        self.annotate(session, Some(Scaling { from, to: self.wanted })).await
    }

    async fn annotate(&self, session: &Session, scaling: Option<Scaling>) -> Result<(), Error> {
        let patch =
            json!({"metadata": {"annotations": {SCALING: scaling.map(|scaling| scaling.to_string())}}});
        match session.api.patch(&self.set_url(session).await?, PatchType::Merge, &patch).await {
            // `--apply` also brings back a deleted database.
            Err(error) if !error.is_not_found() => Err(error),
            _ => Ok(()),
        }
    }

    async fn run(&self, session: &Session, phase: Phase) -> Result<(), Error> {
        let resume = session.suggest(&self.arguments());
        let runs = steps::repeat(session, || self.step(session, phase));
        steps::within(self.timeout, ("scaling", &resume), runs).await?.map_err(|reason| {
            Error::plain(format!(
                "cannot scale {} to --replicas {}: {reason}",
                self.request.name, self.wanted
            ))
        })
    }

    /// Runs the program once, in the first pod, which no scale-down removes.
    async fn step(&self, session: &Session, phase: Phase) -> Result<Finished, Error> {
        self.check_not_superseded(session, phase).await?;
        let pod = session.api.get(&session.url("pods", &format!("{}-0", self.request.name)).await?).await?;
        let (container, _) = pods::container(&pod, None)?;
        let command = [&self.program[..], &[phase.as_str().to_owned(), self.wanted.to_string()]].concat();
        let finished = remote::capture(session, &pod, &container, &command).await?;
        self.check_not_superseded(session, phase).await?;
        Ok(finished)
    }

    /// Fails if a later command has requested another number, or has cancelled the removal of members.
    async fn check_not_superseded(&self, session: &Session, phase: Phase) -> Result<(), Error> {
        let is_superseded = match (phase, self.recorded(session).await?) {
            (Phase::Check, _) | (Phase::After, None) => false,
            (Phase::Before, None) => true,
            (_, Some(recorded)) => recorded.to != self.wanted,
        };
        if is_superseded {
            let why = session.suggest(&format!("why sts/{}", self.request.name));
            return Err(Error::plain(format!("another command has taken over the scaling: see {why}")));
        }
        Ok(())
    }
}

/// The program's first argument. `templates/README.md` describes them.
#[derive(Clone, Copy)]
enum Phase {
    Check,
    Before,
    After,
}

impl Phase {
    fn as_str(self) -> &'static str {
        match self {
            Self::Check => "check",
            Self::Before => "before",
            Self::After => "after",
        }
    }
}

pub(super) fn is_database(object: &Value, request: &Request<'_>) -> bool {
    object["kind"] == "StatefulSet" && object.name() == request.name
}
