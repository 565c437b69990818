//! The context of every command: the API client, the namespace and the output streams.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use parking_lot::Mutex;
use serde_json::Value;
use stead_api::change::ChangePlan;
use stead_console::{Consent, Out, format_error, gate};

use crate::api::{Api, Url};
use crate::command_flags::CommandFlags;
use crate::error::Error;
use crate::output::{escape_terminal, format_json_results};
use crate::resource::{self, Resource};

/// The connection, namespace and streams of a command.
#[derive(Clone)]
pub struct Session {
    /// The API client.
    pub(crate) api: Api,
    /// The namespace to work in.
    pub(crate) namespace: String,
    /// The context of the kubeconfig; empty when it has none.
    pub(crate) context: String,
    /// The input for `-f -`, if it replaces the process's stdin.
    pub(crate) stdin: Option<Vec<u8>>,
    /// Whether the namespace was given on the command line: manifests must then agree with it.
    pub(crate) namespace_is_explicit: bool,
    /// The flags that point suggested commands at the same server.
    pub(crate) flags: CommandFlags,
    /// Standard output.
    pub(crate) out: Out,
    /// Standard error.
    pub(crate) err: Out,
    /// Whether a result object was printed, so that the next one needs a document separator.
    pub(crate) has_reported: Arc<AtomicBool>,
    /// The result objects, buffered for one JSON document.
    reported: Arc<Mutex<Vec<Value>>>,
}

impl Session {
    pub(crate) fn new(
        api: Api,
        namespace: String,
        namespace_is_explicit: bool,
        flags: CommandFlags,
        out: Out,
        err: Out,
    ) -> Self {
        Self {
            api,
            namespace,
            context: String::new(),
            stdin: None,
            namespace_is_explicit,
            flags,
            out,
            err,
            has_reported: Arc::default(),
            reported: Arc::default(),
        }
    }

    /// Creates a session on the standard streams, for work in one namespace of the local server.
    pub fn local(client: kube::Client, namespace: &str, start_command: String) -> Self {
        let api = Api::new(client, "the local server".to_owned(), start_command, Out::stderr());
        Self::new(api, namespace.to_owned(), true, CommandFlags::default(), Out::stdout(), Out::stderr())
    }

    /// Returns a session with the same server and user, in `namespace` if one is given.
    pub(crate) fn with_namespace(&self, namespace: Option<String>, out: Out, err: Out) -> Self {
        let is_explicit = self.namespace_is_explicit || namespace.is_some();
        let namespace = namespace.unwrap_or_else(|| self.namespace.clone());
        let flags = self.flags.clone();
        let session =
            Self::new(self.api.with_warnings_to(err.clone()), namespace, is_explicit, flags, out, err);
        Self { context: self.context.clone(), ..session }
    }

    /// Returns a copy of this session that works in `namespace`.
    pub(crate) fn in_namespace(&self, namespace: &str) -> Self {
        Self { namespace: namespace.to_owned(), namespace_is_explicit: true, ..self.clone() }
    }

    /// Buffers a result object for [`Session::flush_results`].
    pub(crate) fn report(&self, object: Value) {
        self.reported.lock().push(object);
    }

    /// Prints the buffered result objects.
    pub(crate) fn flush_results(&self) -> Result<(), Error> {
        let objects = std::mem::take(&mut *self.reported.lock());
        format_json_results(objects).map_or(Ok(()), |text| self.print(text))
    }

    /// Prints a line to stdout.
    pub(crate) fn println(&self, text: impl AsRef<str>) -> Result<(), Error> {
        Ok(self.out.line(text.as_ref())?)
    }

    /// Writes text to stdout as it is.
    pub(crate) fn print(&self, text: impl AsRef<str>) -> Result<(), Error> {
        Ok(self.out.write(text.as_ref().as_bytes())?)
    }

    /// Prints untrusted text to stdout, escaping control characters (CVE-2021-25743).
    pub(crate) fn print_escaped(&self, text: impl AsRef<str>) -> Result<(), Error> {
        self.print(escape_terminal(text.as_ref()))
    }

    /// Like [`Session::print_escaped`], for a report whose times a terminal shows in the local zone.
    pub(crate) fn print_report(&self, text: impl AsRef<str>) -> Result<(), Error> {
        self.print_escaped(stead_console::local_times(text.as_ref()))
    }

    /// Hides a redirected stdout from other users. Call it before creating or printing a credential.
    pub(crate) fn restrict_stdout(&self) -> Result<(), Error> {
        if !self.out.is_standard() {
            return Ok(());
        }
        stead_console::restrict_stdout().map_err(|error| Error::plain(format_error(&error)))
    }

    /// Prints the effects of a plan to stderr, and fails if it has a hazard.
    pub(crate) fn check_hazards(&self, plan: &ChangePlan) -> Result<(), Error> {
        gate(&self.err, plan, Consent::Given).map_err(|error| Error::plain(format_error(&error)))
    }

    /// Prints a line to stderr.
    pub(crate) fn eprintln(&self, text: impl AsRef<str>) -> Result<(), Error> {
        Ok(self.err.line(text.as_ref())?)
    }

    /// Returns the command line that runs `stead ARGS` against this session's server and namespace.
    pub(crate) fn suggest(&self, args: &str) -> String {
        let namespace =
            if self.namespace_is_explicit { format!(" -n {}", self.namespace) } else { String::new() };
        format!("{} {args}{namespace}", self.flags.program())
    }

    /// Returns the URL of an object in this session's namespace.
    pub(crate) async fn url(&self, resource: &str, name: &str) -> Result<Url, Error> {
        Ok(self.resource(resource).await?.url(&self.namespace, name))
    }

    /// Resolves a name such as `sts` or `statefulsets.apps`, from the built-in table or by discovery.
    pub(crate) async fn resource(&self, word: &str) -> Result<Resource, Error> {
        // Operators also define kinds such as Backup, and discovery prefers theirs.
        let is_unambiguous =
            |kind: &&registry::Kind| kind.group != registry::STEAD_GROUP || word.contains('.');
        if let Some(kind) = registry::by_name(word).filter(is_unambiguous) {
            return Ok(Resource::from(kind));
        }
        let all = resource::discover(&self.api).await?;
        if let Some(found) = all.iter().find(|resource| resource.matches_name(word)) {
            return Ok(found.clone());
        }
        // `certificates.v1alpha2.cert-manager.io`
        if let Some((version, group)) = word.split_once('.').and_then(|(_, rest)| rest.split_once('.')) {
            let others = resource::discover_group_version(&self.api, group, version).await?;
            if let Some(found) = others.into_iter().find(|resource| resource.matches_name(word)) {
                return Ok(found);
            }
        }
        Err(resource::unknown_resource_type(&all, word))
    }

    /// Resolves an object's `apiVersion` and `kind`.
    pub(crate) async fn resource_of(&self, object: &Value) -> Result<Resource, Error> {
        let text = |field: &str| object[field].as_str().unwrap_or_default();
        let (api_version, kind) = (text("apiVersion"), text("kind"));
        if let Some(kind) = registry::by_gvk(api_version, kind) {
            return Ok(Resource::from(kind));
        }
        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
        let offered = resource::discover_group_version(&self.api, group, version).await?;
        match offered.into_iter().find(|resource| resource.kind == kind) {
            Some(found) => Ok(found),
            None => Err(resource::unknown_kind(&resource::discover(&self.api).await?, api_version, kind)),
        }
    }
}

/// Counts the failures of a command that continues after errors.
#[derive(Default)]
pub(crate) struct Failures(usize);

impl Failures {
    /// Returns the value of a success, or prints and counts a failure. A closed output pipe is returned as an error.
    pub(crate) fn record<T>(
        &mut self,
        session: &Session,
        result: Result<T, Error>,
    ) -> Result<Option<T>, Error> {
        match result {
            Ok(value) => Ok(Some(value)),
            Err(error @ (Error::Exit(_) | Error::NotRunning { .. } | Error::Unreachable(_))) => Err(error),
            Err(error) => {
                self.0 += 1;
                session.eprintln(error.to_string())?;
                Ok(None)
            }
        }
    }

    /// Whether there was a failure so far.
    pub(crate) fn any(&self) -> bool {
        self.0 > 0
    }

    /// The command's outcome.
    pub(crate) fn into_result(self) -> Result<(), Error> {
        if self.0 == 0 { Ok(()) } else { Err(Error::Exit(1)) }
    }
}
