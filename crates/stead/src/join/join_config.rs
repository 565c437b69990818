//! Where to join, and with what: the address and the token that `stead node token` prints.

use std::fmt;

use anyhow::{Context, Result, bail};
use http::Uri;

/// How long the digits of an authority's hash are.
const HASH_LEN: usize = 64;

/// Where a server is: `https://10.0.0.1:6443`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Address(pub(super) Uri);

impl fmt::Display for Address {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(self.0.to_string().trim_end_matches('/'))
    }
}

impl Address {
    /// Host and port, as a connection needs them.
    pub(crate) fn host(&self) -> (&str, u16) {
        let host = self.0.host().unwrap_or_default();
        (host.trim_start_matches('[').trim_end_matches(']'), self.0.port_u16().unwrap_or_default())
    }
}

/// What a machine is told that is to join.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct JoinConfig {
    /// Where the server is.
    pub(super) server: Address,
    /// The bootstrap token, which the server knows.
    pub(super) token: String,
    /// The SHA-256 of the authority's certificate, in hexadecimal digits: the server must have that.
    pub(super) ca_hash: String,
    /// Whether the machine is to become a server, too.
    pub(crate) as_server: bool,
}

impl JoinConfig {
    /// Host and port of the server.
    pub(crate) fn host(&self) -> (&str, u16) {
        self.server.host()
    }

    /// Reads the two words of the line.
    ///
    /// # Errors
    /// A sentence that says which of them is incomplete.
    pub(crate) fn parse(server: &str, token: &str) -> Result<Self> {
        let address = if server.contains("://") { server.to_owned() } else { format!("https://{server}") };
        let uri: Uri = address.parse().ok().filter(|uri: &Uri| uri.host().is_some()).with_context(|| {
            format!("{server:?} is no address of a server: write it as `stead node token` prints it, like https://10.0.0.1:6443")
        })?;
        if uri.scheme_str() != Some("https") || uri.port().is_none() {
            bail!(
                "the server's address needs https and a port: write https://{}:6443",
                uri.host().unwrap_or_default()
            );
        }
        let parts = token
            .rsplit_once('.')
            .filter(|(_, hash)| hash.len() == HASH_LEN && hash.bytes().all(|byte| byte.is_ascii_hexdigit()));
        let Some((token, ca_hash)) = parts else {
            bail!("the token is not complete: copy the whole line that `stead node token` prints");
        };
        Ok(Self {
            server: Address(uri),
            token: token.to_owned(),
            ca_hash: ca_hash.to_lowercase(),
            as_server: false,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn incomplete_address_or_token_is_rejected() {
        let hash = "ab".repeat(32);
        let token = format!("abcdef.0123456789abcdef.{hash}");
        let parsed = JoinConfig::parse("https://10.0.0.1:6443", &token).unwrap();
        assert_eq!((parsed.server.host(), &*parsed.token), (("10.0.0.1", 6443), "abcdef.0123456789abcdef"));
        assert_eq!(parsed.ca_hash, hash);
        assert_eq!(JoinConfig::parse("10.0.0.1:6443", &token).unwrap(), parsed);
        assert_eq!(
            JoinConfig::parse("https://[fd00::1]:6443", &token).unwrap().server.host(),
            ("fd00::1", 6443)
        );
        let parse_error =
            |server: &str, token: &str| JoinConfig::parse(server, token).unwrap_err().to_string();
        assert!(parse_error("https://10.0.0.1", &token).contains("write https://10.0.0.1:6443"));
        assert!(parse_error("http://10.0.0.1:6443", &token).contains("needs https"));
        assert!(parse_error("https://10.0.0.1:6443", &token[..60]).contains("copy the whole line"));
        assert!(parse_error("a b", &token).contains("no address of a server"));
    }
}
