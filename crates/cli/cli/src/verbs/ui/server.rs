//! Routes the UI server's requests.

use std::net::IpAddr;

use http::header::{
    AUTHORIZATION, CACHE_CONTROL, CONTENT_SECURITY_POLICY, COOKIE, HOST, HeaderMap, HeaderName, LOCATION,
    ORIGIN, REFERER, SET_COOKIE,
};
use http::{HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::access::{AccessDenied, Authenticator, token_of};
use super::commands;
use super::response::{
    Content, as_data, buffered, content, failure, json, status_error, with_security_headers,
};
use super::tasks::Tasks;
use super::{advice, download, files, logs, query, reasons, watches, yaml};
use crate::api::Url;
use crate::error::Error;
use crate::gateway::forward_request;
use crate::session::Session;
use crate::verbs::auth;

/// The maximum request body size. It exceeds any object's, because requests can be proxied to pods.
const MAX_BODY: usize = 64 << 20;
/// The path prefixes that are proxied to the API server.
const API_PREFIXES: [&str; 4] = ["/api", "/apis", "/openapi", "/version"];
/// Browser headers that are not forwarded, because some servers would reject the request.
const BROWSER_HEADERS: [HeaderName; 4] = [AUTHORIZATION, COOKIE, ORIGIN, REFERER];
/// The prefix of impersonation headers, which are not forwarded.
const IMPERSONATION: &str = "impersonate-";
/// The media type of HTML pages.
const HTML: &str = "text/html; charset=utf-8";
/// The only asset that needs no session. It saves the URL fragment, which browsers do not send, until after the login.
const LOGIN_SCRIPT: &str = "/assets/login.js";
/// The marker in stead's `gitVersion`.
const STEAD_VERSION_MARKER: &str = "+stead";

/// The state shared by all requests.
pub(super) struct Server {
    pub(super) authenticator: Authenticator,
    session: Session,
    tasks: Tasks,
}

impl Server {
    pub(super) fn new(session: &Session) -> Self {
        let session = session.with_namespace(None, session.out.clone(), session.err.clone());
        Self { authenticator: Authenticator::new(), session, tasks: Tasks::default() }
    }

    /// Handles a request that arrived on the address `local`.
    pub(super) async fn handle(&self, request: Request<Incoming>, local: IpAddr) -> Response<Content> {
        let reply = match self.authenticator.check(&request, local) {
            // An authenticated browser has reopened the token URL.
            Ok(()) if token_of(request.uri()).is_some() => redirect_to_index(&request, None),
            Ok(()) => self.serve(request).await,
            Err(AccessDenied::NoSession) if request.uri().path() == LOGIN_SCRIPT => asset(&request),
            Err(AccessDenied::NoSession) => match self.authenticator.redeem(&request) {
                Ok(cookie) => redirect_to_index(&request, Some(cookie)),
                // The browser may have a SameSite cookie that it omits on cross-site navigation.
                Err(AccessDenied::NoSession) if is_page(&request) && is_cross_site(&request) => {
                    redirect_to_index(&request, None)
                }
                Err(denial) => deny(&request, denial),
            },
            Err(denial) => deny(&request, denial),
        };
        with_security_headers(reply)
    }

    async fn serve(&self, request: Request<Incoming>) -> Response<Content> {
        let path = request.uri().path().to_owned();
        let is_below =
            |part: &str| path.strip_prefix(part).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
        if API_PREFIXES.iter().any(|part| is_below(part)) {
            return self.proxy_to_api(request).await;
        }
        match (request.method(), &*path) {
            (&Method::GET, "/stead/session") => self.session_info().await,
            (&Method::GET, "/stead/watch") => watches::handle(&self.session.api, request),
            (&Method::GET, "/stead/why") => reasons::handle(&self.session, request),
            (&Method::GET, "/stead/logs") => logs::handle(&self.session, request),
            (&Method::GET, "/stead/advice") => {
                let command = query::values(&request, "command").pop().unwrap_or_default();
                respond(advice::handle(&self.session, &command).await)
            }
            (&Method::POST, "/stead/run") => match read_command(request).await {
                Ok(command) => respond(Ok(commands::run(&self.session, command).await)),
                Err(response) => *response,
            },
            (&Method::POST, "/stead/tasks") => match read_command(request).await {
                Ok(command) => respond(self.tasks.start(&self.session, command)),
                Err(response) => *response,
            },
            (&Method::GET, "/stead/tasks") => respond(Ok(self.tasks.list())),
            (&Method::DELETE, _) if is_below("/stead/tasks") => {
                respond(self.tasks.stop(path.trim_start_matches("/stead/tasks/")))
            }
            (&Method::GET, "/stead/download") => {
                let query = request.uri().query().unwrap_or_default();
                download::handle(&self.session, query).await.unwrap_or_else(|error| failure(&error))
            }
            (&Method::GET, "/stead/yaml") => {
                respond(yaml::handle(&self.session, request.uri().query().unwrap_or_default()).await)
            }
            (&Method::GET | &Method::HEAD, _) => asset(&request),
            (method, _) => {
                let message = format!(
                    "{method} {path} is not known: the page reads here, and writes to /api and /apis"
                );
                status_error(StatusCode::METHOD_NOT_ALLOWED, &message)
            }
        }
    }

    async fn proxy_to_api(&self, mut request: Request<Incoming>) -> Response<Content> {
        let uri = request.uri().clone();
        strip_headers(request.headers_mut());
        as_data(forward_request(self.session.api.client(), request, uri, MAX_BODY).await).map(content)
    }

    async fn session_info(&self) -> Response<Content> {
        let api = self.session.api.quiet();
        let version = match api.get(&Url::new("/version")).await {
            Ok(version) => version["gitVersion"].as_str().unwrap_or_default().to_owned(),
            Err(error) => return failure(&error),
        };
        // Servers before Kubernetes 1.28 have no SelfSubjectReview.
        let review = auth::self_review(&api).await.unwrap_or_default();
        let user = review["status"]["userInfo"]["username"].as_str().unwrap_or_default();
        json(
            StatusCode::OK,
            &json!({
                "command": self.session.flags.program(),
                "context": self.session.context,
                "server": api.server(),
                "namespace": self.session.namespace,
                "isNamespaceExplicit": self.session.namespace_is_explicit,
                "user": user,
                "serverVersion": version,
                "isStead": version.contains(STEAD_VERSION_MARKER),
            }),
        )
    }
}

/// Parses the body of a request that runs a command, or returns the error response.
async fn read_command<T: DeserializeOwned>(request: Request<Incoming>) -> Result<T, Box<Response<Content>>> {
    let body = Limited::new(request.into_body(), MAX_BODY).collect().await;
    let body =
        body.map_err(|error| Box::new(status_error(StatusCode::PAYLOAD_TOO_LARGE, &error.to_string())))?;
    serde_json::from_slice(&body.to_bytes()).map_err(|error| {
        let message = format!("the body is no command: {error}; send {{\"arguments\": [\"scale\", …]}}");
        Box::new(failure(&Error::plain(message)))
    })
}

fn respond(result: Result<Value, Error>) -> Response<Content> {
    result.map_or_else(|error| failure(&error), |value| json(StatusCode::OK, &value))
}

/// Responds with the page or one of its assets.
fn asset<B>(request: &Request<B>) -> Response<Content> {
    let path = request.uri().path();
    let name = if path == "/" { Some(files::INDEX) } else { path.strip_prefix("/assets/") };
    let file = name.and_then(|name| files::serve(name, request.headers(), host(request)));
    file.unwrap_or_else(|| status_error(StatusCode::NOT_FOUND, &format!("there is no {path}")))
}

/// Builds a page for a request without a session.
fn login_page<B>(request: &Request<B>, code: StatusCode, html: &str) -> Response<Content> {
    let page = format!(
        "<!doctype html><html lang=en><meta charset=utf-8><title>stead ui</title>\
         <script src=\"{LOGIN_SCRIPT}\"></script>{html}</html>"
    );
    let mut reply = buffered(code, HTML, page);
    let policy = files::content_security_policy(host(request));
    reply.headers_mut().extend(policy.map(|policy| (CONTENT_SECURITY_POLICY, policy)));
    reply
}

fn strip_headers(headers: &mut HeaderMap) {
    let others = headers.keys().filter(|name| name.as_str().starts_with(IMPERSONATION)).cloned();
    let unwanted: Vec<HeaderName> = others.chain(BROWSER_HEADERS).collect();
    unwanted.iter().for_each(|name| drop(headers.remove(name)));
}

fn host<B>(request: &Request<B>) -> &str {
    request.headers().get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default()
}

fn is_page<B>(request: &Request<B>) -> bool {
    request.uri().path() == "/"
}

/// Returns whether the navigation started on another site.
fn is_cross_site<B>(request: &Request<B>) -> bool {
    let from = request.headers().get("sec-fetch-site").map(HeaderValue::as_bytes);
    from.is_some_and(|from| !matches!(from, b"none" | b"same-origin"))
}

/// Redirects the browser to the UI.
fn redirect_to_index<B>(request: &Request<B>, cookie: Option<HeaderValue>) -> Response<Content> {
    let mut reply = if is_cross_site(request) {
        // An HTTP redirect would still be cross-site and omit the cookie, so use a meta refresh.
        login_page(request, StatusCode::OK, "<meta http-equiv=refresh content=\"0;url=/\">")
    } else {
        let mut reply = buffered(StatusCode::SEE_OTHER, "text/plain", "");
        reply.headers_mut().insert(LOCATION, HeaderValue::from_static("/"));
        reply
    };
    reply.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    reply.headers_mut().extend(cookie.map(|cookie| (SET_COOKIE, cookie)));
    reply
}

/// Responds with the reason for a denial: HTML for navigation, otherwise JSON.
fn deny<B>(request: &Request<B>, denial: AccessDenied) -> Response<Content> {
    let (code, message) = match denial {
        AccessDenied::Host => (
            StatusCode::FORBIDDEN,
            "This page is served only on localhost and on its listen address, not under other host names.",
        ),
        AccessDenied::Origin => (StatusCode::FORBIDDEN, "This request comes from another site's page."),
        AccessDenied::NoSession => (
            StatusCode::UNAUTHORIZED,
            "This browser has no access yet. Run `stead ui` again, and open the address that it prints.",
        ),
        AccessDenied::TokenUsed => (
            StatusCode::UNAUTHORIZED,
            "This address has been used: each opens the page once. Run `stead ui` again for a new one. \
             If it was not you who used it, end the first `stead ui` now.",
        ),
    };
    if !is_page(request) {
        return status_error(code, message);
    }
    let mut reply = login_page(request, code, &format!("<p>{message}</p>"));
    reply.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    reply
}
