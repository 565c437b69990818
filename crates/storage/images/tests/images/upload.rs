//! Imports through the API, and the isolation of namespaces.

use std::cell::Cell;
use std::collections::HashSet;
use std::io::{self, Read};

use images::{ImageStore, ImportError, PullOptions, ReadAt, Uploaded};
use node_rpc::images::Upload;

use crate::mock_registry::MockRegistry;
use crate::support::{Tar, TestImage, TestStore, read};

const LAYER_BYTES: usize = 100_000;

/// An archive whose connection breaks after a number of bytes.
struct Client(Vec<u8>, Cell<usize>);

impl ReadAt for Client {
    fn read_range(&self, buffer: &mut [u8], offset: u64, _: u64) -> io::Result<usize> {
        let count = self.0.get(usize::try_from(offset).unwrap()..).unwrap_or_default().read(buffer)?;
        self.1.set(self.1.get().checked_sub(count).ok_or(io::ErrorKind::ConnectionReset)?);
        Ok(count)
    }
}

/// Uploads an image over a connection that lasts for this many layers.
fn upload(store: &TestStore, scope: &str, image: &TestImage, layers: usize) -> Result<Uploaded, ImportError> {
    let tar = image.layout().tar();
    let upload = Upload { scope: scope.to_owned(), size: tar.len() as u64, ..Upload::default() };
    let budget = Cell::new(layers * LAYER_BYTES + LAYER_BYTES / 2);
    store.store.upload(&upload, Box::new(Client(tar, budget)), None, &|_| {})
}

/// Returns `app:1` with a layer for each letter.
fn app(letters: &str) -> TestImage {
    TestImage::new(
        "app:1",
        letters.chars().map(|letter| Tar::new().file("content", &letter.to_string().repeat(LAYER_BYTES))),
    )
}

/// Returns an image whose configuration has the digest of a layer that it does not contain.
fn naming(letter: &str) -> TestImage {
    let mut image = app(letter);
    image.layers[0].0 = Tar::new().file("content", "other").bytes();
    image
}

async fn pull(store: &TestStore, image: &TestImage, secret: Option<&str>) -> Result<images::Image, String> {
    let name = format!("{}/app:1", MockRegistry::with_image(image, |_| None).await.host);
    let options = PullOptions { secret_uid: secret.map(str::to_owned), ..PullOptions::default() };
    store.store.pull(&name, &options, |_| {}).await.map_err(|error| error.to_string())
}

#[test]
#[ignore = "needs root"]
fn interrupted_upload_keeps_the_name_and_resumes_with_the_missing_layers() {
    let store = TestStore::new();
    store.import(&app("a")).unwrap();
    let old = upload(&store, "shop.1", &app("ab"), 1).unwrap().images.remove(0);
    upload(&store, "shop.1", &app("acd"), 1).unwrap_err();
    assert_eq!(store.store.resolve_in("shop.1", "app:1"), Some(old));
    assert_eq!(store.temp_entry_count(), 0);
    upload(&store, "shop.1", &app("acd"), 1).unwrap();
    assert_eq!(store.layer_count(), 4);
    store.store.remove_unreferenced(&HashSet::new()).unwrap();
    assert_eq!(store.layer_count(), 3);
    store.store.prune(&HashSet::new(), false).unwrap();
    assert!(store.store.resolve_in("shop.1", "app:1").is_some());
}

#[test]
#[ignore = "needs root"]
fn image_of_a_namespace_resolves_only_there() {
    let store = TestStore::new();
    let own = upload(&store, "shop.1", &app("a"), 1).unwrap().images.remove(0);
    for name in ["app:1", &format!("app@{}", own.digest), &own.id] {
        let resolves = |scope| store.store.resolve_in(scope, name).is_some();
        assert_eq!(["shop.1", "shop.2", ""].map(resolves), [true, false, false], "{name}");
    }
    assert_eq!(store.store.resolve(&own.names[0]), None);
    store.import(&app("b")).unwrap();
    upload(&store, "shop.1", &app("c"), 1).unwrap();
    assert!(read(&store.store.resolve("app:1").unwrap().layers[0], "content").starts_with('b'));
}

#[tokio::test]
#[ignore = "needs root"]
async fn private_layer_is_shared_only_with_images_that_contain_it() {
    let store = TestStore::new();
    upload(&store, "shop.1", &app("a"), 1).unwrap();
    let earlier = pull(&store, &app("b"), Some("secret")).await.unwrap();
    // An earlier release has recorded no owners.
    rustix::fs::removexattr(&earlier.layers[0], "trusted.stead.owners").unwrap();
    ImageStore::open(store.store.dir()).unwrap().restrict_private_layers().unwrap();
    pull(&store, &app("c"), Some("secret")).await.unwrap();
    for letter in ["a", "b", "c"] {
        upload(&store, "friend.1", &app(letter), 1).unwrap();
        upload(&store, "friend.1", &app(letter), 0).unwrap();
        for error in [
            upload(&store, "other.1", &naming(letter), 1).unwrap_err().to_string(),
            pull(&store, &naming(letter), None).await.unwrap_err(),
        ] {
            assert!(error.contains("the diff id of layer"), "{error}");
        }
    }
    assert_eq!(store.layer_count(), 3);
}

#[test]
#[ignore = "needs root"]
fn image_of_another_architecture_is_reported_and_not_read() {
    let (store, image) = (TestStore::new(), TestImage { architecture: "s390x", ..app("a") });
    let uploaded = upload(&store, "", &image, 0).unwrap();
    assert_eq!((uploaded.images, uploaded.platforms), (Vec::new(), ["linux/s390x".to_owned()].into()));
    assert_eq!(store.store.platform_mismatch(&store.import(&image).unwrap()[0]).unwrap().0, "linux/s390x");
}

#[test]
#[ignore = "needs root"]
fn names_and_manifests_are_limited() {
    let store = TestStore::new();
    let refusal = |tar: Vec<u8>, names: Vec<String>| {
        let upload = Upload { scope: "shop.1".into(), size: tar.len() as u64, names, ..Upload::default() };
        let client = Client(tar, Cell::new(usize::MAX));
        store.store.upload(&upload, Box::new(client), None, &|_| {}).unwrap_err().to_string()
    };
    let tar = || app("a").layout().tar();
    assert!(refusal(tar(), (0..101).map(|tag| format!("app:{tag}")).collect()).contains("100 image names"));
    assert!(refusal(tar(), vec![format!("{}.example/app", "a".repeat(400))]).contains("400 characters"));
    assert!(refusal(tar(), vec!["other.1#docker.io/library/app:1".into()]).contains("is not valid"));
    let mut layout = app("a").docker_archive();
    layout.files.insert("large".into(), vec![0; 8 << 20]);
    let images = vec![serde_json::json!({"Config": "large"}); 9];
    layout.files.insert("manifest.json".into(), serde_json::to_vec(&images).unwrap());
    assert!(refusal(layout.tar(), Vec::new()).contains("its manifests exceed"));
}
