//! `new`: generates the manifest of a database from a template, and optionally applies it.

mod accounts;
mod changes;
mod cluster;
mod delete;
mod files;
mod import;
mod members;
mod scaling;
mod steps;
mod storage_class;
mod user_secrets;
mod wait;

use std::path::PathBuf;

use jiff::SignedDuration;
use rand::distr::{Alphanumeric, SampleString};
use serde_json::Value;
use stead_api::change::{ChangePlan, Hazard};
use stead_console::{Consent, Out};
use templates::{Catalog, Existing, Manifest, Options, Request};

use crate::duration;
use crate::error::Error;
use crate::manifests::ResolvedObject;
use crate::session::Session;
use changes::Changes;
use import::{ImportFlags, Importer};
use scaling::Scaler;

const PASSWORD_LENGTH: usize = 32;

/// Flags of `new`.
#[derive(Clone, Debug, clap::Args)]
pub struct New {
    /// The application, such as postgres or ingress; omit it to list all with their defaults and parameters
    app: Option<String>,
    /// The database's name; ingress needs none. An existing database keeps its passwords, and the options that you omit
    name: Option<String>,
    /// The number of servers
    #[arg(long, value_name = "N")]
    replicas: Option<u32>,
    /// The size of each server's volume
    #[arg(long)]
    size: Option<String>,
    /// The memory of each server; the database's settings follow it
    #[arg(long, value_name = "SIZE")]
    memory: Option<String>,
    /// The CPU request of each server; 100m by default
    #[arg(long, value_name = "CORES")]
    cpu: Option<String>,
    /// The StorageClass of the volumes
    #[arg(long, value_name = "NAME")]
    storage_class: Option<String>,
    /// Another tag or a mirror of the template's image
    #[arg(long)]
    image: Option<String>,
    /// Accept clients from outside the namespace and the cluster
    #[arg(long, value_name = "TYPE", num_args = 0..=1, require_equals = true, default_missing_value = "LoadBalancer", value_parser = ["LoadBalancer", "NodePort", "none"])]
    expose: Option<String>,
    /// Like --expose, but only for the clients in this range, such as 192.0.2.0/24; can be repeated
    #[arg(long, value_name = "CIDR", value_delimiter = ',')]
    expose_to: Option<Vec<String>>,
    /// With --expose, also accept reads on the next port, such as 5433
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    expose_reads: Option<bool>,
    /// A further DNS name or IP address for the certificate; can be repeated
    #[arg(long, value_delimiter = ',')]
    host: Option<Vec<String>>,
    /// The issuer of the certificate; other clusters need cert-manager
    #[arg(long, value_name = "ISSUER", value_parser = ["stead", "cert-manager"])]
    tls: Option<String>,
    /// Set a parameter of the template; can be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_parameter)]
    set: Vec<(String, String)>,
    /// Set any setting of the engine, such as work_mem=64MB, or remove it with KEY-; can be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_setting)]
    setting: Vec<(String, Option<String>)>,
    #[command(flatten)]
    accounts: accounts::AccountFlags,
    /// Show what --apply would change, without changing it
    #[arg(long, requires = "app", group = "mode")]
    diff: bool,
    /// Continue although the manifest lacks your own edits of the generated objects
    #[arg(long)]
    discard_edits: bool,
    /// Apply the manifest instead of printing it
    #[arg(long, requires = "app", group = "mode")]
    apply: bool,
    /// Delete the database, but keep its volumes and passwords, so that --apply brings it back
    #[arg(long, requires = "app", group = "mode")]
    delete: bool,
    /// Delete the database with its volumes and passwords
    #[arg(long, requires = "app", group = "mode")]
    delete_data: bool,
    #[command(flatten)]
    import: ImportFlags,
    /// With --apply, wait until the database is ready
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_value_t = true, default_missing_value = "true", require_equals = true, action = clap::ArgAction::Set)]
    wait: bool,
    /// How long to wait; 0 waits forever
    #[arg(long, value_name = "TIME", default_value = "0s", value_parser = duration::parse)]
    timeout: SignedDuration,
    /// Generate new passwords without checking the cluster for existing ones
    #[arg(long, group = "mode")]
    offline: bool,
    /// Take the passwords and options from an earlier manifest instead of the cluster
    #[arg(long, value_name = "FILE", group = "mode")]
    from: Option<PathBuf>,
    /// A directory with further templates
    #[arg(long, value_name = "DIR", env = "STEAD_TEMPLATES", hide_env_values = true)]
    templates: Option<PathBuf>,
    /// `--namespace`, which is also needed without a kubeconfig.
    #[arg(from_global)]
    namespace: Option<String>,
}

impl New {
    pub(crate) async fn run(&self, session: Result<Session, Error>) -> Result<(), Error> {
        self.accounts.check(self)?;
        let catalog = files::catalog(self.templates.as_deref())?;
        let out = session.as_ref().map_or_else(|_| Out::stdout(), |session| session.out.clone());
        let Some(app) = &self.app else {
            let apps = catalog.apps().map(|app| catalog.describe(app)).collect::<Result<Vec<_>, _>>()?;
            return Ok(out.write(crate::align_columns(&apps.join("\n"), 3).as_bytes())?);
        };
        let addon = catalog.addon_name(app)?;
        let name = self.name.as_ref().or(addon.as_ref());
        let name =
            name.ok_or_else(|| Error::plain(format!("the database needs a name: stead new {app} NAME")))?;
        let addon_namespace = addon.as_ref().map(|_| templates::ADDON_NAMESPACE.to_owned());
        let session = session.map(|session| match addon_namespace.clone() {
            None => session,
            namespace => session.with_namespace(namespace, session.out.clone(), session.err.clone()),
        });
        let saved = self.from.as_deref().map(|path| files::read_manifest(path, name)).transpose()?;
        let (existing, saved_namespace) = saved.unzip();
        let namespace = self.namespace.clone().or(saved_namespace.flatten()).or(addon_namespace);
        let namespace = namespace.or_else(|| Some(session.as_ref().ok()?.namespace.clone()));
        let request = Request {
            app,
            name,
            namespace: namespace.as_deref().unwrap_or("default"),
            options: self.options(),
        };
        catalog.check_names(&request)?;
        let manifest = match session {
            _ if self.offline || existing.is_some() => {
                if let Some(path) = self.from.as_ref().filter(|_| !self.discard_edits) {
                    check_hazards(&out, Vec::from_iter(files::find_edits(path, &request)?))?;
                }
                let manifest = catalog.render(&request, existing.as_ref(), new_password)?;
                if let Some(scaler) = Scaler::of(&request, existing.as_ref(), &manifest, self.timeout)
                    && let Some(warning) = scaler.check_printing()?
                {
                    eprintln!("{warning}");
                }
                manifest
            }
            session if self.import.ends_import() => return self.importer(&session?, &request).end().await,
            // No cluster is configured. One that is configured but unreachable is an error.
            Err(Error::NotRunning { cause, .. } | Error::NoKubeconfig(cause))
                if !(self.apply || self.diff || self.delete || self.delete_data) =>
            {
                let manifest = catalog.render(&request, None, new_password)?;
                if addon.is_none() {
                    eprintln!("Warning: {cause}, so this manifest is for a new database, with new passwords");
                }
                manifest
            }
            session if self.delete || self.delete_data => {
                return self.delete(&session?, &catalog, &request).await;
            }
            session => return self.run_on_cluster(&session?, &catalog, &request).await,
        };
        print(&out, &manifest)
    }

    async fn delete(&self, session: &Session, catalog: &Catalog, request: &Request<'_>) -> Result<(), Error> {
        let existing = cluster::find_existing(session, request).await?;
        let Some(existing) = existing.filter(|existing| existing.app() == request.app) else {
            return Err(Error::plain(format!(
                "the namespace {} has no {} named {:?} that stead new has created",
                request.namespace, request.app, request.name
            )));
        };
        self.importer(session, request).check_deletion().await?;
        delete::run(session, request, &regenerate(catalog, request, &existing), self.delete_data).await
    }

    async fn run_on_cluster(
        &self,
        session: &Session,
        catalog: &Catalog,
        request: &Request<'_>,
    ) -> Result<(), Error> {
        let existing = cluster::find_existing(session, request).await?;
        let manifest = catalog.render(request, existing.as_ref(), new_password)?;
        cluster::check_conflicts(session, request, &manifest, existing.is_none()).await?;
        let scaler = Scaler::of(request, existing.as_ref(), &manifest, self.timeout);
        let prints = !self.apply && !self.diff;
        if prints
            && let Some(scaler) = &scaler
            && let Some(warning) = scaler.check_printing()?
        {
            session.eprintln(warning)?;
        }
        let mut hazards = self.find_hazards(session, catalog, request, existing.as_ref(), &manifest).await?;
        members::warn_about_majority(session, &manifest).await?;
        let previous =
            existing.as_ref().map(|existing| regenerate(catalog, request, existing)).unwrap_or_default();
        let preview = async || {
            let mut objects = cluster::resolve(session, request, &manifest).await?;
            if let Some(scaler) = &scaler {
                scaler.permit(session, &mut objects).await?;
            }
            Ok::<_, Error>((Changes::preview(session, &objects, &previous).await?, objects))
        };
        if prints {
            // Printing needs neither the permission to write, nor the kinds of the manifest.
            if existing.is_some()
                && let Ok((changes, _)) = preview().await
            {
                hazards.extend(changes.hazard().filter(|_| !self.discard_edits));
            }
            check_hazards(&session.out, hazards)?;
            return print(&session.out, &manifest);
        }
        // The dry runs may fail for the same reason, with a less useful message.
        if self.apply {
            check_hazards(&session.out, std::mem::take(&mut hazards))?;
        }
        let (changes, mut objects) = preview().await?;
        hazards.extend(changes.hazard().filter(|_| !self.discard_edits));
        if self.diff {
            session.print_escaped(changes.diff())?;
            return hazards
                .iter()
                .try_for_each(|hazard| session.eprintln(format!("Warning: {}", hazard.message)));
        }
        check_hazards(&session.out, hazards)?;
        accounts::prepare(session, request, &manifest).await?;
        let importer = self.importer(session, request);
        let import = importer.before_apply(catalog, existing.as_ref(), &mut objects, self.wait).await?;
        if let Some(scaler) = &scaler {
            scaler.before_apply(session, self.wait).await?;
            scaler.permit(session, &mut objects).await?;
        }
        cluster::apply(session, &objects, existing.is_none()).await?;
        user_secrets::update(session, request, &manifest).await?;
        cluster::report_leftovers(session, &previous, &manifest).await?;
        if let Some(import) = import {
            wait::until_ready(session, request, &objects, false, self.timeout).await?;
            return importer.start(&import).await;
        }
        self.finish(session, catalog, request, &manifest, &objects, scaler).await
    }

    fn importer<'a>(&'a self, session: &'a Session, request: &'a Request<'a>) -> Importer<'a> {
        Importer { session, request, flags: &self.import, timeout: self.timeout }
    }

    /// Returns the hazards that follow from the state of the cluster.
    async fn find_hazards(
        &self,
        session: &Session,
        catalog: &Catalog,
        request: &Request<'_>,
        existing: Option<&Existing>,
        manifest: &Manifest,
    ) -> Result<Vec<Hazard>, Error> {
        let mut hazards = Vec::new();
        if let Some(reason) = members::unsafe_scale_down(session, request, existing).await? {
            hazards.push(Hazard::new("UnsafeScaleDown", reason));
        }
        // The user may create the class and the Secrets before applying a printed manifest.
        if let Some(class) = self.storage_class.as_ref().filter(|class| !class.is_empty())
            && let Some(reason) = storage_class::problem(session, class).await?
        {
            if self.apply {
                return Err(Error::plain(reason));
            }
            session.eprintln(format!("Warning: {reason}"))?;
        }
        hazards.extend(cluster::find_missing_key(session, catalog, request, manifest, self.apply).await?);
        Ok(hazards)
    }

    /// Waits until the applied objects are ready, and the data has moved.
    async fn finish(
        &self,
        session: &Session,
        catalog: &Catalog,
        request: &Request<'_>,
        manifest: &Manifest,
        objects: &[ResolvedObject],
        scaler: Option<Scaler<'_>>,
    ) -> Result<(), Error> {
        if !self.wait {
            let note = scaler.and_then(|scaler| scaler.remaining_work(session));
            return note.map_or(Ok(()), |note| session.println(note));
        }
        let is_addon = catalog.addon_name(request.app)?.is_some();
        wait::until_ready(session, request, objects, is_addon, self.timeout).await?;
        if let Some(scaler) = scaler {
            scaler.after_rollout(session).await?;
        }
        if is_addon {
            return session.println(format!("{} is ready", request.name));
        }
        cluster::settle_services(session, catalog, request, manifest).await?;
        accounts::finish(session, request, manifest, &self.accounts, self.timeout).await?;
        wait::print_results(session, request).await?;
        let connect = session.suggest(&format!("connect {}", request.name));
        session.println(format!("{} is ready: {connect}", request.name))
    }

    fn options(&self) -> Options {
        let without_empty =
            |list: &Vec<String>| list.iter().filter(|entry| !entry.is_empty()).cloned().collect();
        let source_ranges: Option<Vec<String>> = self.expose_to.as_ref().map(without_empty);
        let has_ranges = source_ranges.as_ref().is_some_and(|ranges| !ranges.is_empty());
        let service_type = self.expose.as_ref().map(|kind| kind.replace("none", "ClusterIP"));
        Options {
            replicas: self.replicas,
            size: self.size.clone(),
            memory: self.memory.clone(),
            cpu: self.cpu.clone(),
            storage_class: self.storage_class.clone(),
            image: self.image.clone(),
            service_type: service_type.or_else(|| has_ranges.then(|| "LoadBalancer".to_owned())),
            source_ranges,
            expose_reads: self.expose_reads,
            tls: self.tls.clone(),
            hosts: self.host.as_ref().map(without_empty),
            parameters: self.set.iter().cloned().collect(),
            settings: self.setting.iter().cloned().collect(),
            account_change: self.accounts.change(),
        }
    }
}

/// Passes a plan through the gate. The flags of `new` state its effects, so it never asks.
fn gate(out: &Out, plan: &ChangePlan) -> Result<(), Error> {
    stead_console::gate(out, plan, Consent::Given).map_err(|error| Error::plain(format!("{error:#}")))
}

fn check_hazards(out: &Out, hazards: Vec<Hazard>) -> Result<(), Error> {
    gate(out, &ChangePlan { effects: Vec::new(), hazards })
}

/// Prints a manifest. If it has passwords, only the owner can read the file that receives it.
fn print(out: &Out, manifest: &Manifest) -> Result<(), Error> {
    if manifest.objects.iter().any(|object| object["kind"] == "Secret" && object["stringData"].is_object()) {
        stead_console::restrict_stdout().map_err(|error| Error::plain(format!("{error:#}")))?;
    }
    Ok(out.write(manifest.text.as_bytes())?)
}

/// Returns the label selector of a database's objects.
fn selector(request: &Request<'_>) -> String {
    format!("app.kubernetes.io/name={},app.kubernetes.io/instance={}", request.app, request.name)
}

/// Returns the objects for the recorded options, or none if the template now rejects those.
fn regenerate(catalog: &Catalog, request: &Request<'_>, existing: &Existing) -> Vec<Value> {
    let request = Request { options: Options::default(), ..*request };
    catalog
        .render(&request, Some(existing), new_password)
        .map(|manifest| manifest.objects)
        .unwrap_or_default()
}

fn parse_parameter(text: &str) -> Result<(String, String), &'static str> {
    let (key, value) = text.split_once('=').ok_or("use the form KEY=VALUE")?;
    Ok((key.to_owned(), value.to_owned()))
}

fn parse_setting(text: &str) -> Result<(String, Option<String>), &'static str> {
    match (text.split_once('='), text.strip_suffix('-')) {
        (Some((key, value)), _) => Ok((key.to_owned(), Some(value.to_owned()))),
        (None, Some(key)) => Ok((key.to_owned(), None)),
        (None, None) => Err("use the form KEY=VALUE, or KEY- to remove a setting"),
    }
}

fn new_password() -> String {
    Alphanumeric.sample_string(&mut rand::rng(), PASSWORD_LENGTH)
}
