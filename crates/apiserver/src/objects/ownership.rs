//! `metadata.managedFields` through the API: who a request writes as, and what becomes of the list.

use std::sync::Arc;

use apimachinery::apply::{self, TypeInfo, WriteContext};
use apimachinery::field::{FieldError, Path};
use apimachinery::meta::ObjectExt;
use apimachinery::schema::Schema;
use apimachinery::status::Status;
use http::Method;
use http::header::USER_AGENT;
use jiff::Timestamp;
use registry::CustomVersion;
use serde_json::Value;

use crate::api::Request;
use crate::endpoints::options;
use crate::endpoints::route::{self, Target};
use crate::user::UserInfo;

/// The longest name of a manager, in bytes (upstream: `FieldManagerMaxLength`).
const MAX_MANAGER_BYTES: usize = 128;
const MANAGED_FIELDS: &str = "managedFields";

/// Who a write is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Author {
    /// The server itself: nobody comes to own anything.
    Server,
    /// A client: what it changes becomes its own.
    Client {
        /// What it calls itself.
        manager: String,
        /// Who it is.
        user: Arc<UserInfo>,
    },
    /// A client that applied a configuration: the object says already who owns what.
    Applied {
        /// Who it is.
        user: Arc<UserInfo>,
    },
}

impl Author {
    /// The client that sends the request: what it calls itself in `fieldManager`, else the program in its
    /// `User-Agent` (upstream: `managerOrUserAgent`), else, for who calls from inside the process, the program that
    /// does its job upstream.
    pub(crate) fn from_request(request: &Request) -> Result<Self, Status> {
        if let Some(manager) = request.query.get("fieldManager") {
            check_manager(&request.method, manager)?;
            return Ok(Self::Client { manager: manager.to_owned(), user: Arc::clone(&request.user) });
        }
        let user_agent =
            request.headers.get(USER_AGENT).map(|agent| String::from_utf8_lossy(agent.as_bytes()));
        let name = match &user_agent {
            Some(agent) => agent.split('/').next().unwrap_or_default(),
            None => upstream_component(&request.user.name),
        };
        let mut bytes = 0;
        let fits = |c: &char| {
            bytes += c.len_utf8();
            bytes <= MAX_MANAGER_BYTES
        };
        let manager = name.chars().filter(|c| !c.is_control()).take_while(fits).collect();
        Ok(Self::Client { manager, user: Arc::clone(&request.user) })
    }

    /// The user whose rights count; `None` for the server itself.
    pub(crate) fn user(&self) -> Option<&UserInfo> {
        match self {
            Self::Server => None,
            Self::Client { user, .. } | Self::Applied { user } => Some(user),
        }
    }
}

/// The program that such a user is upstream, by the name of the user.
fn upstream_component(user: &str) -> &str {
    match user.trim_start_matches("system:").split_once(':') {
        Some(("serviceaccount", _)) => "kube-controller-manager",
        Some(("node", _)) => "kubelet",
        _ => user.trim_start_matches("system:"),
    }
}

/// The name that a request to apply must give.
pub(crate) fn apply_manager(request: &Request) -> Result<&str, Status> {
    let Some(manager) = request.query.get("fieldManager") else {
        let path = Path::new("fieldManager");
        return Err(options::invalid_options(
            &request.method,
            FieldError::required(&path, "is required for apply patch"),
        ));
    };
    check_manager(&request.method, manager)?;
    Ok(manager)
}

/// Upstream: `ValidateFieldManager`.
fn check_manager(method: &Method, manager: &str) -> Result<(), Status> {
    let path = Path::new("fieldManager");
    if manager.len() > MAX_MANAGER_BYTES {
        return Err(options::invalid_options(method, FieldError::too_long(&path, MAX_MANAGER_BYTES)));
    }
    if manager.chars().any(char::is_control) {
        let detail = "invalid character; should only contain printable characters";
        return Err(options::invalid_options(method, FieldError::invalid(&path, manager, detail)));
    }
    Ok(())
}

/// A `force` that says nothing is a slip (upstream: `ValidatePatchOptions`).
pub(crate) fn reject_force(request: &Request) -> Result<(), Status> {
    match request.query.get("force") {
        None => Ok(()),
        Some(_) => {
            let path = Path::new("force");
            let error = FieldError::forbidden(&path, "may not be specified for non-apply patch");
            Err(options::invalid_options(&request.method, error))
        }
    }
}

/// Who writes to the target, and when.
pub(crate) fn writer<'a>(
    target: &Target,
    custom: Option<&'a CustomVersion>,
    api_version: &'a str,
    manager: &'a str,
    now: Timestamp,
) -> Option<WriteContext<'a>> {
    let types = match custom {
        Some(custom) => TypeInfo::Custom(&custom.schema),
        None => TypeInfo::BuiltIn(Schema::builtin().gvk(api_version, target.kind.kind)?),
    };
    let subresource = target.subresource.map(route::path_segment).unwrap_or_default();
    Some(WriteContext { manager, subresource, api_version, types, now })
}

/// Takes from an object what it says of its owners, before the server completes it.
pub(crate) fn take_managed_fields(object: &mut Value) -> Value {
    object.meta_mut().remove(MANAGED_FIELDS).unwrap_or_default()
}

/// Says in a completed object who owns what. `submitted` is what [`take_managed_fields`] took; `old` is `None` for a
/// new object.
pub(crate) fn update_managed_fields(
    target: &Target,
    author: &Author,
    submitted: Value,
    new: &mut Value,
    old: Option<&Value>,
    now: Timestamp,
) {
    let list = match author {
        Author::Applied { .. } => submitted,
        Author::Client { manager, .. } => {
            set_managed_fields(new, submitted);
            let (api_version, custom) = (target.kind.api_version(), target.kind.strategy.custom());
            if let Some(writer) = writer(target, custom.as_deref(), &api_version, manager, now) {
                apply::update(old, new, &writer);
            }
            return;
        }
        Author::Server => old.map(|old| old["metadata"][MANAGED_FIELDS].clone()).unwrap_or_default(),
    };
    set_managed_fields(new, list);
}

/// A change that only says that it was made is none (upstream: `IgnoreManagedFieldsTimestampsTransformer`).
pub(crate) fn ignore_timestamp_only_changes(new: &mut Value, old: &Value) {
    let (before, after) = (&old["metadata"][MANAGED_FIELDS], &new["metadata"][MANAGED_FIELDS]);
    if before != after
        && equal_except_managed_fields(new, old)
        && apply::equal_ignoring_timestamps(after, before)
    {
        set_managed_fields(new, before.clone());
    }
}

/// Whether two versions of an object differ in nothing but who owns what. Most often the status tells, which comes
/// last.
fn equal_except_managed_fields(new: &Value, old: &Value) -> bool {
    fields_except("metadata", new).eq(fields_except("metadata", old))
        && fields_except(MANAGED_FIELDS, &new["metadata"]).eq(fields_except(MANAGED_FIELDS, &old["metadata"]))
}

fn fields_except<'a>(name: &'static str, object: &'a Value) -> impl Iterator<Item = (&'a String, &'a Value)> {
    object.as_object().into_iter().flatten().rev().filter(move |(field, _)| *field != name)
}

fn set_managed_fields(object: &mut Value, list: Value) {
    if list.is_null() {
        object.meta_mut().remove(MANAGED_FIELDS);
    } else {
        object.meta_mut().insert(MANAGED_FIELDS.to_owned(), list);
    }
}
