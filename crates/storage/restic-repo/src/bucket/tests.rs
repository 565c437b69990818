mod server;

use std::ops::ControlFlow;
use std::sync::LazyLock;

use tokio::runtime::Runtime;

use self::server::{Bucket, Ranges, error};
use super::client::regional_url;
use crate::settings::RETRY_SECONDS;
use crate::{Content, Error, Part, Repository, RepositoryLocation, Share};

static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| Runtime::new().unwrap());

/// Returns a location without a region.
fn location(bucket: &Bucket, more: &[(&str, &str)]) -> Result<RepositoryLocation, Error> {
    let _ = tls::provider().install_default();
    let settings = [
        ("AWS_ENDPOINT_URL", &*bucket.url),
        ("AWS_ACCESS_KEY_ID", "somebody"),
        ("AWS_SECRET_ACCESS_KEY", "swordfish"),
    ];
    let settings = settings.iter().chain(more).map(|&(name, value)| (name.to_owned(), value.to_owned()));
    RepositoryLocation::with_settings("s3://bucket/of/db 1+é", &settings.collect(), RUNTIME.handle())
}

fn with_backup(location: &RepositoryLocation) -> Repository {
    let repository = Repository::create(location, "secret").unwrap();
    let part = |path: &str| Ok(Part { path: path.into(), content: Content::Bytes(path.into()) });
    repository.store("node", "", [part("/a"), part("/b")]).unwrap();
    repository
}

fn read_back(repository: &Repository) {
    let contents = repository.contents(&repository.find(None).unwrap()).unwrap();
    for path in ["/a", "/b"] {
        assert_eq!(contents.read(path.as_ref()).unwrap(), path.as_bytes());
    }
}

#[test]
fn every_request_follows_the_rules_of_the_strictest_provider() {
    let bucket = Bucket::start();
    let settings = [("AWS_SESSION_TOKEN", "token"), ("AWS_SERVER_SIDE_ENCRYPTION", "AES256")];
    let repository = with_backup(&location(&bucket, &settings).unwrap());
    for ranges in [Ranges::Standard, Ranges::Status200, Ranges::Ignored] {
        bucket.state().ranges = ranges;
        repository.probe().unwrap();
        read_back(&repository);
    }
    repository.prune(Ok::<_, Error>, false, &|_, _| ControlFlow::Continue(())).unwrap();
    let state = bucket.state();
    assert_eq!(state.objects.len(), 2, "the config and the key remain: {:?}", state.objects.keys());
    assert_eq!(state.refusals, ["AuthorizationHeaderMalformed"], "the region is discovered once");
}

#[test]
fn versioning_shows_after_a_lock() {
    let bucket = Bucket::start();
    let repository = with_backup(&location(&bucket, &[]).unwrap());
    for (version, expected) in [(None, false), (Some("3HL4kqtJlcpX"), true), (Some("null"), false)] {
        bucket.state().version = version;
        drop(repository.lock().unwrap());
        assert_eq!(repository.is_versioned(), expected, "{version:?}");
    }
}

#[test]
fn storage_that_cannot_restore_is_refused_when_it_is_added() {
    let bucket = Bucket::start();
    let location = location(&bucket, &[]).unwrap();
    bucket.state().ranges = Ranges::FromStart;
    let error = Repository::create(&location, "secret").unwrap_err().to_string();
    assert!(
        error.contains("wrong bytes for a range request") && bucket.state().objects.is_empty(),
        "{error}"
    );
    bucket.state().ranges = Ranges::Standard;
    let repository = with_backup(&location);
    bucket.state().ranges = Ranges::FromStart;
    assert_eq!(repository.probe().unwrap_err().to_string(), error);
}

#[test]
fn operation_continues_after_an_outage() {
    let bucket = Bucket::start();
    let location = location(&bucket, &[]).unwrap();
    let repository = with_backup(&location);
    let (sender, outages) = std::sync::mpsc::channel();
    location.on_outage(move |message| sender.send(message).unwrap());
    bucket.state().failure = Some(error(503, "SlowDown"));
    let reader = std::thread::spawn(move || read_back(&repository));
    drop(location);
    let message = outages.recv().unwrap();
    assert!(message.ends_with("503 Service Unavailable (SlowDown: No & no); retrying"), "{message}");
    bucket.state().failure = None;
    reader.join().unwrap();
}

#[test]
fn failed_requests_name_their_cause_and_are_not_damage() {
    let bucket = Bucket::start();
    let repository = with_backup(&location(&bucket, &[(RETRY_SECONDS, "0")]).unwrap());
    let contents = repository.contents(&repository.find(None).unwrap()).unwrap();
    for (status, code, expected) in [
        (503, "SlowDown", "are unavailable"),
        (429, "", "are unavailable"),
        (400, "RequestTimeout", "are unavailable"),
        (404, "", "the whole repository has disappeared"),
        (404, "NoSuchBucket", "create the bucket"),
        (400, "", "check AWS_REGION"),
        (400, "ExpiredToken", "without AWS_SESSION_TOKEN"),
        (403, "RequestTimeTooSkewed", "clock"),
    ] {
        bucket.state().failure = Some(error(status, code));
        let verified = repository.verify(|_| true, Share::All, &|_, _| ControlFlow::Continue(()));
        for error in
            [contents.read("/a".as_ref()).unwrap_err(), verified.unwrap_err()].map(|error| error.to_string())
        {
            assert!(
                error.contains(expected) && !error.contains("damaged") && !error.contains("somebody"),
                "{error}"
            );
        }
    }
    bucket.state().failure = None;
    bucket
        .state()
        .objects
        .iter_mut()
        .filter(|(key, _)| key.contains("/data/"))
        .for_each(|(_, pack)| pack.clear());
    assert!(matches!(contents.read("/a".as_ref()), Err(Error::Damaged { .. })));
    bucket.state().objects.retain(|key, _| !key.contains("/data/"));
    assert!(matches!(contents.read("/a".as_ref()), Err(Error::Damaged { .. })));
}

#[test]
fn invalid_setting_is_named() {
    let bucket = Bucket::start();
    for setting in [
        ("AWS_ENDPOINT_URL", "localhost"),
        ("AWS_REGION", "eu west"),
        ("AWS_SESSION_TOKEN", "a\nb"),
        (RETRY_SECONDS, "5m"),
    ] {
        let error = location(&bucket, &[setting]).unwrap_err().to_string();
        assert!(error.contains(setting.0), "{error}");
    }
}

#[test]
fn only_amazon_has_an_endpoint_for_each_region() {
    for (host, expected) in [
        ("s3.amazonaws.com", "s3.eu-west-1.amazonaws.com"),
        ("s3-us-east-1.amazonaws.com", "s3.eu-west-1.amazonaws.com"),
        ("us-east-1.s3.dualstack.us-east-1.amazonaws.com", "us-east-1.s3.dualstack.eu-west-1.amazonaws.com"),
        ("s3.us-east-1.example.com", "s3.us-east-1.example.com"),
    ] {
        let url = format!("https://{host}/b?a=1").parse().unwrap();
        assert_eq!(regional_url(&url, "us-east-1", "eu-west-1"), format!("https://{expected}/b?a=1"));
    }
}
