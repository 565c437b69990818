//! Bootstrap tokens, the first credential of a joining node (upstream:
//! `plugin/pkg/auth/authenticator/token/bootstrap`). Each is stored in a Secret in `kube-system`.

use apimachinery::inject::Clock;
use apimachinery::meta::ObjectExt;
use apimachinery::status::Status;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use jiff::Timestamp;
use ring::digest::{SHA256, digest};
use serde_json::Value;

use crate::endpoints::route::Target;
use crate::objects::codec;
use crate::objects::storage::Storage;
use crate::user::{AUTHENTICATED, UserInfo};

/// The type of the Secrets.
const SECRET_TYPE: &str = "bootstrap.kubernetes.io/token";
/// The name prefix of bootstrap token Secrets.
const SECRET_NAME_PREFIX: &str = "bootstrap-token-";
/// The group of all bootstrap token users, and the required prefix of their extra groups.
const GROUP: &str = "system:bootstrappers";
/// The lengths of the token ID and the token secret.
const LENGTHS: [usize; 2] = [6, 16];

/// Splits a bootstrap token into ID and secret. Returns `None` for other formats.
fn split_token(token: &str) -> Option<[&str; 2]> {
    let (id, secret) = token.split_once('.')?;
    let is_part = |part: &str, length| {
        part.len() == length && part.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit())
    };
    (is_part(id, LENGTHS[0]) && is_part(secret, LENGTHS[1])).then_some([id, secret])
}

/// Authenticates a bootstrap token. Returns `None` for other token formats and `Some(None)` for an invalid token.
///
/// # Errors
///
/// Fails on a store error.
pub(crate) async fn identify(
    storage: &Storage,
    clock: &Clock,
    token: &str,
) -> Result<Option<Option<UserInfo>>, Status> {
    let Some([id, secret]) = split_token(token) else { return Ok(None) };
    let (kind, namespace, name) =
        (&registry::SECRET, "kube-system".to_owned(), format!("{SECRET_NAME_PREFIX}{id}"));
    let stored_secret = match storage.read(&Target { kind, namespace, name, subresource: None }).await {
        Ok(stored) => codec::decode(&stored)?,
        Err(status) if status.reason == "NotFound" => return Ok(Some(None)),
        Err(status) => return Err(status),
    };
    Ok(Some(validate_token(&stored_secret, [id, secret], clock.now())))
}

fn validate_token(stored_secret: &Value, [id, secret]: [&str; 2], now: Timestamp) -> Option<UserInfo> {
    let text = |field: &str| {
        let bytes = BASE64_STANDARD.decode(stored_secret["data"][field].as_str()?).ok()?;
        String::from_utf8(bytes).ok()
    };
    // Compare digests, so that timing reveals nothing about the secret.
    let is_match = text("token-secret").is_some_and(|stored_secret| {
        digest(&SHA256, stored_secret.as_bytes()).as_ref() == digest(&SHA256, secret.as_bytes()).as_ref()
    });
    let is_expired = match text("expiration") {
        // An unparsable expiration counts as expired.
        Some(end) if !end.is_empty() => end.parse::<Timestamp>().map_or(true, |end| end <= now),
        _ => false,
    };
    let is_valid = stored_secret["type"] == SECRET_TYPE
        && stored_secret.meta_str("deletionTimestamp").is_empty()
        && is_match
        && text("token-id").as_deref() == Some(id)
        && !is_expired
        && text("usage-bootstrap-authentication").as_deref() == Some("true");
    let extra_groups = text("auth-extra-groups").unwrap_or_default();
    let extra_groups: Vec<&str> =
        extra_groups.split(',').map(str::trim).filter(|group| !group.is_empty()).collect();
    let is_match = |group: &&str| group.strip_prefix(GROUP).is_some_and(|rest| rest.starts_with(':'));
    if !is_valid || !extra_groups.iter().all(is_match) {
        return None;
    }
    let groups = [&[GROUP], &*extra_groups, &[AUTHENTICATED]].concat();
    Some(UserInfo::new(&format!("system:bootstrap:{id}"), &groups))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const SECRET: &str = "0123456789abcdef";

    fn secret(change: &[(&str, &str)]) -> Value {
        let mut data = json!({});
        let defaults = [
            ("token-id", "abcdef"),
            ("token-secret", SECRET),
            ("usage-bootstrap-authentication", "true"),
            ("expiration", "2026-12-22T11:00:00Z"),
            ("auth-extra-groups", "system:bootstrappers:a"),
        ];
        for (field, value) in defaults.iter().chain(change) {
            data[*field] = BASE64_STANDARD.encode(value).into();
        }
        json!({"metadata": {"name": "bootstrap-token-abcdef"}, "type": SECRET_TYPE, "data": data})
    }

    #[test]
    fn token_is_validated_against_its_secret() {
        let now: Timestamp = "2026-12-22T10:00:00Z".parse().unwrap();
        let authenticate =
            |secret: &Value, presented: &str| validate_token(secret, ["abcdef", presented], now);
        let user = authenticate(&secret(&[]), SECRET).expect("a user");
        assert_eq!(user.name, "system:bootstrap:abcdef");
        assert_eq!(user.groups, ["system:bootstrappers", "system:bootstrappers:a", "system:authenticated"]);
        assert!(authenticate(&secret(&[]), "0123456789abcdee").is_none());
        for change in [
            ("expiration", "2026-12-22T10:00:00Z"),
            ("expiration", "tomorrow"),
            ("usage-bootstrap-authentication", "false"),
            ("token-id", "abcdeg"),
            ("auth-extra-groups", "system:masters"),
        ] {
            assert!(authenticate(&secret(&[change]), SECRET).is_none(), "{change:?}");
        }
        let mut other = secret(&[]);
        other["type"] = "Opaque".into();
        assert!(authenticate(&other, SECRET).is_none());
        assert!(authenticate(&secret(&[("expiration", "")]), SECRET).is_some(), "one without an end");
    }

    #[test]
    fn other_token_formats_are_ignored() {
        assert_eq!(split_token("abcdef.0123456789abcdef"), Some(["abcdef", "0123456789abcdef"]));
        for other in ["abcdef", "ABCDEF.0123456789abcdef", "a.b.c", "abcdef.0123456789abcde", ""] {
            assert_eq!(split_token(other), None, "{other}");
        }
    }
}
