//! Maintains the Secret with which an application connects to a database of `stead new`.
//!
//! A manifest cannot contain it: the CA is issued later, and the password changes in another Secret. The StatefulSet
//! requests it, because a user who can change that can already mount every Secret of the namespace.
//!
//! Each further user has such a Secret. **Another namespace gets it only if both sides agree**: the credentials name
//! the namespace, and a Secret there names the database. The controller fills that Secret, and never creates it.
//! The agreement is with the namespace's uid, so it does not pass to a later namespace of the same name.
//!
//! A copy of the credentials belongs to the PVCs, so that deleting the manifest does not lock the data. Once a
//! password has changed, another copy outlives the namespace, so that a restore does not bring back the former one.

use std::collections::{BTreeMap, BTreeSet};

use apimachinery::annotations::{CONNECT, FORMER_PASSWORDS, TEMPLATE};
use apimachinery::names::{self, changed_logins_name, kept_name};
use apimachinery::yaml;
use jiff::Timestamp;
use k8s_openapi::ByteString;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use plan_core::identity::object_ref;
use plan_core::namespaces::is_self_or_namespace_terminating;
use plan_core::objects::{
    SYSTEM_NAMESPACE, annotation, controller_ref, guarded_patch, label, name, namespace,
};
use plan_core::workload::Workload;
use plan_core::{Action, EventType, Key, Object, Plan, Planner, World};
use serde::Deserialize;
use serde_json::{Value, json};

/// The label of the Secret, with the StatefulSet's name. No other Secret is overwritten.
pub const DATABASE_LABEL: &str = "stead.dev/database";
/// The annotation of a Secret in another namespace, with the StatefulSet as `NAMESPACE/NAME`.
const SOURCE_ANNOTATION: &str = "stead.dev/database";
/// The annotation of the credentials with the [`Recipients`], as JSON. Manifests lack it, because uids differ between
/// clusters.
pub const RECIPIENTS_ANNOTATION: &str = "stead.dev/recipients";
/// All characters except RFC 3986's unreserved ones.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// The fields of the annotation [`CONNECT`] that describe the Secret.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Request {
    app_secret: String,
    secret: String,
    tls_secret: Option<String>,
    service: String,
    read_service: Option<String>,
    url: String,
}

/// A user, and the Secret with which it connects.
#[derive(Clone)]
struct Login {
    secret: String,
    user: Vec<u8>,
    password: Vec<u8>,
    database: Option<Vec<u8>>,
    /// The other namespaces that may have the Secret, separated by spaces.
    namespaces: String,
}

/// The uid of each namespace that gets a login, by the name of its Secret as `NAMESPACE/NAME`.
pub type Recipients = BTreeMap<String, String>;

/// Returns the value of a key, unless it is empty.
fn value(secret: &Secret, key: &str) -> Option<Vec<u8>> {
    Some(secret.data.as_ref()?.get(key)?.0.clone()).filter(|value| !value.is_empty())
}

/// Returns the StatefulSet from which an object requests a login.
fn source(meta: &ObjectMeta) -> Option<Key> {
    annotation(meta, SOURCE_ANNOTATION)?.split_once('/').map(|(ns, set)| Key::new(ns, set))
}

impl Request {
    fn of(set: &StatefulSet) -> Option<Self> {
        let document = yaml::parse(annotation(&set.metadata, CONNECT)?).ok()?.into_iter().next()?;
        let request: Self = serde_json::from_value(document).ok()?;
        names::dns1123_subdomain(&request.app_secret).is_ok().then_some(request)
    }

    fn refers_to(&self, set: &str, object: &str) -> bool {
        let may_be_of_user = object.strip_prefix(set).is_some_and(|rest| rest.starts_with('-'));
        may_be_of_user
            || [&self.app_secret, &self.secret, &kept_name(&self.secret), &self.service]
                .into_iter()
                .chain(&self.tls_secret)
                .any(|own| own == object)
    }

    /// Returns the application's login, and those of the further users that have not been removed.
    fn logins(&self, set: &str, credentials: &Secret) -> Vec<Login> {
        let text = |key: &str| String::from_utf8(value(credentials, key)?).ok();
        let first = value(credentials, "username").zip(value(credentials, "password"));
        let first = first.map(|(user, password)| Login {
            secret: self.app_secret.clone(),
            user,
            password,
            database: value(credentials, "database"),
            namespaces: String::new(),
        });
        let further = credentials.data.iter().flat_map(BTreeMap::keys).filter_map(|key| {
            let user = key.strip_prefix("user.")?.strip_suffix(".access")?;
            let secret = format!("{set}-{}", user.replace('_', "-"));
            names::dns1123_subdomain(&secret).ok()?;
            Some(Login {
                secret,
                user: user.into(),
                password: value(credentials, &format!("user.{user}.password"))?,
                database: Some(text(key)?.split_once(' ')?.1.into()),
                namespaces: text(&format!("user.{user}.namespaces")).unwrap_or_default(),
            })
        });
        // Two logins with one Secret would overwrite each other for ever.
        let mut taken = BTreeSet::from([kept_name(&self.secret)]);
        first.into_iter().chain(further).filter(|login| taken.insert(login.secret.clone())).collect()
    }

    /// Returns the keys of a login's Secret, once the Service and the CA exist.
    fn data(&self, world: &World, ns: &str, login: &Login) -> Option<BTreeMap<String, ByteString>> {
        let Login { user, password, database, .. } = login.clone();
        let ca = |secret: &String| value(world.secrets.get(ns, secret)?, "ca.crt");
        let host = |service: &str| format!("{service}.{ns}.svc");
        let port = world.services.get(ns, &self.service)?.spec.as_ref()?.ports.as_ref()?.first()?.port;
        let encode = |bytes: &[u8]| percent_encode(bytes, ENCODED).to_string();
        let path = database.as_ref().map(|database| format!("/{}", encode(database))).unwrap_or_default();
        let scheme = self.url.split_once("://")?.0;
        let login = format!("{}:{}", encode(&user), encode(&password));
        let url = format!("{scheme}://{login}@{}:{port}{path}", host(&self.service));
        let entries = [
            ("host", Some(host(&self.service).into_bytes())),
            ("read-host", self.read_service.as_ref().map(|service| host(service).into_bytes())),
            ("port", Some(port.to_string().into_bytes())),
            ("username", Some(user)),
            ("password", Some(password)),
            ("database", database),
            ("url", Some(url.into_bytes())),
            // A pod must not start without it.
            ("ca.crt", self.tls_secret.as_ref().map_or(Some(None), |secret| ca(secret).map(Some))?),
        ];
        Some(
            entries
                .into_iter()
                .filter_map(|(key, value)| Some((key.to_owned(), ByteString(value?))))
                .collect(),
        )
    }
}

/// The controller. A key names a StatefulSet.
pub struct ApplicationSecrets;

impl Planner for ApplicationSecrets {
    fn name(&self) -> &'static str {
        "application-secret-controller"
    }

    fn user(&self) -> &'static str {
        "system:serviceaccount:kube-system:application-secret-controller"
    }

    fn keys(&self, world: &World, object: &Object) -> Vec<Key> {
        let meta = object.metadata();
        match object {
            Object::StatefulSet(_) => Vec::from_iter(annotation(meta, CONNECT).map(|_| Key::from_meta(meta))),
            Object::Secret(_) | Object::Service(_) => {
                let sets = world.stateful_sets.in_namespace(namespace(meta));
                let users = sets.filter(|set| {
                    Request::of(set).is_some_and(|request| request.refers_to(name(&set.metadata), name(meta)))
                });
                users.map(|set| Key::from_meta(&set.metadata)).chain(source(meta)).collect()
            }
            Object::PersistentVolumeClaim(_) => {
                plan_core::workload::stateful_sets_for_claim(world, namespace(meta), name(meta))
            }
            Object::Namespace(_) => {
                let sets = world.stateful_sets.iter().filter(|set| names_namespace(world, set, name(meta)));
                sets.map(|set| Key::from_meta(&set.metadata)).collect()
            }
            _ => Vec::new(),
        }
    }

    fn plan(&self, world: &World, key: &Key, _now: Timestamp) -> Plan {
        let mut plan = Plan { independent: true, ..Plan::default() };
        let ns = key.namespace.as_str();
        let set = world.stateful_sets.get(ns, &key.name);
        let Some(set) = set.filter(|set| !is_self_or_namespace_terminating(world, &set.metadata)) else {
            return plan;
        };
        let Some(request) = Request::of(set) else { return plan };
        let Some(secret) = world.secrets.get(ns, &request.secret) else { return plan };
        let logins = request.logins(&key.name, secret);
        let recipients = do_plan_recipients(world, secret, &logins, &mut plan);
        for login in logins {
            let Some(data) = request.data(world, ns, &login) else { continue };
            let metadata = json!({"name": login.secret, "ownerReferences": [controller_ref(&**set)]});
            do_plan_secret(world, set, ns, metadata, &data, &mut plan);
            do_plan_secrets_elsewhere(world, set, &login, &recipients, &data, &mut plan);
        }
        let claims = Workload::StatefulSet(set).claims(world).map(|claim| &claim.metadata);
        let owners = Vec::from_iter(claims.map(|meta| {
            json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "name": meta.name, "uid": meta.uid})
        }));
        let Some((options, data)) = annotation(&secret.metadata, TEMPLATE).zip(secret.data.as_ref()) else {
            return plan;
        };
        if !owners.is_empty() {
            let metadata = json!({"name": kept_name(&request.secret), "ownerReferences": owners, "annotations": {TEMPLATE: options}});
            do_plan_secret(world, set, ns, metadata, data, &mut plan);
        }
        if let Some(former) = annotation(&secret.metadata, FORMER_PASSWORDS) {
            let name = changed_logins_name(ns, &request.secret);
            let metadata = json!({"name": name, "annotations": {FORMER_PASSWORDS: former}});
            do_plan_secret(world, set, SYSTEM_NAMESPACE, metadata, data, &mut plan);
        }
        plan
    }
}

/// Returns whether a database gives a login to this namespace.
fn names_namespace(world: &World, set: &StatefulSet, other: &str) -> bool {
    let Some(request) = Request::of(set) else { return false };
    let credentials = world.secrets.get(namespace(&set.metadata), &request.secret);
    let logins = credentials.map(|secret| request.logins(name(&set.metadata), secret)).unwrap_or_default();
    logins.iter().any(|login| login.namespaces.split_whitespace().any(|named| named == other))
}

fn namespace_uid<'w>(world: &'w World, ns: &str) -> Option<&'w String> {
    world.namespaces.get("", ns)?.metadata.uid.as_ref()
}

/// Records the uids of newly named namespaces, and forgets the others. Returns the record before that change.
///
/// A restore gives a namespace a new uid. Its Secret then has the password already, which proves that it is the same.
fn do_plan_recipients(world: &World, credentials: &Secret, logins: &[Login], plan: &mut Plan) -> Recipients {
    let text = annotation(&credentials.metadata, RECIPIENTS_ANNOTATION);
    let recorded: Recipients = text.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();
    let mut wanted = Recipients::new();
    for login in logins {
        for other in login.namespaces.split_whitespace() {
            let entry = format!("{other}/{}", login.secret);
            let password = world.secrets.get(other, &login.secret).and_then(|one| value(one, "password"));
            let known = recorded.get(&entry);
            let current = namespace_uid(world, other);
            let uid = if password.as_ref() == Some(&login.password) {
                current.or(known)
            } else {
                known.or(current)
            };
            wanted.extend(uid.map(|uid| (entry, uid.clone())));
        }
    }
    if wanted != recorded {
        let text = (!wanted.is_empty()).then(|| json!(wanted).to_string());
        let patch = json!({"metadata": {"annotations": {RECIPIENTS_ANNOTATION: text}}});
        plan.actions.push(guarded_patch(credentials, patch));
    }
    recorded
}

/// Fills the Secrets that request a login from the recorded namespaces.
fn do_plan_secrets_elsewhere(
    world: &World,
    set: &StatefulSet,
    login: &Login,
    recipients: &Recipients,
    data: &BTreeMap<String, ByteString>,
    plan: &mut Plan,
) {
    let key = Key::from_meta(&set.metadata);
    for other in login.namespaces.split_whitespace().filter(|other| *other != key.namespace) {
        let recipient = world.secrets.get(other, &login.secret);
        let Some(recipient) = recipient.filter(|one| source(&one.metadata).as_ref() == Some(&key)) else {
            continue;
        };
        let recorded = recipients.get(&format!("{other}/{}", login.secret));
        let Some((recorded, current)) = recorded.zip(namespace_uid(world, other)) else { continue };
        if recorded == current {
            plan.actions.extend(update(recipient, json!({"data": data}), data));
        } else if value(recipient, "password").as_ref() != Some(&login.password) {
            let user = String::from_utf8_lossy(&login.user);
            let message = format!(
                "the namespace {other} was recreated, so it does not get the login of {user}: if you trust its owner, \
                 run stead new again with --user {user} --for-namespace {other} --apply"
            );
            plan.record(&object_ref(set), EventType::Warning, "NamespaceRecreated", message);
        }
    }
}

/// Creates or updates a Secret of a database.
fn do_plan_secret(
    world: &World,
    set: &StatefulSet,
    ns: &str,
    metadata: Value,
    data: &BTreeMap<String, ByteString>,
    plan: &mut Plan,
) {
    let existing = metadata["name"].as_str().and_then(|name| world.secrets.get(ns, name));
    let mut desired = json!({"apiVersion": "v1", "kind": "Secret", "data": data});
    desired["metadata"] = metadata;
    desired["metadata"]["namespace"] = ns.into();
    desired["metadata"]["labels"][DATABASE_LABEL] = name(&set.metadata).into();
    let Some(secret) = existing else { return plan.actions.push(Action::Create(desired)) };
    if label(&secret.metadata, DATABASE_LABEL) != Some(name(&set.metadata)) {
        let message = format!("secret/{} is not for this database: rename it", name(&secret.metadata));
        return plan.record(&object_ref(set), EventType::Warning, "SecretConflict", message);
    }
    plan.actions.extend(update(secret, desired, data));
}

/// Returns the patch that gives a Secret the fields of `desired`, and no keys beside those of `data`.
fn update(secret: &Secret, mut desired: Value, data: &BTreeMap<String, ByteString>) -> Option<Action> {
    for surplus in secret.data.iter().flat_map(BTreeMap::keys).filter(|key| !data.contains_key(*key)) {
        desired["data"][surplus] = Value::Null;
    }
    let current = plan_core::world::to_value(secret);
    let mut patched = current.clone();
    apimachinery::patch::merge::apply(&mut patched, &desired);
    (patched != current).then(|| guarded_patch(secret, desired))
}

#[cfg(test)]
mod tests {
    use super::*;

    const REQUEST: &str =
        "{appSecret: app, secret: login, tlsSecret: tls, service: db, url: 'x://$(password)@$(host)?ssl=1'}";

    fn put(world: &mut World, kind: &str, name: &str, mut object: Value) {
        let revision = world.objects().len() + 10 * usize::from(world.find(kind, "shop", name).is_some()) + 1;
        let meta =
            json!({"namespace": "shop", "name": name, "uid": name, "resourceVersion": revision.to_string()});
        apimachinery::patch::merge::apply(&mut object["metadata"], &meta);
        world.apply(*World::KINDS.iter().find(|known| known.1 == kind).unwrap(), object).unwrap();
    }

    fn secret(entries: &[(&str, &str)]) -> Value {
        json!({"data": BTreeMap::from_iter(entries.iter().map(|(key, text)| (key, ByteString(text.as_bytes().into()))))})
    }

    fn plan(world: &World) -> Vec<Action> {
        ApplicationSecrets.plan(world, &Key::new("shop", "db"), Timestamp::UNIX_EPOCH).actions
    }

    fn database() -> World {
        let mut world = World::default();
        put(&mut world, "StatefulSet", "db", json!({"metadata": {"annotations": {CONNECT: REQUEST}}}));
        put(&mut world, "Service", "db", json!({"spec": {"ports": [{"port": 5432}]}}));
        put(
            &mut world,
            "Secret",
            "login",
            secret(&[("username", "u"), ("password", "a@b"), ("admin-password", "c")]),
        );
        assert!(plan(&world).is_empty(), "the CA is missing");
        put(&mut world, "Secret", "tls", secret(&[("ca.crt", "CA"), ("tls.key", "key")]));
        world
    }

    #[test]
    fn the_secret_has_only_the_login_and_follows_it() {
        let mut world = database();
        let [Action::Create(created)] = &plan(&world)[..] else { panic!("no Secret") };
        let expected = [
            ("host", "db.shop.svc"),
            ("port", "5432"),
            ("username", "u"),
            ("password", "a@b"),
            ("ca.crt", "CA"),
            ("url", "x://u:a%40b@db.shop.svc:5432"),
        ];
        assert_eq!(created["data"], secret(&expected)["data"]);
        put(&mut world, "Secret", "app", created.clone());
        assert!(plan(&world).is_empty());

        put(&mut world, "Secret", "login", secret(&[("username", "u"), ("password", "new")]));
        let keys = ApplicationSecrets.keys(&world, &world.find("Secret", "shop", "login").unwrap());
        assert_eq!(keys, [Key::new("shop", "db")]);
        let [Action::Patch { patch, .. }] = &plan(&world)[..] else { panic!("no patch") };
        assert_eq!(patch["data"]["url"], json!(ByteString("x://u:new@db.shop.svc:5432".into())));
    }

    #[test]
    fn changed_logins_get_a_copy_that_outlives_the_namespace() {
        let mut world = database();
        let mut login = secret(&[("username", "u"), ("password", "new")]);
        login["metadata"]["annotations"][TEMPLATE] = "app: a".into();
        put(&mut world, "Secret", "login", login.clone());
        assert_eq!(plan(&world).len(), 1, "an unchanged password needs no copy");

        login["metadata"]["annotations"][FORMER_PASSWORDS] = "fingerprint".into();
        put(&mut world, "Secret", "app", secret(&[]));
        put(&mut world, "Secret", "login", login.clone());
        let [.., Action::Create(copy)] = &plan(&world)[..] else { panic!("no copy") };
        assert_eq!(copy["metadata"]["namespace"], "kube-system");
        assert_eq!(copy["metadata"]["name"], "changed-logins.shop.login");
        assert_eq!(copy["metadata"]["annotations"][FORMER_PASSWORDS], "fingerprint");
        assert_eq!(copy["data"], login["data"]);
    }

    /// Returns a database whose user `my_blog` may be used in the namespace `web`, and whose own Secrets exist.
    fn database_with_user() -> World {
        let mut world = database();
        let keys = [
            ("user.my_blog.access", "write blog"),
            ("user.my_blog.password", "p"),
            ("user.my_blog.namespaces", "web"),
            ("user.removed.access", "read blog"),
            ("user.removed.password", ""),
        ];
        put(&mut world, "Secret", "login", secret(&keys));
        let [Action::Create(created)] = &plan(&world)[..] else { panic!("not one Secret") };
        assert_eq!(created["metadata"]["namespace"], "shop");
        assert_eq!(created["data"]["url"], json!(ByteString("x://my_blog:p@db.shop.svc:5432/blog".into())));
        put(&mut world, "Secret", created["metadata"]["name"].as_str().unwrap(), created.clone());
        put_namespace(&mut world, "unlisted", 1);
        put_namespace(&mut world, "web", 2);
        let keys = ApplicationSecrets.keys(&world, &world.find("Namespace", "", "web").unwrap());
        assert_eq!(keys, [Key::new("shop", "db")]);
        assert_eq!(record_recipients(&mut world), r#"{"web/db-my-blog":"2"}"#);
        world
    }

    fn put_namespace(world: &mut World, name: &str, uid: u32) {
        let metadata = json!({"name": name, "uid": uid.to_string(), "resourceVersion": uid.to_string()});
        world.apply(("v1", "Namespace"), json!({"metadata": metadata})).unwrap();
    }

    /// Applies the only action, which must be the change of the record, and returns that.
    fn record_recipients(world: &mut World) -> Value {
        let [Action::Patch { patch, .. }] = &plan(world)[..] else { panic!("not one patch") };
        let mut login = plan_core::world::to_value(&**world.secrets.get("shop", "login").unwrap());
        apimachinery::patch::merge::apply(&mut login, patch);
        let revision: u32 = patch["metadata"]["resourceVersion"].as_str().unwrap().parse().unwrap();
        login["metadata"]["resourceVersion"] = (revision + 1).to_string().into();
        world.apply(("v1", "Secret"), login).unwrap();
        patch["metadata"]["annotations"][RECIPIENTS_ANNOTATION].clone()
    }

    #[test]
    fn a_recreated_namespace_gets_a_login_only_if_it_has_the_password() {
        let mut world = database_with_user();
        put_namespace(&mut world, "web", 3);
        assert!(plan(&world).is_empty(), "the record keeps the earlier uid");
        let request = |world: &mut World, password: &str, revision: &str| {
            let mut recipient = secret(&[("password", password)]);
            recipient["metadata"] = json!({"namespace": "web", "name": "db-my-blog", "uid": "u",
                "resourceVersion": revision, "annotations": {SOURCE_ANNOTATION: "shop/db"}});
            world.apply(("v1", "Secret"), recipient).unwrap();
        };
        request(&mut world, "a guess", "98");
        assert!(matches!(plan(&world)[..], [Action::RecordEvent { .. }]));

        request(&mut world, "p", "99");
        assert_eq!(record_recipients(&mut world), r#"{"web/db-my-blog":"3"}"#);
        let [Action::Patch { patch, .. }] = &plan(&world)[..] else { panic!("no patch") };
        assert_eq!(patch["data"]["username"], json!(ByteString("my_blog".into())));
    }

    #[test]
    fn another_namespace_gets_a_login_only_if_both_sides_agree() {
        for (namespace, source, is_filled) in [
            ("web", "shop/db", true),
            ("web", "", false),
            ("web", "other/db", false),
            ("unlisted", "shop/db", false),
        ] {
            let mut world = database_with_user();
            assert!(plan(&world).is_empty(), "the controller creates nothing in another namespace");
            let metadata = json!({"namespace": namespace, "name": "db-my-blog", "uid": "u", "resourceVersion": "99",
                "annotations": {SOURCE_ANNOTATION: source}});
            world.apply(("v1", "Secret"), json!({"metadata": metadata})).unwrap();
            let actions = plan(&world);
            assert_eq!(actions.len(), usize::from(is_filled), "{namespace} {source}");
            if let [Action::Patch { patch, .. }] = &actions[..] {
                assert_eq!(patch["data"]["password"], json!(ByteString("p".into())));
                let recipient = world.find("Secret", namespace, "db-my-blog").unwrap();
                assert_eq!(ApplicationSecrets.keys(&world, &recipient), [Key::new("shop", "db")]);
            }
        }
    }

    #[test]
    fn a_secret_of_the_user_is_left_alone() {
        let mut world = database();
        put(&mut world, "Secret", "app", secret(&[("token", "mine")]));
        assert!(matches!(plan(&world)[..], [Action::RecordEvent { .. }]));
    }
}
