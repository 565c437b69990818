//! How other servers learn who asks: from headers, which they believe whoever has a certificate of an authority that
//! this server publishes (upstream: `--requestheader-client-ca-file`; `transport.NewAuthProxyRoundTripper`).

use std::sync::{Arc, PoisonError};

use apimachinery::status::Status;
use http::{HeaderMap, HeaderName, HeaderValue, header};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

use crate::api::ApiServer;
use crate::outbound::Identity;
use crate::pki::Pki;
use crate::user::UserInfo;

/// What no name of a header has.
const NO_TOKEN: &AsciiSet = &CONTROLS
    .add(b' ')
    .add(b'"')
    .add(b'%')
    .add(b'(')
    .add(b')')
    .add(b',')
    .add(b'/')
    .add(b':')
    .add(b';')
    .add(b'<')
    .add(b'=')
    .add(b'>')
    .add(b'?')
    .add(b'@')
    .add(b'[')
    .add(b'\\')
    .add(b']')
    .add(b'{')
    .add(b'}');

impl ApiServer {
    /// Makes this server known to others that it passes requests on to, and publishes by what they know it.
    ///
    /// # Errors
    /// When the store fails, or the certificates cannot be kept.
    pub async fn publish_front_proxy(&self, pki: &Pki) -> Result<(), Status> {
        let proxy = pki.front_proxy().map_err(Status::internal)?;
        let identity = Identity { certificate_pem: proxy.certificate_pem, key_pem: proxy.key_pem };
        *self.outbound().front_proxy.lock().unwrap_or_else(PoisonError::into_inner) =
            Some(Arc::new(identity));
        self.publish_data(registry::bootstrap::front_proxy_ca(&proxy.ca_pem)).await
    }
}

/// Says in the headers who asks, and nothing that the client has said about that.
pub(crate) fn headers_for(headers: &mut HeaderMap, user: &UserInfo) {
    // What is said to be about this connection alone would be dropped on the way: that is not the client's to say.
    headers.remove(header::CONNECTION);
    let strange = headers.keys().filter(|name| name.as_str().starts_with("x-remote-"));
    for name in strange.cloned().collect::<Vec<_>>() {
        headers.remove(name);
    }
    let mut say = |name: String, value: &str| {
        if let (Ok(name), Ok(value)) = (HeaderName::try_from(name), HeaderValue::from_bytes(value.as_bytes()))
        {
            headers.append(name, value);
        }
    };
    say("x-remote-user".to_owned(), &user.name);
    if !user.uid.is_empty() {
        say("x-remote-uid".to_owned(), &user.uid);
    }
    user.groups.iter().for_each(|group| say("x-remote-group".to_owned(), group));
    for (key, values) in &user.extra {
        let key = utf8_percent_encode(&key.to_lowercase(), NO_TOKEN).to_string();
        values.iter().for_each(|value| say(format!("x-remote-extra-{key}"), value));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nobody_else_says_who_asks() {
        let mut headers = HeaderMap::new();
        for (name, value) in [
            ("x-remote-user", "admin"),
            ("x-remote-extra-a", "b"),
            ("connection", "x-remote-user"),
            ("accept", "*"),
        ] {
            headers.insert(name, HeaderValue::from_static(value));
        }
        let mut user = UserInfo::new("ada", &["a", "b"]);
        user.extra.insert("example.com/Team".to_owned(), vec!["x".to_owned()]);
        headers_for(&mut headers, &user);
        let mut said: Vec<String> = headers
            .iter()
            .map(|(name, value)| format!("{name}: {}", value.to_str().expect("text")))
            .collect();
        said.sort();
        assert_eq!(
            said,
            [
                "accept: *",
                "x-remote-extra-example.com%2fteam: x",
                "x-remote-group: a",
                "x-remote-group: b",
                "x-remote-user: ada"
            ]
        );
    }
}
