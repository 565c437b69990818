//! Connections that break in the middle of a layer.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use images::{Mirror, PullOptions};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::mock_registry::{MockRegistry, MockResponse};
use crate::registry::Registry;
use crate::support::{Tar, TestImage, TestStore, digest, read};

/// The number of bytes that a connection forwards before it breaks.
const BYTES_PER_CONNECTION: usize = 300_000;

/// A proxy to a registry that breaks connections.
struct Proxy {
    host: String,
    /// Bytes that came from the registry.
    passed: Arc<AtomicUsize>,
    /// The requested byte ranges.
    ranges: Arc<Mutex<Vec<String>>>,
}

impl Proxy {
    /// Each connection breaks after [`BYTES_PER_CONNECTION`] bytes. After the first has, this many further ones are
    /// closed at once; with `None`, all are refused.
    async fn to(registry: &Registry, mut outage: Option<usize>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let host = listener.local_addr().unwrap().to_string();
        let passed = Arc::new(AtomicUsize::new(0));
        let ranges = Arc::new(Mutex::new(Vec::new()));
        let to = registry.host.clone();
        let counted = Arc::clone(&passed);
        let noted = Arc::clone(&ranges);
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let server = TcpStream::connect(&to).await.unwrap();
                let counted = Arc::clone(&counted);
                let noted = Arc::clone(&noted);
                let connection = tokio::spawn(async move {
                    let (mut from_client, mut to_client) = client.into_split();
                    let (mut from_server, mut to_server) = server.into_split();
                    let asking = tokio::spawn(async move {
                        let mut request = vec![0; 64 * 1024];
                        while let Ok(count @ 1..) = from_client.read(&mut request).await {
                            let text = String::from_utf8_lossy(&request[..count]).to_lowercase();
                            let range = text.lines().find_map(|line| line.strip_prefix("range: "));
                            noted.lock().unwrap().extend(range.map(str::to_owned));
                            if to_server.write_all(&request[..count]).await.is_err() {
                                break;
                            }
                        }
                    });
                    let mut piece = (&mut from_server).take(BYTES_PER_CONNECTION as u64);
                    let copied = tokio::io::copy(&mut piece, &mut to_client).await.unwrap_or(0);
                    counted.fetch_add(usize::try_from(copied).unwrap(), Ordering::Relaxed);
                    asking.abort();
                    copied == BYTES_PER_CONNECTION as u64
                });
                if outage != Some(0) && connection.await.unwrap() {
                    let Some(count) = outage.replace(0) else { return };
                    for _ in 0..count {
                        listener.accept().await.unwrap();
                    }
                }
            }
        });
        Self { host, passed, ranges }
    }
}

/// Builds an image whose layer needs several connections.
fn large() -> TestImage {
    // Deterministic, incompressible data.
    let mut state = 1_u32;
    let mut next = || {
        state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        char::from(b' ' + u8::try_from(state >> 25).unwrap() % 90)
    };
    let content: String = (0..4 * BYTES_PER_CONNECTION).map(|_| next()).collect();
    TestImage::new("x", [Tar::new().file("content", &content)])
}

#[tokio::test]
#[ignore = "needs root"]
async fn interrupted_layer_is_resumed_after_an_outage() {
    let registry = Registry::start();
    let image = large();
    registry.push("app", "1", &image).await;
    let proxy = Proxy::to(&registry, Some(5)).await;
    let store = TestStore::new();
    let name = format!("{}/app:1", proxy.host);
    let pulled = store.store.pull(&name, &PullOptions::default(), |_| {}).await.unwrap();
    assert_eq!(read(&pulled.layers[0], "content").len(), 4 * BYTES_PER_CONNECTION);
    let size = image.layers[0].0.len();
    let ranges = proxy.ranges.lock().unwrap().clone();
    assert!(ranges.len() >= 3, "{ranges:?}");
    let starts: Vec<usize> = ranges
        .iter()
        .map(|range| range.strip_prefix("bytes=").unwrap().trim_end_matches('-').parse().unwrap())
        .collect();
    assert!(starts[0] > 0 && starts.is_sorted(), "{starts:?}");
    let passed = proxy.passed.load(Ordering::Relaxed);
    assert!(passed < size + size / 2, "{passed} bytes came for a layer of {size}");
}

#[tokio::test]
#[ignore = "needs root"]
async fn download_without_progress_fails() {
    let registry = Registry::start();
    registry.push("app", "1", &large()).await;
    let proxy = Proxy::to(&registry, None).await;
    let store = TestStore::new();
    let name = format!("{}/app:1", proxy.host);
    let options = PullOptions { resume_timeout: Some(Duration::from_secs(2)), ..PullOptions::default() };
    let error = store.store.pull(&name, &options, |_| {}).await.unwrap_err().to_string();
    assert!(error.contains(&format!("{} cannot be reached: Connection refused", proxy.host)), "{error}");
    assert_eq!((store.layer_count(), store.temp_entry_count()), (0, 0));
}

/// The offset at which [`registry_with_outage`] interrupts the layer.
const INTERRUPTED_AT: usize = 1000;

/// Starts a registry that interrupts the image's layer, responds `failures` times with `status`, and then recovers.
async fn registry_with_outage(image: &TestImage, status: u16, failures: usize) -> MockRegistry {
    let layer = image.layers[0].0.clone();
    let line = format!("GET /v2/app/blobs/{}", digest(&layer));
    let requests = AtomicUsize::new(0);
    MockRegistry::with_image(image, move |request| {
        (request.line == line).then(|| match requests.fetch_add(1, Ordering::Relaxed) {
            0 => MockResponse::new(200, &layer[..INTERRUPTED_AT]),
            number if number <= failures => MockResponse::new(status, "<html>"),
            _ => MockResponse::new(206, &layer[INTERRUPTED_AT..]),
        })
    })
    .await
}

#[tokio::test]
#[ignore = "needs root"]
async fn layer_is_resumed_after_the_registry_was_down() {
    let image = TestImage::small("x", "text");
    let pull = async |status, failures| {
        let registry = registry_with_outage(&image, status, failures).await;
        let store = TestStore::new();
        let name = format!("{}/app:1", registry.host);
        let pulled = store.store.pull(&name, &PullOptions::default(), |_| {}).await.unwrap();
        assert_eq!(read(&pulled.layers[0], "content"), "text");
        let requests = registry.requests(&format!("GET /v2/app/blobs/{}", digest(&image.layers[0].0)));
        assert_eq!(requests.last().unwrap().header("range"), format!("bytes={INTERRUPTED_AT}-"));
    };
    // Each count uses up the attempts that other errors get.
    tokio::join!(pull(502, 4), pull(504, 4), pull(503, 5));
}

#[tokio::test]
#[ignore = "needs root"]
async fn lasting_outage_is_reported() {
    let registry = registry_with_outage(&TestImage::small("x", "text"), 502, usize::MAX).await;
    let options = PullOptions { resume_timeout: Some(Duration::ZERO), ..PullOptions::default() };
    let store = TestStore::new();
    let error = store.store.pull(&format!("{}/app:1", registry.host), &options, |_| {}).await.unwrap_err();
    assert!(error.to_string().ends_with("refused: HTTP status 502 Bad Gateway"), "{error}");
    assert_eq!((store.layer_count(), store.temp_entry_count()), (0, 0));
}

#[tokio::test]
#[ignore = "needs root"]
async fn mirror_that_fails_for_one_layer_is_not_waited_for() {
    let image = TestImage::new("x", [Tar::new().file("cached", ""), Tar::new().file("missing", "")]);
    let line = format!("GET /v2/app/blobs/{}", digest(&image.layers[1].0));
    let failing = line.clone();
    let mirror = MockRegistry::with_image(&image, move |request| {
        (request.line == failing).then(|| MockResponse::new(502, ""))
    })
    .await;
    let registry = MockRegistry::with_image(&image, |_| None).await;
    let mirror_config: Mirror = format!("{}=http://{}", registry.host, mirror.host).parse().unwrap();
    let options = PullOptions { mirrors: vec![mirror_config], ..PullOptions::default() };
    TestStore::new().store.pull(&format!("{}/app:1", registry.host), &options, |_| {}).await.unwrap();
    assert_eq!(mirror.requests(&line).len(), 5);
}
