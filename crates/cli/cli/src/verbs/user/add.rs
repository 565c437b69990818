//! `user add`: creates an account, its binding and a token.

use apimachinery::meta::ObjectExt;
use apimachinery::names::dns1123_subdomain;
use apimachinery::value::items;
use jiff::SignedDuration;
use registry::rbac::{Rule, USER_ACCOUNT_PREFIX};
use serde_json::{Value, json};
use stead_api::branch::COPIED_FROM;
use stead_api::change::{ChangePlan, Hazard};

use super::isolation::{self, ENFORCE, Role};
use super::kubeconfig::{self, Cluster};
use super::{
    ALL_NAMESPACES, EXPIRES, ROLE, SYSTEM_NAMESPACE, binding_resource, delete, delete_account, scope,
};
use crate::api::PatchType;
use crate::duration;
use crate::error::Error;
use crate::selection::FetchedObject;
use crate::session::Session;

/// Flags of `user add`.
#[derive(Clone, Debug, clap::Args)]
pub struct Add {
    /// The user's name
    name: String,
    /// view, edit, admin, stead:deploy (for CI), another ClusterRole, or a Role of the namespace
    #[arg(long, value_parser = clap::builder::NonEmptyStringValueParser::new())]
    role: String,
    /// Grant the role in the whole cluster
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// Do not enforce Pod Security, so that a user who can run pods has root access to the nodes
    #[arg(long)]
    allow_host_access: bool,
    /// Lifetime of the kubeconfig
    #[arg(long, value_name = "TIME", default_value = "8760h", value_parser = duration::parse)]
    ttl: SignedDuration,
    /// The URL at which the user reaches the API; default: the server's own address
    #[arg(long, value_name = "URL", value_parser = kubeconfig::parse_server)]
    server: Option<String>,
}

impl Add {
    pub(super) async fn run(&self, session: &Session) -> Result<(), Error> {
        if dns1123_subdomain(&self.name).is_err() {
            let name = &self.name;
            return Err(Error::plain(format!(
                "invalid user name {name:?}: use lowercase letters, digits, '-' and '.'"
            )));
        }
        if self.all_namespaces && session.namespace_is_explicit {
            return Err(Error::plain("-A grants the role in all namespaces: pass either -A or -n"));
        }
        session.restrict_stdout()?;
        let (role_kind, role) = self.find_role(session).await?;
        let cluster = Cluster::find(session, self.server.as_deref()).await?;
        let plan = self.plan(session, &role).await?;
        session.check_hazards(&plan)?;
        session.check_hazards(&self.check_copied_secrets(session).await?)?;
        let account = self.create_account(session).await?;
        // The label precedes the binding, so that an interrupted command grants nothing.
        let grant = async {
            if !plan.effects.is_empty() {
                enforce_baseline(session).await?;
            }
            self.bind(session, &account.object, role_kind).await
        };
        let (error, rollback) = match grant.await {
            Err(error) => (error, delete_account(session, &account).await),
            Ok(()) => match self.print_kubeconfig(session, &account, &cluster).await {
                Err(error) => (error, delete(session, &account).await),
                Ok(()) => return Ok(()),
            },
        };
        if rollback.is_err() {
            let command = self.remove_command(session);
            session.eprintln(format!("Warning: the user is incomplete: remove it with `{command}`"))?;
        }
        Err(error)
    }

    fn namespace<'s>(&self, session: &'s Session) -> &'s str {
        if self.all_namespaces { SYSTEM_NAMESPACE } else { &session.namespace }
    }

    fn remove_command(&self, session: &Session) -> String {
        format!("{} user rm {} -n {}", session.flags.program(), self.name, self.namespace(session))
    }

    async fn plan(&self, session: &Session, role: &Role) -> Result<ChangePlan, Error> {
        Ok(if self.allow_host_access || !role.runs_pods() {
            ChangePlan::default()
        } else if self.all_namespaces {
            isolation::plan_for_cluster(role)
        } else {
            isolation::plan(role, &scope::read(session).await?)
        })
    }

    /// Returns a hazard if the namespace has Secrets of the one from which it was restored.
    async fn check_copied_secrets(&self, session: &Session) -> Result<ChangePlan, Error> {
        let (ns, mut plan) = (&session.namespace, ChangePlan::default());
        if self.all_namespaces {
            return Ok(plan);
        }
        let list = match session.api.get(&session.resource("secrets").await?.collection(Some(ns))).await {
            // The user cannot grant more than they have.
            Err(error) if error.is_forbidden() => return Ok(plan),
            response => response?,
        };
        let copied = Vec::from_iter(
            items(&list["items"]).iter().filter(|secret| secret.annotation(COPIED_FROM).is_some()),
        );
        if let Some(source) = copied.first().and_then(|secret| secret.annotation(COPIED_FROM)) {
            let names = Vec::from_iter(copied.iter().map(|secret| secret.name())).join(" ");
            let release = session.suggest(&format!("annotate secret {names} {COPIED_FROM}-"));
            plan.hazards.push(Hazard::new(
                "CopiedSecret",
                format!(
                    "namespace {ns} has Secrets of namespace {source}, which the user could use there: use `stead branch \
                     create` instead, replace them, or release them with `{release}`"
                ),
            ));
        }
        Ok(plan)
    }

    /// Returns the role and its kind. A ClusterRole takes precedence, so that a namespace cannot redefine `view`.
    async fn find_role(&self, session: &Session) -> Result<(&'static str, Role), Error> {
        let name = &self.role;
        let role = |object: Option<&Value>| Role { name: name.clone(), rules: object.map(Rule::parse_all) };
        let is_hidden = match session.api.get(&session.resource("clusterroles").await?.url("", name)).await {
            Ok(object) => return Ok(("ClusterRole", role(Some(&object)))),
            Err(error) if error.is_forbidden() || error.is_not_found() => error.is_forbidden(),
            Err(error) => return Err(error),
        };
        let url = session.resource("roles").await?.url(&session.namespace, name);
        if !self.all_namespaces
            && let Some(object) = session.api.find(&url).await?
        {
            return Ok(("Role", role(Some(&object))));
        }
        // A namespace's admin cannot read ClusterRoles, but the server rejects their binding to a missing one.
        is_hidden.then(|| ("ClusterRole", role(None))).ok_or_else(|| {
            Error::plain(format!(
                "--role {name:?} does not exist: use view, edit, admin or stead:deploy, or create the role first"
            ))
        })
    }

    async fn create_account(&self, session: &Session) -> Result<FetchedObject, Error> {
        let (resource, name) = (session.resource("serviceaccounts").await?, &self.name);
        let account = json!({"apiVersion": "v1", "kind": "ServiceAccount", "automountServiceAccountToken": false,
            "metadata": {"name": format!("{USER_ACCOUNT_PREFIX}{name}"),
                "annotations": {ROLE: self.role, ALL_NAMESPACES: self.all_namespaces.to_string()}}});
        match session.api.create(&resource.collection(Some(self.namespace(session))), &account).await {
            Err(error) if error.is_already_exists() => Err(Error::plain(format!(
                "user {name} already exists: for another role or a new kubeconfig, first run `{}`",
                self.remove_command(session)
            ))),
            created => Ok(FetchedObject { resource, object: created? }),
        }
    }

    async fn bind(&self, session: &Session, account: &Value, role_kind: &str) -> Result<(), Error> {
        let (resource, name) = (binding_resource(session, account).await?, account.name());
        let mut binding = json!({"apiVersion": resource.api_version(), "kind": resource.kind, "metadata": {"name": name},
            "roleRef": {"apiGroup": resource.group, "kind": role_kind, "name": self.role},
            "subjects": [{"kind": "ServiceAccount", "name": name, "namespace": account.namespace()}]});
        // A cluster-scoped object cannot have a namespaced owner.
        if resource.namespaced {
            binding["metadata"]["ownerReferences"] =
                json!([{"apiVersion": "v1", "kind": "ServiceAccount", "name": name, "uid": account.uid()}]);
        }
        session.api.create(&resource.collection(Some(account.namespace())), &binding).await.map(drop)
    }

    async fn print_kubeconfig(
        &self,
        session: &Session,
        account: &FetchedObject,
        cluster: &Cluster,
    ) -> Result<(), Error> {
        let url =
            account.resource.subresource_url(account.object.namespace(), account.object.name(), "token");
        let request = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest",
            "spec": {"expirationSeconds": self.ttl.as_secs()}});
        let status = session.api.create(&url, &request).await?["status"].take();
        let patch = json!({"metadata": {"annotations": {EXPIRES: status["expirationTimestamp"]}}});
        session.api.patch(&account.url(), PatchType::Merge, &patch).await?;
        session.print(cluster.kubeconfig(&self.name, &session.namespace, &status["token"]))
    }
}

async fn enforce_baseline(session: &Session) -> Result<(), Error> {
    let url = session.url("namespaces", &session.namespace).await?;
    let patch = json!({"metadata": {"labels": {ENFORCE: "baseline"}}});
    session.api.patch(&url, PatchType::Merge, &patch).await.map(drop)
}
