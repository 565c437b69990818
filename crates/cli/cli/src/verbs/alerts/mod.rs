//! `alerts`: shows alerts, and manages their receivers and silences.

mod add;
mod list;
mod receivers;
mod silence;

use apimachinery::meta::ObjectExt;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use storage_plan::backup::{API_VERSION, SYSTEM_NAMESPACE};

use super::why::items;
use crate::api::{Url, segment};
use crate::error::Error;
use crate::output::{Format, list_of, without_managed_fields};
use crate::session::Session;

const ALERTS: &str = "alerts";
pub(super) const RECEIVERS: &str = "alertreceivers";
const SILENCES: &str = "alertsilences";

/// Flags of `alerts`.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct Alerts {
    #[command(subcommand)]
    action: Option<Action>,
    /// In all namespaces; the default without -n, if you have the permission
    #[arg(short = 'A', long, global = true)]
    all_namespaces: bool,
    /// Output format: json, yaml, name, jsonpath=…
    #[arg(short = 'o', long, value_name = "FORMAT", global = true)]
    output: Option<Format>,
}

#[derive(Clone, Debug, clap::Subcommand)]
enum Action {
    /// Show the alerts (the default)
    #[command(alias = "ls")]
    List,
    /// Add a receiver, and send it a test message
    Add(add::Add),
    /// List the receivers
    Receivers,
    /// Send a test message
    Test {
        /// Name or URL of a receiver; default: all
        receiver: Option<String>,
    },
    /// Remove a receiver
    #[command(alias = "rm")]
    Remove {
        /// Name or URL of the receiver
        receiver: String,
    },
    /// Suppress notifications for a while
    Silence(silence::Silence),
    /// End a silence; without arguments, all silences
    Unsilence(silence::Matcher),
}

impl Alerts {
    pub(crate) async fn run(&self, session: &Session) -> Result<(), Error> {
        let cx = Context { session, flags: self };
        match &self.action {
            None | Some(Action::List) => list::run(&cx).await,
            Some(Action::Add(add)) => add.run(&cx).await,
            Some(Action::Receivers) => receivers::list(&cx).await,
            Some(Action::Test { receiver }) => receivers::test_all(&cx, receiver.as_deref()).await,
            Some(Action::Remove { receiver }) => receivers::remove(&cx, receiver).await,
            Some(Action::Silence(silence)) => silence.run(&cx).await,
            Some(Action::Unsilence(matcher)) => matcher.end(&cx).await,
        }
    }
}

/// The session, with the flags that all subcommands share.
struct Context<'a> {
    session: &'a Session,
    flags: &'a Alerts,
}

impl Context<'_> {
    /// Returns `widest` if it was requested, or if no namespace was and the user has the permission there. Otherwise
    /// returns the session's namespace.
    async fn scope(&self, widest: &'static str, verb: &str, resource: &str) -> Result<&str, Error> {
        if self.flags.all_namespaces {
            return Ok(widest);
        } else if self.session.namespace_is_explicit {
            return Ok(&self.session.namespace);
        }
        let attributes =
            json!({"group": registry::STEAD_GROUP, "resource": resource, "verb": verb, "namespace": widest});
        let is_allowed = self.session.api.is_allowed(&attributes).await?;
        Ok(if is_allowed { widest } else { &self.session.namespace })
    }

    /// Returns the namespace in which to create a receiver or silence.
    async fn home(&self, resource: &str) -> Result<&str, Error> {
        self.scope(SYSTEM_NAMESPACE, "create", resource).await
    }

    /// Lists a resource in a namespace, or in all if it is empty.
    async fn list(&self, resource: &str, namespace: &str) -> Result<Vec<Value>, Error> {
        let list = self.session.api.find(&collection(resource, namespace)).await?;
        let list = list.ok_or_else(|| Error::plain("the server has no alerts: it is not stead"))?;
        let kind = list["kind"].as_str().unwrap_or_default().trim_end_matches("List").to_owned();
        let mut objects = items(list);
        for object in &mut objects {
            (object["apiVersion"], object["kind"]) = (json!(API_VERSION), json!(kind));
        }
        Ok(objects)
    }

    /// Prints `objects` in the requested format, or else `text`.
    fn print(&self, objects: Vec<Value>, text: &str) -> Result<(), Error> {
        match &self.flags.output {
            None | Some(Format::Wide) => self.session.print_report(text),
            Some(Format::Name) => objects.iter().try_for_each(|object| {
                let kind = object["kind"].as_str().unwrap_or_default().to_lowercase();
                self.session.println(format!("{kind}.{}/{}", registry::STEAD_GROUP, object.name()))
            }),
            Some(Format::Data(format)) => self
                .session
                .print(format.print(&list_of(objects.into_iter().map(without_managed_fields).collect()))?),
        }
    }
}

/// Returns the namespace whose receivers the subcommands refer to.
pub(super) async fn receiver_namespace(session: &Session) -> Result<String, Error> {
    Ok(Context { session, flags: &Alerts::default() }.home(RECEIVERS).await?.to_owned())
}

fn collection(resource: &str, namespace: &str) -> Url {
    let scope =
        if namespace.is_empty() { String::new() } else { format!("namespaces/{}/", segment(namespace)) };
    Url::new(format!("/apis/{API_VERSION}/{scope}{resource}"))
}

fn url_of(resource: &str, object: &Value) -> Url {
    collection(&format!("{resource}/{}", segment(object.name())), object.namespace())
}

fn typed<K: DeserializeOwned + Default>(object: &Value) -> K {
    K::deserialize(object).unwrap_or_default()
}

/// Describes what a receiver or silence in this namespace covers.
fn coverage(namespace: &str) -> String {
    if namespace == SYSTEM_NAMESPACE { "the cluster".to_owned() } else { format!("namespace {namespace}") }
}
