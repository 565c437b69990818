//! The annotation that describes how to connect to a StatefulSet's database.

use std::collections::BTreeMap;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;

use crate::{Error, from_yaml};

/// The annotation whose value is a [`ConnectInfo`] in YAML.
pub const CONNECT_ANNOTATION: &str = apimachinery::annotations::CONNECT;
/// All characters except RFC 3986's unreserved ones.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// How to connect to a database.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ConnectInfo {
    /// The Secret whose keys the URLs refer to.
    pub secret: String,
    /// The Secret with the key `ca.crt`.
    pub tls_secret: Option<String>,
    /// The Service for writes.
    pub service: String,
    /// The Service for reads.
    pub read_service: Option<String>,
    /// The Service for reads from outside the cluster, which may be missing or closed.
    pub external_read_service: Option<String>,
    /// The client, which takes a role, a host and the user's arguments.
    pub command: Vec<String>,
    /// The program that moves data between members. It takes a phase and the number of members.
    pub scale_command: Option<Vec<String>>,
    /// The program that checks and awaits the changes of further users. It takes a step and its arguments.
    pub account_command: Option<Vec<String>>,
    /// The connection string, with `$(VARIABLE)` references.
    pub url: String,
    /// Replaces `url` outside the cluster.
    pub external_url: Option<String>,
    /// The name of the Service's port for clients outside the cluster, if that is not the first one.
    pub external_port: Option<String>,
    /// Replaces `url` for reads.
    pub read_url: Option<String>,
}

impl ConnectInfo {
    /// Parses the annotation's value.
    ///
    /// # Errors
    ///
    /// Fails if it is not YAML, or lacks a field.
    pub fn parse(text: &str) -> Result<Self, Error> {
        from_yaml(&format!("the annotation {CONNECT_ANNOTATION}"), text)
    }
}

/// Replaces each `$(VARIABLE)` with its percent-encoded value.
///
/// # Errors
///
/// Fails if a variable is undefined.
pub fn expand_url(pattern: &str, variables: &BTreeMap<String, String>) -> Result<String, Error> {
    // An encoded value contains no `$(`, so it is not expanded again.
    let url = variables.iter().fold(pattern.to_owned(), |url, (name, value)| {
        let is_ipv6 = name == "host" && value.parse::<std::net::Ipv6Addr>().is_ok();
        let value =
            if is_ipv6 { format!("[{value}]") } else { utf8_percent_encode(value, ENCODED).to_string() };
        url.replace(&format!("$({name})"), &value)
    });
    match url.split("$(").nth(1).and_then(|rest| rest.split(')').next()) {
        Some(name) => Err(Error::unusable(
            &format!("the URL {pattern:?}"),
            format!("add the key {name:?} to the Secret"),
        )),
        None => Ok(url),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ipv6_host_is_in_brackets() {
        let variables = [("host".to_owned(), "2001:db8::1".to_owned())].into();
        assert_eq!(expand_url("x://$(host):1", &variables).unwrap(), "x://[2001:db8::1]:1");
    }

    #[test]
    fn values_are_encoded_and_expanded_once() {
        let variables =
            [("a", "$(b) @/é"), ("b", "db-0.x")].map(|(k, v)| (k.to_owned(), v.to_owned())).into();
        assert_eq!(expand_url("x://$(a)@$(b)", &variables).unwrap(), "x://%24%28b%29%20%40%2F%C3%A9@db-0.x");
        let error = expand_url("$(a)$(c)", &variables).unwrap_err();
        assert_eq!(error.to_string(), r#"cannot use the URL "$(a)$(c)": add the key "c" to the Secret"#);
    }
}
