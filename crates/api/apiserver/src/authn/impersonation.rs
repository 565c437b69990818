//! Parses and authorizes the impersonation headers sent by `kubectl --as` (upstream:
//! `apiserver/pkg/endpoints/filters/impersonation`).

use std::collections::BTreeMap;

use apimachinery::status::Status;
use http::HeaderMap;
use percent_encoding::percent_decode_str;
use registry::rbac::{self, Attributes};

use super::Authenticator;
use crate::user::{ANONYMOUS, AUTHENTICATED, UNAUTHENTICATED, UserInfo};

const USER: &str = "impersonate-user";
const UID: &str = "impersonate-uid";
const GROUP: &str = "impersonate-group";
const EXTRA: &str = "impersonate-extra-";
/// The API group for impersonating UIDs and extra fields.
const AUTHENTICATION_GROUP: &str = "authentication.k8s.io";

/// Returns the user to impersonate, or `None` if there are no impersonation headers.
///
/// # Errors
///
/// 400 if groups, a UID or extra fields are given without a user.
pub(super) fn parse_headers(headers: &HeaderMap) -> Result<Option<UserInfo>, Status> {
    let header_values = |name: &str| -> Vec<String> {
        let values = headers.get_all(name).iter();
        values.map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned()).collect()
    };
    let mut extra: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for key in headers.keys() {
        if let Some(encoded) = key.as_str().strip_prefix(EXTRA) {
            let decoded = percent_decode_str(encoded).decode_utf8_lossy().to_lowercase();
            extra.insert(decoded, header_values(key.as_str()));
        }
    }
    let first = |name: &str| header_values(name).into_iter().next().unwrap_or_default();
    let requested = UserInfo { name: first(USER), uid: first(UID), groups: header_values(GROUP), extra };
    if requested == UserInfo::default() {
        return Ok(None);
    }
    if requested.name.is_empty() {
        return Err(Status::bad_request(
            "requested a group, UID or extra fields without impersonating a user: name the user in \
             Impersonate-User",
        ));
    }
    Ok(Some(requested))
}

impl Authenticator {
    /// Checks that `user` may impersonate every attribute of `requested`, and returns it with its implicit groups
    /// added.
    ///
    /// # Errors
    ///
    /// 403 for the first attribute that is denied.
    pub(super) async fn impersonate(
        &self,
        user: &UserInfo,
        mut requested: UserInfo,
    ) -> Result<UserInfo, Status> {
        let account = rbac::split_service_account(&requested.name);
        let attributes_for = |group: &'static str, resource: &'static str| Attributes {
            verb: "impersonate",
            group,
            resource,
            ..Attributes::default()
        };
        let mut checks = vec![match account {
            Some((namespace, name)) => {
                Attributes { namespace, name, ..attributes_for("", "serviceaccounts") }
            }
            None => Attributes { name: &requested.name, ..attributes_for("", "users") },
        }];
        if !requested.uid.is_empty() {
            checks.push(Attributes { name: &requested.uid, ..attributes_for(AUTHENTICATION_GROUP, "uids") });
        }
        checks
            .extend(requested.groups.iter().map(|name| Attributes { name, ..attributes_for("", "groups") }));
        for (key, values) in &requested.extra {
            let extra_attributes = |name| Attributes {
                subresource: key,
                name,
                ..attributes_for(AUTHENTICATION_GROUP, "userextras")
            };
            checks.extend(values.iter().map(|value| extra_attributes(value.as_str())));
        }
        for attributes in &checks {
            self.authorizer.authorize(user, attributes).await?;
        }
        if requested.groups.is_empty()
            && let Some((namespace, _)) = account
        {
            requested.groups.extend(rbac::service_account_groups(namespace));
        }
        let implicit_group = if requested.name == ANONYMOUS { UNAUTHENTICATED } else { AUTHENTICATED };
        if !requested.groups.iter().any(|group| group == AUTHENTICATED || group == UNAUTHENTICATED) {
            requested.groups.push(implicit_group.to_owned());
        }
        Ok(requested)
    }
}
