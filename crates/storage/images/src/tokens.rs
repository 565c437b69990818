//! Fetches bearer tokens from a registry's token server (distribution's `spec/auth/token.md` and `oauth.md`).

use std::time::Duration;

use reqwest::header::CONTENT_TYPE;
use reqwest::{Client, RequestBuilder, Response, StatusCode, Url};
use serde::Deserialize;

use crate::challenge::Challenge;
use crate::credentials::Auth;
use crate::fault::Fault;
use crate::repository::read_body;
use crate::response::{mark_outage, message, no_access, single_line};
use crate::{go_json, retry};

/// The OAuth 2 client ID.
const CLIENT_ID: &str = "stead";

/// A token server's response. Older servers set `token`, OAuth 2 servers set `access_token`, and some set both.
#[derive(Deserialize)]
struct TokenResponse {
    #[serde(default)]
    token: Option<String>,
    #[serde(default)]
    access_token: Option<String>,
    #[serde(default)]
    refresh_token: Option<String>,
}

/// An access token, and the new refresh token if the server rotated it.
pub(crate) struct Tokens {
    pub(crate) access: String,
    pub(crate) refresh: Option<String>,
}

/// Requests a token from the server named in the challenge.
///
/// # Errors
///
/// Fails if no token is issued. The error identifies the token server as the cause.
pub(crate) async fn fetch(
    client: &Client,
    challenge: &Challenge,
    scope: &str,
    auth: &Auth,
    timeout: Duration,
) -> Result<Tokens, Fault> {
    let realm = challenge.parameter("realm").unwrap_or_default();
    let realm: Url = realm.parse().map_err(|error| {
        Fault::Refused(format!("its token realm {:?} is not a valid URL: {error}", single_line(realm)))
    })?;
    let server = format!("its token server {}", realm.authority());
    let query = query(challenge, scope);
    let response = match auth {
        Auth::Identity { token } => {
            let post = || refresh_request(client, &realm, &query, token);
            let response = retry::send(post, timeout, &server).await?;
            // As in containerd: some servers do not support the POST request and accept the token as a password
            // instead.
            let is_unsupported = matches!(response.status().as_u16(), 400 | 401 | 404 | 405);
            if is_unsupported {
                let get = || token_request(client, &realm, &query).basic_auth("", Some(token));
                let fallback = retry::send(get, timeout, &server).await?;
                if fallback.status().is_success() { fallback } else { response }
            } else {
                response
            }
        }
        Auth::Basic { username, password } => {
            let get = || token_request(client, &realm, &query).basic_auth(username, Some(password));
            retry::send(get, timeout, &server).await?
        }
        Auth::Anonymous | Auth::Token { .. } => {
            retry::send(|| token_request(client, &realm, &query), timeout, &server).await?
        }
    };
    parse_response(response, auth, &server).await
}

/// Returns the scope and service parameters of a token request. A registry may require scopes beyond the pull scope
/// (`aws`).
fn query(challenge: &Challenge, scope: &str) -> Vec<(&'static str, String)> {
    let requested = challenge.parameter("scope").unwrap_or_default().split_whitespace();
    let mut query = vec![("scope", scope.to_owned())];
    query.extend(
        requested.filter(|requested| *requested != scope).map(|requested| ("scope", requested.to_owned())),
    );
    query.extend(challenge.parameter("service").map(|service| ("service", service.to_owned())));
    query
}

fn token_request(client: &Client, realm: &Url, query: &[(&str, String)]) -> RequestBuilder {
    client.get(realm.clone()).query(query)
}

/// Builds the OAuth 2 request that exchanges a refresh token for an access token.
fn refresh_request(client: &Client, realm: &Url, query: &[(&str, String)], token: &str) -> RequestBuilder {
    let scopes: Vec<&str> =
        query.iter().filter(|(name, _)| *name == "scope").map(|(_, scope)| scope.as_str()).collect();
    let mut form = realm.clone();
    form.set_query(None);
    form.query_pairs_mut()
        .append_pair("grant_type", "refresh_token")
        .append_pair("refresh_token", token)
        .append_pair("client_id", CLIENT_ID)
        .append_pair("scope", &scopes.join(" "))
        .extend_pairs(query.iter().filter(|(name, _)| *name != "scope"));
    let body = form.query().unwrap_or_default().to_owned();
    client.post(realm.clone()).header(CONTENT_TYPE, "application/x-www-form-urlencoded").body(body)
}

async fn parse_response(response: Response, auth: &Auth, server: &str) -> Result<Tokens, Fault> {
    let status = response.status();
    if matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) {
        return Err(no_access(auth));
    }
    if !status.is_success() {
        let detail = single_line(&message(response).await);
        let cause = format!("{server} returned HTTP status {status} {detail}").trim_end().to_owned();
        return Err(mark_outage(status, Fault::Refused(cause)));
    }
    let no_token = || Fault::Refused(format!("{server} returned no token"));
    let body: TokenResponse =
        go_json::from_slice(&read_body(response, "token").await?).map_err(|_| no_token())?;
    let access = [body.access_token, body.token].into_iter().flatten().find(|token| !token.is_empty());
    Ok(Tokens {
        access: access.ok_or_else(no_token)?,
        refresh: body.refresh_token.filter(|token| !token.is_empty()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::challenge::challenges;

    #[test]
    fn query_includes_pull_scope_and_challenge_scopes() {
        let scope = "repository:a/b:pull";
        let query = |field| query(&challenges([field])[0], scope);
        let only = [("scope", scope.to_owned()), ("service", "s".to_owned())];
        assert_eq!(query(r#"Bearer service="s""#), only);
        assert_eq!(query(r#"Bearer service="s",scope="repository:a/b:pull""#), only);
        let more = [("scope", scope.to_owned()), ("scope", "aws".to_owned())];
        assert_eq!(query(r#"Bearer scope="aws""#), more);
    }
}
