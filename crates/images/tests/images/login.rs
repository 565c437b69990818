//! How registries want to know who asks, and what becomes of it.

use std::sync::atomic::{AtomicUsize, Ordering};

use images::{Auth, Image, Mirror, PullError, PullOptions};

use crate::push::BASIC;
use crate::small::{Answer, Request, Small};
use crate::support::{TestImage, TestStore, read};

fn stead() -> Auth {
    Auth::Basic { username: "stead".into(), password: "sesame".into() }
}

async fn pull(registry: &Small, auth: Auth) -> Result<Image, PullError> {
    let options = PullOptions { auth, ..PullOptions::default() };
    let store = TestStore::new();
    let pulled = store.store.pull(&format!("{}/app:1", registry.host), &options, |_| {}).await;
    pulled.inspect(|image| assert_eq!(read(&image.layers[0], "content"), "secret"))
}

/// Why a pull failed, without the image's name, and with `HOST` for the registry's.
async fn refusal(registry: &Small, auth: Auth) -> String {
    let error = pull(registry, auth).await.unwrap_err().to_string().replace(&registry.host, "HOST");
    error.strip_prefix("cannot pull HOST/app:1: ").unwrap().to_owned()
}

fn image() -> TestImage {
    TestImage::small("x", "secret")
}

/// Lets in who has the header, and tells others of the challenge.
fn only(request: &Request, header: &str, challenge: &str) -> Option<Answer> {
    (request.header("authorization") != header)
        .then(|| Answer::new(401, "{}").with("www-authenticate", challenge))
}

#[tokio::test]
async fn credentials_are_given_wherever_the_registry_asks_for_them() {
    // Its front is open to everybody, as are manifests or nothing else.
    for private in ["GET /v2/app/manifests/", "GET /v2/app/blobs/", "GET /v2/app/"] {
        let registry = Small::with(&image(), move |request| match request.line.as_str() {
            "GET /v2/" => Some(Answer::new(200, "{}")),
            line if line.starts_with(private) => only(request, BASIC, "Basic realm=\"small\""),
            _ => None,
        })
        .await;
        pull(&registry, stead()).await.unwrap();
        assert_eq!(
            registry.asked("GET /v2/app/")[0].header("authorization"),
            "",
            "nobody tells before being asked"
        );
        assert_eq!(
            refusal(&registry, Auth::Anonymous).await,
            "HOST asks for credentials, or has no such image; check the name, or give credentials (imagePullSecrets, \
             --creds)"
        );
        let wrong = Auth::Basic { username: "stead".into(), password: "open".into() };
        assert_eq!(
            refusal(&registry, wrong).await,
            "HOST refuses these credentials, or has no such image; check the name and the credentials \
             (imagePullSecrets, --creds)"
        );
    }
}

#[tokio::test]
async fn a_registry_that_hides_what_is_private_is_asked_again_with_credentials() {
    let registry = Small::with(&image(), |request| match request.line.as_str() {
        "GET /v2/" => only(request, BASIC, "Basic realm=\"small\""),
        _ => (request.header("authorization") != BASIC).then(|| Answer::new(404, "{}")),
    })
    .await;
    pull(&registry, stead()).await.unwrap();
    let said = refusal(&registry, Auth::Anonymous).await;
    assert!(said.starts_with("HOST has no such image"), "{said}");
}

#[tokio::test]
async fn of_several_challenges_one_is_met() {
    let registry = Small::with(&image(), |request| match request.line.as_str() {
        line if line.starts_with("GET /token") => {
            Some(only(request, BASIC, "").unwrap_or_else(|| Answer::new(200, r#"{"token": "t"}"#)))
        }
        _ => only(request, "Bearer t", &format!("Negotiate, Basic realm=\"small\", {}", request.bearer())),
    })
    .await;
    pull(&registry, stead()).await.unwrap();
    let registry = Small::with(&image(), |request| only(request, BASIC, "Negotiate")).await;
    assert_eq!(
        refusal(&registry, stead()).await,
        "HOST refused: it wants to authenticate by negotiate, and stead knows basic and bearer"
    );
}

#[tokio::test]
async fn an_identity_token_is_exchanged_as_often_as_tokens_expire() {
    let given = AtomicUsize::new(0);
    let registry = Small::with(&image(), move |request| match request.line.as_str() {
        "POST /token" => {
            let number = given.fetch_add(1, Ordering::Relaxed) + 1;
            let tokens = format!(r#"{{"access_token": "a{number}", "refresh_token": "r{number}"}}"#);
            let is_next = request.body.contains(&format!("refresh_token=r{}&", number - 1));
            Some(if is_next { Answer::new(200, tokens) } else { Answer::new(400, "{}") })
        }
        // By then the first one has expired.
        line if line.contains("/blobs/") => only(request, "Bearer a2", &request.bearer()),
        _ => only(request, "Bearer a1", &request.bearer()),
    })
    .await;
    pull(&registry, Auth::Identity { token: "r0".into() }).await.unwrap();
    let exchanged = registry.asked("POST /token");
    assert_eq!(exchanged.len(), 2);
    assert_eq!(exchanged[0].header("content-type"), "application/x-www-form-urlencoded");
    assert_eq!(
        exchanged[0].body,
        "grant_type=refresh_token&refresh_token=r0&client_id=stead&scope=repository%3Aapp%3Apull&service=small"
    );
}

#[tokio::test]
async fn a_registry_token_is_used_as_it_is() {
    let registry = Small::with(&image(), |request| only(request, "Bearer ready", &request.bearer())).await;
    pull(&registry, Auth::Token { token: "ready".into() }).await.unwrap();
    let said = refusal(&registry, Auth::Token { token: "old".into() }).await;
    assert!(said.starts_with("HOST refuses these credentials"), "{said}");
    assert_eq!(registry.asked("GET /token").len(), 0);
}

#[tokio::test]
async fn a_busy_token_server_is_waited_for_within_a_bound() {
    let tries = AtomicUsize::new(0);
    let registry = Small::with(&image(), move |request| match request.line.as_str() {
        line if line.starts_with("GET /token") => Some(match tries.fetch_add(1, Ordering::Relaxed) {
            0 => Answer::new(429, "").with("retry-after", "0"),
            1 => Answer::new(503, "<html>").with("retry-after", "0"),
            _ => Answer::new(200, r#"{"token": "t"}"#),
        }),
        _ => only(request, "Bearer t", &request.bearer()),
    })
    .await;
    pull(&registry, Auth::Anonymous).await.unwrap();

    let registry = Small::with(&image(), |request| match request.line.as_str() {
        line if line.starts_with("GET /token") => {
            Some(Answer::new(429, r#"{"details": "Too many of you"}"#).with("retry-after", "3600"))
        }
        _ => only(request, "Bearer t", &request.bearer()),
    })
    .await;
    assert_eq!(
        refusal(&registry, Auth::Anonymous).await,
        "HOST is busy: its token server HOST answers HTTP status 429 Too Many Requests (Too many of you), and asks for \
         a pause of 3600 s; check back later, or give credentials: many registries allow more pulls with them"
    );
    assert_eq!(registry.asked("GET /token").len(), 1, "nobody waits that long");
    let registry = Small::start(|_| Answer::new(503, "").with("retry-after", "0")).await;
    let said = refusal(&registry, stead()).await;
    assert!(said.starts_with("HOST is busy: it answers HTTP status 503 Service Unavailable"), "{said}");
}

#[tokio::test]
async fn a_token_server_that_fails_is_named() {
    for (status, body, words) in [
        (500, "oops", "answers HTTP status 500 Internal Server Error oops"),
        (200, "{}", "gives no token"),
        (200, "<html>", "gives no token"),
    ] {
        let registry = Small::with(&image(), move |request| match request.line.as_str() {
            line if line.starts_with("GET /token") => Some(Answer::new(status, body)),
            _ => only(request, "Bearer t", &request.bearer()),
        })
        .await;
        assert_eq!(refusal(&registry, stead()).await, format!("HOST refused: its token server HOST {words}"));
    }
}

#[tokio::test]
async fn places_that_a_registry_sends_to_get_no_credentials() {
    let image = image();
    let blobs = Small::with(&image, |_| None).await;
    let elsewhere = format!("http://{}", blobs.host);
    let registry = Small::with(&image, move |request| {
        let path = request.line.strip_prefix("GET ").unwrap().to_owned();
        let refused = only(request, BASIC, "Basic realm=\"small\"");
        refused.or_else(|| {
            path.contains("/blobs/").then(|| Answer::new(307, "").with("location", elsewhere.clone() + &path))
        })
    })
    .await;
    pull(&registry, stead()).await.unwrap();
    let asked = blobs.asked("GET /v2/app/blobs/");
    assert_eq!(asked.len(), 2);
    assert!(asked.iter().all(|request| request.header("authorization").is_empty()), "{asked:?}");

    // Nor do they when they ask for them.
    let curious = Small::start(|request| only(request, BASIC, "Basic realm=\"x\"").unwrap()).await;
    let elsewhere = format!("http://{}/x", curious.host);
    let registry = Small::start(move |_| Answer::new(307, "").with("location", elsewhere.clone())).await;
    assert_eq!(
        refusal(&registry, stead()).await,
        format!(
            "HOST refused: {}, where it sends for the data, answers HTTP status 401 Unauthorized",
            curious.host
        )
    );
    assert_eq!(curious.asked("GET").len(), 1);
}

#[tokio::test]
async fn a_mirror_has_credentials_of_its_own() {
    let mirror = Small::with(&image(), |request| only(request, BASIC, "Basic realm=\"small\"")).await;
    let registry = Small::start(|_| Answer::new(404, "{}")).await;
    let pull = async |user: &str, auth: Auth| {
        let given: Mirror = format!("{}=http://{user}{}", registry.host, mirror.host).parse().unwrap();
        let options = PullOptions { mirrors: vec![given], auth, ..PullOptions::default() };
        TestStore::new().store.pull(&format!("{}/app:1", registry.host), &options, |_| {}).await
    };
    pull("stead:sesame@", Auth::Anonymous).await.unwrap();
    let error = pull("", stead()).await.unwrap_err().to_string();
    assert!(error.contains(&format!("mirror {} asks for credentials", mirror.host)), "{error}");
}

#[tokio::test]
async fn nobody_waits_for_a_busy_mirror() {
    let mirror = Small::start(|_| Answer::new(503, "").with("retry-after", "1")).await;
    let registry = Small::with(&image(), |_| None).await;
    let given: Mirror = format!("{}=http://{}", registry.host, mirror.host).parse().unwrap();
    let options = PullOptions { mirrors: vec![given], ..PullOptions::default() };
    TestStore::new().store.pull(&format!("{}/app:1", registry.host), &options, |_| {}).await.unwrap();
    assert_eq!(mirror.asked("GET").len(), 1);
}
