//! Registries that redirect to another registry with its own token server.

use std::sync::atomic::{AtomicUsize, Ordering};

use images::{Auth, Image, PullError, PullOptions};

use crate::mock_registry::{MockRegistry, MockResponse, Request};
use crate::push::BASIC;
use crate::support::{TestImage, TestStore};

fn path(request: &Request) -> &str {
    request.line.split_once(' ').unwrap().1
}

fn redirect(location: String) -> MockResponse {
    MockResponse::new(307, "").with_header("location", location)
}

fn challenge(challenge: impl Into<String>) -> MockResponse {
    MockResponse::new(401, "{}").with_header("www-authenticate", challenge)
}

/// Pulls `vanity:1` from a registry that requires a password, and then redirects to the repository `app` of `target`.
async fn pull_through_redirect(target: &MockRegistry) -> Result<Image, PullError> {
    let host = target.host.clone();
    let registry = MockRegistry::start(move |request| match request.header("authorization") {
        BASIC => redirect(format!("http://{host}{}", path(request).replace("/vanity/", "/app/"))),
        _ => challenge("Basic realm=\"front\""),
    })
    .await;
    let auth = Auth::Basic { username: "stead".into(), password: "sesame".into() };
    let options = PullOptions { auth, ..PullOptions::default() };
    let pulled = TestStore::new().store.pull(&format!("{}/vanity:1", registry.host), &options, |_| {}).await;
    assert!(
        registry.requests("").iter().all(|request| !request.header("authorization").starts_with("Bearer"))
    );
    assert!(target.requests("").iter().all(|request| request.header("authorization") != BASIC));
    pulled
}

#[tokio::test]
#[ignore = "needs root"]
async fn target_gets_an_anonymous_token_that_is_renewed() {
    let issued = AtomicUsize::new(0);
    let target = MockRegistry::with_image(&TestImage::small("x", "text"), move |request| {
        if path(request).starts_with("/token") {
            let number = issued.fetch_add(1, Ordering::Relaxed);
            return Some(MockResponse::new(200, format!(r#"{{"token": "t{number}"}}"#)));
        }
        // The first token has expired by the time blobs are requested.
        let valid = if path(request).contains("/blobs/") { "Bearer t1" } else { "Bearer t0" };
        (request.header("authorization") != valid).then(|| challenge(request.bearer_challenge()))
    })
    .await;
    pull_through_redirect(&target).await.unwrap();
    let requests = target.requests("GET /token");
    assert_eq!(requests.len(), 2);
    for request in requests {
        assert_eq!(path(&request), "/token?scope=repository%3Aapp%3Apull&service=small");
        assert_eq!(request.header("authorization"), "");
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn storage_behind_the_target_gets_no_token_or_password() {
    let storage = MockRegistry::with_image(&TestImage::small("x", "text"), |request| {
        // A second redirect within one host must not bring the header back.
        path(request).strip_prefix("/moved").map(|rest| redirect(rest.to_owned()))
    })
    .await;
    let host = storage.host.clone();
    let target = MockRegistry::start(move |request| match request.header("authorization") {
        _ if path(request).starts_with("/token") => MockResponse::new(200, r#"{"token": "t"}"#),
        "Bearer t" => redirect(format!("http://{host}/moved{}", path(request))),
        _ => challenge(request.bearer_challenge()),
    })
    .await;
    pull_through_redirect(&target).await.unwrap();
    let requests = storage.requests("");
    assert!(requests.iter().all(|request| request.header("authorization").is_empty()), "{requests:?}");
}

#[tokio::test]
#[ignore = "needs root"]
async fn error_names_a_target_that_requires_credentials() {
    for token_status in [200, 401] {
        let target = MockRegistry::start(move |request| match path(request).starts_with("/token") {
            true => MockResponse::new(token_status, r#"{"token": "t"}"#),
            false => challenge(request.bearer_challenge()),
        })
        .await;
        let error = pull_through_redirect(&target).await.unwrap_err().to_string();
        let expected =
            format!("{}, to which it redirects, returned HTTP status 401 Unauthorized", target.host);
        assert!(error.ends_with(&expected), "{error}");
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn endless_redirects_are_refused_and_get_no_password() {
    let target = MockRegistry::start(|request| redirect(path(request).to_owned())).await;
    let error = pull_through_redirect(&target).await.unwrap_err().to_string();
    assert!(error.ends_with("refused: it redirects more than 10 times"), "{error}");
}
