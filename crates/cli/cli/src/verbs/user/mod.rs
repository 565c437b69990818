//! `user`: manages people's access. A user is a ServiceAccount and a binding with the same name.
//!
//! Unlike a client certificate, a token contains its account's uid, so deleting the account revokes it permanently.

mod add;
mod isolation;
mod kubeconfig;
mod scope;

use apimachinery::meta::ObjectExt;
use registry::rbac::USER_ACCOUNT_PREFIX;
use serde_json::{Value, json};

use crate::error::Error;
use crate::output::table::align;
use crate::output::{Format, list_of};
use crate::resource::Resource;
use crate::selection::{self, FetchedObject};
use crate::session::Session;

/// On the ServiceAccount: the role that the user was given.
const ROLE: &str = "stead.dev/user-role";
/// On the ServiceAccount: `true` if the role applies in all namespaces.
const ALL_NAMESPACES: &str = "stead.dev/user-all-namespaces";
/// On the ServiceAccount: the time at which the token expires.
const EXPIRES: &str = "stead.dev/user-expires";
/// The namespace of the accounts of cluster-wide users.
const SYSTEM_NAMESPACE: &str = "kube-system";

/// Subcommands of `user`.
#[derive(Clone, Debug, clap::Subcommand)]
pub enum User {
    /// Give a person or a CI job a role, and print their kubeconfig
    Add(add::Add),
    /// List the users; without -n, those of all namespaces
    #[command(alias = "list")]
    Ls(List),
    /// Revoke a user's kubeconfig, and close their connections
    #[command(alias = "remove")]
    Rm {
        /// The user's name
        name: String,
    },
}

/// Flags of `user ls`.
#[derive(Clone, Debug, clap::Args)]
pub struct List {
    /// In all namespaces; the default without -n, if you have the permission
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// Output format: json, yaml, name, jsonpath=…
    #[arg(short = 'o', long, value_name = "FORMAT")]
    output: Option<Format>,
}

impl User {
    pub(crate) async fn run(&self, session: &Session) -> Result<(), Error> {
        match self {
            Self::Add(verb) => verb.run(session).await,
            Self::Ls(verb) => verb.run(session).await,
            Self::Rm { name } => remove(session, name.strip_prefix("user/").unwrap_or(name)).await,
        }
    }
}

impl List {
    async fn run(&self, session: &Session) -> Result<(), Error> {
        let accounts = accounts(session, self.all_namespaces).await?;
        let mut users = accounts.iter().map(|account| &account.object);
        match &self.output {
            Some(Format::Name) => {
                users.try_for_each(|user| session.println(format!("user/{}", user_name(user))))
            }
            Some(Format::Data(format)) => {
                session.print(format.print(&list_of(users.map(describe).collect()))?)
            }
            _ if accounts.is_empty() => session.eprintln("No users found"),
            _ => {
                let rows = users.map(|user| {
                    let namespace = if is_cluster_wide(user) { "<all>" } else { user.namespace() };
                    let [role, expires] = [ROLE, EXPIRES].map(|key| user.annotation(key).unwrap_or("<none>"));
                    [user_name(user), namespace, role, expires]
                });
                let rows = std::iter::once(["NAME", "NAMESPACE", "ROLE", "EXPIRES"]).chain(rows);
                session.print_escaped(align(
                    &rows.map(|row| row.map(stead_console::local_times).to_vec()).collect::<Vec<_>>(),
                ))
            }
        }
    }
}

fn describe(account: &Value) -> Value {
    json!({"name": user_name(account), "namespace": account.namespace(), "allNamespaces": is_cluster_wide(account),
        "role": account.annotation(ROLE), "expires": account.annotation(EXPIRES), "serviceAccount": account.name()})
}

/// Returns the user's name, or an empty string for other ServiceAccounts.
fn user_name(account: &Value) -> &str {
    account.name().strip_prefix(USER_ACCOUNT_PREFIX).unwrap_or_default()
}

fn is_cluster_wide(account: &Value) -> bool {
    account.namespace() == SYSTEM_NAMESPACE && account.annotation(ALL_NAMESPACES) == Some("true")
}

async fn binding_resource(session: &Session, account: &Value) -> Result<Resource, Error> {
    session.resource(if is_cluster_wide(account) { "clusterrolebindings" } else { "rolebindings" }).await
}

/// Lists the users' accounts in the namespace of `-n`, or else in all namespaces if that is permitted.
async fn accounts(session: &Session, all_namespaces: bool) -> Result<Vec<FetchedObject>, Error> {
    let (resource, own) = (session.resource("serviceaccounts").await?, Some(session.namespace.as_str()));
    let scope = own.filter(|_| session.namespace_is_explicit && !all_namespaces);
    let list = match session.api.get(&resource.collection(scope)).await {
        Err(error) if error.is_forbidden() && !all_namespaces => {
            session.api.get(&resource.collection(own)).await?
        }
        list => list?,
    };
    let mut accounts = selection::items(list, &resource);
    accounts.retain(|account| !user_name(&account.object).is_empty());
    Ok(accounts)
}

async fn remove(session: &Session, name: &str) -> Result<(), Error> {
    let mut found = accounts(session, false).await?;
    found.retain(|account| user_name(&account.object) == name);
    let [account] = found.as_slice() else {
        let namespaces: Vec<&str> = found.iter().map(|account| account.object.namespace()).collect();
        return Err(Error::plain(if found.is_empty() {
            format!("there is no user {name:?}: `{} user ls` lists the users", session.flags.program())
        } else {
            format!("the namespaces {} each have a user {name}: select one with -n", namespaces.join(", "))
        }));
    };
    delete(session, account).await?;
    session.println(format!("user/{name} removed"))
}

/// Deletes a user's binding and then the account, so that an interrupted removal can be repeated.
async fn delete(session: &Session, account: &FetchedObject) -> Result<(), Error> {
    let object = &account.object;
    let binding = binding_resource(session, object).await?.url(object.namespace(), object.name());
    match session.api.delete(&binding, &json!({})).await {
        Err(error) if !error.is_not_found() => Err(error),
        _ => delete_account(session, account).await,
    }
}

async fn delete_account(session: &Session, account: &FetchedObject) -> Result<(), Error> {
    session
        .api
        .delete(&account.url(), &json!({"preconditions": {"uid": account.object.uid()}}))
        .await
        .map(drop)
}
