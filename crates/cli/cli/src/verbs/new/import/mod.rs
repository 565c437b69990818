//! Imports a running server into a generated database whose template declares a program for that.
//!
//! The program takes each step from the state of the two servers. This module finds the source, keeps its login in a
//! [`Record`], and runs the phases that `templates/README.md` describes.
//!
//! **Invariant: nothing is applied before the program has accepted the source and the target.**

mod check_pod;
mod program;
mod record;
mod source;

use apimachinery::meta::ObjectExt;
use apimachinery::quantity::Quantity;
use explain::import::{REPLACED_BY, State};
use jiff::SignedDuration;
use serde_json::{Value, json};
use templates::{Catalog, Existing, Request};

use super::scaling::is_database;
use crate::api::PatchType;
use crate::error::Error;
use crate::manifests::ResolvedObject;
use crate::session::Session;
use program::{Declaration, Input, Location, Phase, Program, Report};
use record::Record;
use source::Source;

/// The flags that select another mode than `--apply`.
const OTHER_MODES: [&str; 7] =
    ["diff", "offline", "from", "delete", "delete_data", "finish_import", "cancel_import"];
/// Precedes the settings in a record that the database takes from its source.
const ADOPTED_PREFIX: &str = "ADOPTED_";
const ID_LENGTH: usize = 12;

/// The flags of `new` for an import.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct ImportFlags {
    /// Copy a running server into the empty database: sts/NAME, pod/NAME or a URL
    #[arg(long, value_name = "SOURCE", requires = "apply", conflicts_with_all = OTHER_MODES)]
    import_from: Option<String>,
    /// With --import-from, restart the source once if its settings must change
    #[arg(long, requires = "import_from", conflicts_with_all = OTHER_MODES)]
    restart_source: bool,
    /// With --import-from, do not follow the source's writes, but stop them while --finish-import copies everything
    #[arg(long, requires = "import_from", conflicts_with_all = OTHER_MODES)]
    stop_writes: bool,
    /// Block the source's logins for good, copy its last writes, and open the database
    #[arg(long, requires = "app", group = "mode")]
    finish_import: bool,
    /// Discard an unfinished import, and return the source to its earlier state
    #[arg(long, requires = "app", group = "mode")]
    cancel_import: bool,
}

impl ImportFlags {
    pub(super) fn is_given(&self) -> bool {
        self.import_from.is_some() || self.ends_import()
    }

    pub(super) fn ends_import(&self) -> bool {
        self.finish_import || self.cancel_import
    }
}

/// A command that may concern an import.
pub(super) struct Importer<'a> {
    pub(super) session: &'a Session,
    pub(super) request: &'a Request<'a>,
    pub(super) flags: &'a ImportFlags,
    /// The limit for each phase; zero for none.
    pub(super) timeout: SignedDuration,
}

impl Importer<'_> {
    /// Checks and records the requested import, and puts the logins and settings that it brings into `objects`.
    pub(super) async fn before_apply(
        &self,
        catalog: &Catalog,
        existing: Option<&Existing>,
        objects: &mut Vec<ResolvedObject>,
        waits: bool,
    ) -> Result<Option<Record>, Error> {
        let Some(reference) = &self.flags.import_from else { return Ok(None) };
        let Request { app, name, .. } = self.request;
        if !waits {
            return Err(Error::plain("--import-from must wait for the database: omit --wait=false"));
        }
        let set = objects.iter().map(|one| &one.object).find(|object| is_database(object, self.request));
        let Some((set, declaration)) = set.and_then(|set| Some((set, Declaration::of(set)?))) else {
            return Err(Error::plain(format!("--import-from does not apply to {app}: omit it")));
        };
        let source = Source::find(self.session, reference, &declaration, name).await?;
        let mut record = match Record::find(self.session, name).await? {
            Some(record) => self.check_is_same(record, &source)?,
            None => {
                let record = self.check(&source, (set, &declaration), existing, objects).await;
                let record = record.map_err(|error| source.hide_password(error))?;
                record.create(self.session, self.request).await?;
                record
            }
        };
        if self.flags.restart_source {
            record.input.set("RESTART_SOURCE", "true");
        }
        let adopted = record.input.with_prefix(ADOPTED_PREFIX);
        if !adopted.is_empty() {
            let mut request = self.request.clone();
            for (key, value) in adopted {
                request.options.settings.entry(key.to_owned()).or_insert_with(|| Some(value.to_owned()));
            }
            let manifest = catalog.render(&request, existing, super::new_password)?;
            *objects = super::cluster::resolve(self.session, &request, &manifest).await?;
        }
        for secret in objects.iter_mut().filter(|one| is_credentials(one, name)) {
            for (key, value) in record.input.with_prefix(program::SECRET_PREFIX) {
                secret.object["stringData"][key] = value.into();
            }
        }
        Ok(Some(record))
    }

    fn check_is_same(&self, record: Record, source: &Source) -> Result<Record, Error> {
        let changes_method = self.flags.stop_writes && record.input.get("STOP_WRITES").is_empty();
        if record.source() == source.label && !changes_method {
            return Ok(record);
        }
        Err(Error::plain(format!(
            "{} is already importing {}{}: first run {}",
            self.request.name,
            record.source(),
            if changes_method { " without --stop-writes" } else { "" },
            self.command("--cancel-import")
        )))
    }

    /// Runs the phases that change nothing, and passes their findings through the gate.
    async fn check(
        &self,
        source: &Source,
        (set, declaration): (&Value, &Declaration),
        existing: Option<&Existing>,
        objects: &[ResolvedObject],
    ) -> Result<Record, Error> {
        let target = if existing.is_some() { Some(self.deployed().await?) } else { None };
        let mut record = Record { input: source.read(self.session, declaration).await? };
        record.input.set("ID", &super::new_password().to_lowercase()[..ID_LENGTH]);
        let flags = [("RESTART_SOURCE", self.flags.restart_source), ("STOP_WRITES", self.flags.stop_writes)];
        flags.iter().filter(|(_, is_given)| *is_given).for_each(|(key, _)| record.input.set(key, "true"));

        let mut input = self.input(&record, set);
        let credentials = objects.iter().find(|one| is_credentials(one, self.request.name));
        if let Some(secret) = credentials {
            add_options(&mut input, &secret.object, self.request)?;
        }
        let pod = check_pod::start(self.session, self.request, set, objects).await?;
        let report = self.run(declaration, Phase::Check, Location::Pod(&pod), &input).await;
        check_pod::remove(self.session, self.request).await?;
        let Report { mut plan, secret, settings, .. } = self.accept(&record, report?)?;
        for (key, value) in &settings {
            record.input.set(&format!("{ADOPTED_PREFIX}{key}"), value);
        }
        for (key, value) in &secret {
            record.input.set(&format!("{}{key}", program::SECRET_PREFIX), value);
            input.set(&format!("{}{key}", program::SECRET_PREFIX), value);
        }
        if let Some((_, declaration)) = &target {
            self.accept(&record, self.run(declaration, Phase::Vacant, Location::Primary, &input).await?)?;
        }
        if !plan.hazards.is_empty() {
            plan.effects.clear();
        }
        super::gate(&self.session.out, &plan)?;
        Ok(record)
    }

    /// Copies the source into the database, which is ready.
    pub(super) async fn start(&self, record: &Record) -> Result<(), Error> {
        self.advance(record, Phase::Start, State::Copying).await?;
        record.publish(self.session, self.request.name, State::Copied, None).await?;
        self.session.println(format!(
            "{} is closed to clients until you switch over: {}",
            self.request.name,
            self.command("--finish-import")
        ))
    }

    /// Finishes or cancels the import.
    pub(super) async fn end(&self) -> Result<(), Error> {
        let Request { app, name, .. } = self.request;
        let set = self.session.api.find(&self.session.url("statefulsets", name).await?).await?;
        let is_other = set.is_some_and(|set| !templates::belongs_to(&set, app, name));
        let Some(record) = Record::find(self.session, name).await?.filter(|_| !is_other) else {
            let start = self.command("--import-from SOURCE --apply");
            return Err(Error::plain(format!("{name} has no unfinished import: start one with {start}")));
        };
        let (phase, state, [on_source, on_target]) = if self.flags.finish_import {
            let on_source = "its logins are blocked, and stay so if the switch succeeds";
            (Phase::Finish, State::Finishing, [on_source, "it opens to clients"])
        } else {
            let on_source = "it returns to its earlier state, unless the copy has opened";
            (Phase::Cancel, State::Cancelling, [on_source, "the unfinished copy is deleted"])
        };
        let mut plan = stead_api::change::ChangePlan::default();
        plan.add_effect(record.source(), on_source);
        plan.add_effect(format!("sts/{name}"), on_target);
        super::gate(&self.session.out, &plan)?;
        self.advance(&record, phase, state).await?;
        Record::remove(self.session, name).await?;
        match record.input.get(source::SET_KEY) {
            set if set.is_empty() || !self.flags.finish_import => Ok(()),
            set => {
                self.mark_as_replaced(set).await;
                let stop = self.session.suggest(&format!("scale sts/{set} --replicas=0"));
                self.session.println(format!("To stop the old servers and keep their volumes: {stop}"))
            }
        }
    }

    /// Marks the source's StatefulSet. Only advice depends on that, so a failure does not fail the import.
    async fn mark_as_replaced(&self, set: &str) {
        let patch = json!({"metadata": {"annotations": {REPLACED_BY: self.request.name}}});
        if let Ok(url) = self.session.url("statefulsets", set).await {
            self.session.api.patch(&url, PatchType::Merge, &patch).await.ok();
        }
    }

    /// Fails if deleting the database would leave its source blocked, or retaining changes for it.
    pub(super) async fn check_deletion(&self) -> Result<(), Error> {
        let name = self.request.name;
        let set = self.session.api.find(&self.session.url("statefulsets", name).await?).await?;
        match set.as_ref().and_then(|set| set.annotation(explain::import::STATE)).and_then(State::parse) {
            None | Some(State::Cancelling) => check_pod::remove(self.session, self.request).await,
            Some(_) => Err(Error::plain(format!(
                "{name} has an unfinished import: first release its source with {}",
                self.command("--cancel-import")
            ))),
        }
    }

    /// Runs a phase in the primary, and keeps its state and its error where `stead why` finds them.
    async fn advance(&self, record: &Record, phase: Phase, state: State) -> Result<(), Error> {
        let (session, name) = (self.session, self.request.name);
        let (set, declaration) = self.deployed().await?;
        record.publish(session, name, state, None).await?;
        let report = self.run(&declaration, phase, Location::Primary, &self.input(record, &set)).await?;
        if report.is_unstarted() {
            Record::remove(session, name).await?;
        } else if let Some(error) = report.error() {
            record.publish(session, name, state, Some(&error)).await?;
        }
        self.accept(record, report).map(drop)
    }

    async fn run(
        &self,
        declaration: &Declaration,
        phase: Phase,
        location: Location<'_>,
        input: &Input,
    ) -> Result<Report, Error> {
        let program = Program { session: self.session, declaration, phase, location };
        super::steps::within(self.timeout, ("import", "the same command"), program.complete(input)).await
    }

    fn accept(&self, record: &Record, report: Report) -> Result<Report, Error> {
        match report.error() {
            Some(error) => Err(Error::plain(format!("cannot import {}: {error}", record.source()))),
            None => Ok(report),
        }
    }

    /// Returns the StatefulSet in the cluster, and its program.
    async fn deployed(&self) -> Result<(Value, Declaration), Error> {
        let name = self.request.name;
        let set = self.session.api.find(&self.session.url("statefulsets", name).await?).await?;
        set.and_then(|set| Declaration::of(&set).map(|declaration| (set, declaration))).ok_or_else(|| {
            let apply = self.command("--apply");
            Error::plain(format!("sts/{name} is deleted, or too old for an import: first run {apply}"))
        })
    }

    fn input(&self, record: &Record, set: &Value) -> Input {
        let mut input = record.input.clone();
        input.set("NAME", self.request.name);
        input.set("NAMESPACE", self.request.namespace);
        input.set("COMMAND", &self.command(""));
        let size =
            set["spec"]["volumeClaimTemplates"][0]["spec"]["resources"]["requests"]["storage"].as_str();
        let size = size.and_then(|size| Quantity::parse(size).ok()).map_or(0, Quantity::value);
        input.set("SIZE_BYTES", &size.to_string());
        input
    }

    fn command(&self, flags: &str) -> String {
        self.session.suggest(format!("new {} {} {flags}", self.request.app, self.request.name).trim_end())
    }
}

fn is_credentials(object: &ResolvedObject, database: &str) -> bool {
    object.resource.kind == "Secret" && object.name == templates::secret_name(database)
}

/// Adds the keys and the options of the rendered credentials Secret.
fn add_options(input: &mut Input, secret: &Value, request: &Request<'_>) -> Result<(), Error> {
    for (key, value) in templates::secret_values(secret)? {
        input.set(&format!("{}{key}", program::SECRET_PREFIX), &value);
    }
    let rendered = Existing::read(secret, None)?;
    for (key, value) in &rendered.options().parameters {
        input.set(&format!("PARAMETER_{key}"), value);
    }
    for (key, value) in &rendered.options().settings {
        input.set(&format!("SETTING_{key}"), value.as_deref().unwrap_or_default());
    }
    for key in request.options.parameters.keys() {
        input.set(&format!("GIVEN_{key}"), "true");
    }
    Ok(())
}
