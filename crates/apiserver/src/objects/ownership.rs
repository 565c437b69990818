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
use crate::exchange::options;
use crate::exchange::route::{self, Target};
use crate::user::UserInfo;

/// The longest name of a manager, in bytes (upstream: `FieldManagerMaxLength`).
const MAX_MANAGER: usize = 128;
const FIELD: &str = "managedFields";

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
    pub(crate) fn of(request: &Request) -> Result<Self, Status> {
        if let Some(manager) = request.query.get("fieldManager") {
            check_manager(&request.method, manager)?;
            return Ok(Self::Client { manager: manager.to_owned(), user: Arc::clone(&request.user) });
        }
        let program = request.headers.get(USER_AGENT).map(|agent| String::from_utf8_lossy(agent.as_bytes()));
        let name = match &program {
            Some(agent) => agent.split('/').next().unwrap_or_default(),
            None => program_of(&request.user.name),
        };
        let mut bytes = 0;
        let fits = |c: &char| {
            bytes += c.len_utf8();
            bytes <= MAX_MANAGER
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
fn program_of(user: &str) -> &str {
    match user.trim_start_matches("system:").split_once(':') {
        Some(("serviceaccount", _)) => "kube-controller-manager",
        Some(("node", _)) => "kubelet",
        _ => user.trim_start_matches("system:"),
    }
}

/// The name that a request to apply must give.
pub(crate) fn applier(request: &Request) -> Result<&str, Status> {
    let Some(manager) = request.query.get("fieldManager") else {
        let path = Path::new("fieldManager");
        return Err(options::refused(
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
    if manager.len() > MAX_MANAGER {
        return Err(options::refused(method, FieldError::too_long(&path, MAX_MANAGER)));
    }
    if manager.chars().any(char::is_control) {
        let why = "invalid character; should only contain printable characters";
        return Err(options::refused(method, FieldError::invalid(&path, manager, why)));
    }
    Ok(())
}

/// A `force` that says nothing is a slip (upstream: `ValidatePatchOptions`).
pub(crate) fn refuse_force(request: &Request) -> Result<(), Status> {
    match request.query.get("force") {
        None => Ok(()),
        Some(_) => {
            let path = Path::new("force");
            let error = FieldError::forbidden(&path, "may not be specified for non-apply patch");
            Err(options::refused(&request.method, error))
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
    let subresource = target.subresource.map(route::path_word).unwrap_or_default();
    Some(WriteContext { manager, subresource, api_version, types, now })
}

/// Takes from an object what it says of its owners, before the server completes it.
pub(crate) fn take(object: &mut Value) -> Value {
    object.meta_mut().remove(FIELD).unwrap_or_default()
}

/// Says in a completed object who owns what. `sent` is what [`take`] took; `old` is `None` for a new object.
pub(crate) fn keep(
    target: &Target,
    author: &Author,
    sent: Value,
    new: &mut Value,
    old: Option<&Value>,
    now: Timestamp,
) {
    let list = match author {
        Author::Applied { .. } => sent,
        Author::Client { manager, .. } => {
            set(new, sent);
            let (api_version, custom) = (target.kind.api_version(), target.kind.strategy.custom());
            if let Some(writer) = writer(target, custom.as_deref(), &api_version, manager, now) {
                apply::update(old, new, &writer);
            }
            return;
        }
        Author::Server => old.map(|old| old["metadata"][FIELD].clone()).unwrap_or_default(),
    };
    set(new, list);
}

/// A change that only says that it was made is none (upstream: `IgnoreManagedFieldsTimestampsTransformer`).
pub(crate) fn forget_mere_times(new: &mut Value, old: &Value) {
    let (before, after) = (&old["metadata"][FIELD], &new["metadata"][FIELD]);
    if before != after && says_the_same(new, old) && apply::equal_ignoring_timestamps(after, before) {
        set(new, before.clone());
    }
}

/// Whether two versions of an object differ in nothing but who owns what. Most often the status tells, which comes
/// last.
fn says_the_same(new: &Value, old: &Value) -> bool {
    fields_but("metadata", new).eq(fields_but("metadata", old))
        && fields_but(FIELD, &new["metadata"]).eq(fields_but(FIELD, &old["metadata"]))
}

fn fields_but<'a>(name: &'static str, object: &'a Value) -> impl Iterator<Item = (&'a String, &'a Value)> {
    object.as_object().into_iter().flatten().rev().filter(move |(field, _)| *field != name)
}

fn set(object: &mut Value, list: Value) {
    if list.is_null() {
        object.meta_mut().remove(FIELD);
    } else {
        object.meta_mut().insert(FIELD.to_owned(), list);
    }
}
