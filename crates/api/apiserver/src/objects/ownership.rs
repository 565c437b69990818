//! Determines the field manager of a request and maintains `metadata.managedFields`.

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

use crate::endpoints::options;
use crate::endpoints::request::Request;
use crate::endpoints::route::{self, Target};
use crate::user::UserInfo;

/// The longest name of a manager, in bytes (upstream: `FieldManagerMaxLength`).
const MAX_MANAGER_BYTES: usize = 128;
const MANAGED_FIELDS: &str = "managedFields";

/// The author of a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Author {
    /// The server itself. Field ownership does not change.
    Server,
    /// A client, which takes ownership of the fields that it changes.
    Client {
        /// The field manager name.
        manager: String,
        /// The authenticated user.
        user: Arc<UserInfo>,
    },
    /// A server-side apply, whose result already contains the updated managed fields.
    Applied {
        /// The authenticated user.
        user: Arc<UserInfo>,
    },
}

impl Author {
    /// Returns the author of a request. The manager is `fieldManager`, else the `User-Agent` product (upstream:
    /// `managerOrUserAgent`), else the upstream component name of an in-process caller.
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

    /// Returns the user to authorize, or `None` for the server itself.
    pub(crate) fn user(&self) -> Option<&UserInfo> {
        match self {
            Self::Server => None,
            Self::Client { user, .. } | Self::Applied { user } => Some(user),
        }
    }
}

/// Returns the name of the upstream component that runs as `user`.
fn upstream_component(user: &str) -> &str {
    match user.trim_start_matches("system:").split_once(':') {
        Some(("serviceaccount", _)) => "kube-controller-manager",
        Some(("node", _)) => "kubelet",
        _ => user.trim_start_matches("system:"),
    }
}

/// Returns the `fieldManager` that an apply request must specify.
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

/// Rejects `force` on a patch that is not an apply (upstream: `ValidatePatchOptions`).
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

/// Returns the manager, schema and time of a write to `target`.
pub(crate) fn writer<'a>(
    target: &Target,
    custom: Option<&'a CustomVersion>,
    api_version: &'a str,
    manager: &'a str,
    now: Timestamp,
) -> Option<WriteContext<'a>> {
    let types = match custom {
        Some(custom) => TypeInfo::Custom(custom.schema.root()),
        None => TypeInfo::BuiltIn(Schema::builtin().gvk(api_version, target.kind.kind)?),
    };
    let subresource = target.subresource.map(route::path_segment).unwrap_or_default();
    Some(WriteContext { manager, subresource, api_version, types, now })
}

/// Removes and returns the submitted `managedFields` before the server processes the object.
pub(crate) fn take_managed_fields(object: &mut Value) -> Value {
    object.meta_mut().remove(MANAGED_FIELDS).unwrap_or_default()
}

/// Sets `managedFields` on a processed object. `submitted` is the result of [`take_managed_fields`]; `old` is `None` on
/// create.
pub(crate) fn update_managed_fields(
    target: &Target,
    author: &Author,
    submitted: Value,
    new: &mut Value,
    old: Option<&Value>,
    now: Timestamp,
) {
    // A volume move changes the location in a PV or PVC on behalf of the managers of those fields.
    let is_move = |user: &UserInfo| {
        user.name == stead_api::volume_move::USER && target.kind.kind.starts_with("PersistentVolume")
    };
    let list = match author {
        Author::Applied { .. } => submitted,
        Author::Client { manager, user } if !is_move(user) => {
            set_managed_fields(new, submitted);
            let (api_version, custom) = (target.kind.api_version(), target.kind.strategy.custom());
            if let Some(writer) = writer(target, custom.as_deref(), &api_version, manager, now) {
                apply::update(old, new, &writer);
            }
            return;
        }
        Author::Server | Author::Client { .. } => {
            old.map(|old| old["metadata"][MANAGED_FIELDS].clone()).unwrap_or_default()
        }
    };
    set_managed_fields(new, list);
}

/// Keeps the old `managedFields` if only their timestamps changed, so that the update is a no-op (upstream:
/// `IgnoreManagedFieldsTimestampsTransformer`).
pub(crate) fn ignore_timestamp_only_changes(new: &mut Value, old: &Value) {
    let (before, after) = (&old["metadata"][MANAGED_FIELDS], &new["metadata"][MANAGED_FIELDS]);
    if before != after
        && equal_except_managed_fields(new, old)
        && apply::equal_ignoring_timestamps(after, before)
    {
        set_managed_fields(new, before.clone());
    }
}

/// Returns whether two objects differ only in `managedFields`. Compares in reverse order, because the status comes last
/// and changes most often.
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
