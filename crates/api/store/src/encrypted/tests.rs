use std::path::PathBuf;

use futures::StreamExt;

use super::*;
use crate::{Durability, Embedded, Expect, Memory};

const VALUE: &str = r#"{"data":{"password":"a-very-secret-word"}}"#;
const PLAINTEXT: &[u8] = b"a-very-secret-word";

struct Fixture {
    dir: tempfile::TempDir,
}

impl Fixture {
    fn new() -> Self {
        Self { dir: tempfile::tempdir().expect("a folder") }
    }

    fn database(&self) -> PathBuf {
        self.dir.path().join("state.redb")
    }

    fn keys(&self) -> PathBuf {
        self.dir.path().join("encryption-keys")
    }

    fn lines(&self) -> Vec<String> {
        let text = std::fs::read_to_string(self.keys()).expect("keys");
        text.lines().map(str::to_owned).collect()
    }

    fn inner(&self) -> Arc<Embedded> {
        Embedded::open(self.database()).expect("a database")
    }

    async fn open(&self, inner: &Arc<Embedded>) -> Result<Encrypted, OpenEncryptedError> {
        Encrypted::open(inner.clone(), prefixes(), &self.keys()).await
    }

    fn contains_plaintext(&self) -> bool {
        let bytes = std::fs::read(self.database()).expect("a database");
        bytes.windows(PLAINTEXT.len()).any(|window| window == PLAINTEXT)
    }
}

fn prefixes() -> Vec<String> {
    vec!["/core/secrets/".to_owned()]
}

fn write(key: &str) -> Write {
    Write { key: key.into(), value: Some(VALUE.into()), expect: Expect::Absent, durability: Durability::Sync }
}

async fn value_of(store: &dyn Store, key: &str) -> Option<Bytes> {
    store.get(key).await.expect("read").0.map(|value| value.value)
}

#[tokio::test]
async fn secrets_are_encrypted_on_disk_and_decrypted_for_readers() {
    let fixture = Fixture::new();
    let inner = fixture.inner();
    let store = fixture.open(&inner).await.expect("opened");
    let mut watch = store.watch("/", store.revision()).expect("watched");
    let revision = store.write(write("/core/secrets/default/db")).await.expect("written");
    assert_eq!(value_of(&store, "/core/secrets/default/db").await, Some(VALUE.into()));
    let listed = store.list("/", None, 0, None).await.expect("listed").items;
    assert_eq!(listed[0].value, VALUE);
    let Some(Ok(event)) = watch.next().await else { panic!("a change was made") };
    assert_eq!(event.current.as_ref().expect("a value").value, VALUE);
    let duplicate = store.write(write("/core/secrets/default/db")).await.expect_err("it is there");
    assert!(matches!(duplicate, Error::Exists { current, .. } if current.value == VALUE));
    let expect = Expect::Revision(revision);
    let delete = Write { value: None, expect, ..write("/core/secrets/default/db") };
    store.write(Write { expect, ..write("/core/secrets/default/db") }).await.expect("written");
    let stale = store.write(delete).await.expect_err("it was written since");
    assert!(matches!(stale, Error::Conflict { current: Some(current), .. } if current.value == VALUE));
    inner.close().await.expect("closed");
    assert!(!fixture.contains_plaintext());
    store.write(write("/core/configmaps/default/open")).await.expect_err("closed");
    let mode = std::os::unix::fs::PermissionsExt::mode(
        &std::fs::metadata(fixture.keys()).expect("keys").permissions(),
    );
    assert_eq!(mode & 0o777, 0o600);
}

#[tokio::test]
async fn other_prefixes_are_not_encrypted() {
    let fixture = Fixture::new();
    let inner = fixture.inner();
    let store = fixture.open(&inner).await.expect("opened");
    store.write(write("/core/configmaps/default/open")).await.expect("written");
    assert_eq!(value_of(&*inner, "/core/configmaps/default/open").await, Some(VALUE.into()));
}

#[tokio::test]
async fn plaintext_value_is_readable_and_encrypted_on_rewrite() {
    let fixture = Fixture::new();
    let inner = fixture.inner();
    let old = inner.write(write("/core/secrets/default/old")).await.expect("written");
    let store = fixture.open(&inner).await.expect("opened");
    assert_eq!(value_of(&store, "/core/secrets/default/old").await, Some(VALUE.into()));
    store
        .write(Write { expect: Expect::Revision(old), ..write("/core/secrets/default/old") })
        .await
        .expect("written");
    let ciphertext = value_of(&*inner, "/core/secrets/default/old").await.expect("a value");
    assert!(ciphertext.starts_with(MAGIC));
}

#[tokio::test]
async fn moved_or_modified_ciphertext_is_rejected() {
    let fixture = Fixture::new();
    let inner = fixture.inner();
    let store = fixture.open(&inner).await.expect("opened");
    store.write(write("/core/secrets/default/a")).await.expect("written");
    let ciphertext = value_of(&*inner, "/core/secrets/default/a").await.expect("a value");
    let moved = Write { value: Some(ciphertext.clone()), ..write("/core/secrets/default/b") };
    inner.write(moved).await.expect("written");
    let mut changed = ciphertext.to_vec();
    *changed.last_mut().expect("a byte") ^= 1;
    inner
        .write(Write { value: Some(changed.into()), ..write("/core/secrets/default/c") })
        .await
        .expect("written");
    for key in ["/core/secrets/default/b", "/core/secrets/default/c"] {
        let error = store.get(key).await.expect_err("sealed for another key, or changed").to_string();
        assert!(error.contains(&format!("{key} cannot be decrypted with the keys in ")), "{error}");
    }
}

#[tokio::test]
async fn missing_or_wrong_key_is_reported_without_data_loss() {
    let fixture = Fixture::new();
    let inner = fixture.inner();
    let store = fixture.open(&inner).await.expect("opened");
    store.write(write("/core/secrets/default/db")).await.expect("written");
    let (backup, other) = (fixture.dir.path().join("kept"), fixture.dir.path().join("other"));
    Keys::create(&other).expect("another key");
    std::fs::rename(fixture.keys(), &backup).expect("moved");
    let message = fixture.open(&inner).await.err().expect("no key").to_string();
    assert!(message.ends_with("encryption-keys is missing, and values in the database are encrypted with the key in it: restore \
         the file from a backup (nothing was changed)"), "{message}");
    assert!(!fixture.keys().exists());
    std::fs::copy(&other, fixture.keys()).expect("copied");
    let message = fixture.open(&inner).await.err().expect("a wrong key").to_string();
    assert!(
        message.contains("does not hold the key that /core/secrets/default/db is encrypted with"),
        "{message}"
    );
    std::fs::write(fixture.keys(), "00 11\n").expect("written");
    let message = fixture.open(&inner).await.err().expect("no key").to_string();
    assert!(message.contains("line 1: invalid key"), "{message}");
    std::fs::rename(&backup, fixture.keys()).expect("moved back");
    let store = fixture.open(&inner).await.expect("opened");
    assert_eq!(value_of(&store, "/core/secrets/default/db").await, Some(VALUE.into()));
}

#[tokio::test]
async fn rotation_reencrypts_all_values_with_one_new_key() {
    let fixture = Fixture::new();
    let inner = fixture.inner();
    // A plaintext value from before encryption was enabled.
    inner.write(write("/core/secrets/default/old")).await.expect("written");
    let store = fixture.open(&inner).await.expect("opened");
    store.write(write("/core/secrets/default/new")).await.expect("written");
    drop(store);
    let before = fixture.lines();
    assert_eq!(Encrypted::rotate(inner.clone(), prefixes(), &fixture.keys()).await.expect("rotated"), 2);
    let after = fixture.lines();
    assert_eq!((before.len(), after.len()), (1, 1));
    assert_ne!(before, after);
    let store = fixture.open(&inner).await.expect("opened");
    for name in ["old", "new"] {
        let key = format!("/core/secrets/default/{name}");
        assert_eq!(value_of(&store, &key).await, Some(VALUE.into()));
        assert!(value_of(&*inner, &key).await.expect("a value").starts_with(MAGIC));
    }
}

/// A store that fails after a number of writes, simulating a killed process.
struct FailingStore {
    inner: Arc<Memory>,
    writes_left: std::sync::atomic::AtomicI32,
    may_flush: bool,
}

impl Store for FailingStore {
    fn get(&self, key: &str) -> BoxFuture<'_, Result<(Option<Versioned>, Revision), Error>> {
        self.inner.get(key)
    }

    fn list(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
        revision: Option<Revision>,
    ) -> BoxFuture<'_, Result<Page, Error>> {
        self.inner.list(prefix, after, limit, revision)
    }

    fn write(&self, write: Write) -> BoxFuture<'_, Result<Revision, Error>> {
        if self.writes_left.fetch_sub(1, std::sync::atomic::Ordering::Relaxed) <= 0 {
            return async { Err(Error::Backend("broken off".into())) }.boxed();
        }
        self.inner.write(write)
    }

    fn watch(&self, prefix: &str, after: Revision) -> Result<Watch, Error> {
        self.inner.watch(prefix, after)
    }

    fn revision(&self) -> Revision {
        self.inner.revision()
    }

    fn flush(&self) -> BoxFuture<'_, Result<(), Error>> {
        let outcome = if self.may_flush { Ok(()) } else { Err(Error::Backend("broken off".into())) };
        std::future::ready(outcome).boxed()
    }
}

#[tokio::test]
async fn interrupted_rotation_loses_nothing_and_can_be_repeated() {
    let fixture = Fixture::new();
    let inner = Arc::new(Memory::new());
    let store = Encrypted::open(inner.clone(), prefixes(), &fixture.keys()).await.expect("opened");
    let names: Vec<String> = (0..3).map(|n| format!("/core/secrets/default/s{n}")).collect();
    for name in &names {
        store.write(write(name)).await.expect("written");
    }
    drop(store);
    // Interrupt more often than the file's key limit.
    for (writes, may_flush) in [(0, true), (1, true), (2, true), (3, false)].repeat(5) {
        let writes_left = std::sync::atomic::AtomicI32::new(writes);
        let failing = Arc::new(FailingStore { inner: inner.clone(), writes_left, may_flush });
        let result = Encrypted::rotate(failing, prefixes(), &fixture.keys()).await;
        assert!(result.is_err(), "after {writes} writes");
        assert!(fixture.lines().len() > 1, "no key may go before all is sealed with the newest");
        let store = Encrypted::open(inner.clone(), prefixes(), &fixture.keys()).await.expect("opened");
        for name in &names {
            assert_eq!(value_of(&store, name).await, Some(VALUE.into()));
        }
    }
    assert_eq!(Encrypted::rotate(inner.clone(), prefixes(), &fixture.keys()).await.expect("rotated"), 3);
    assert_eq!(fixture.lines().len(), 1);
    let store = Encrypted::open(inner, prefixes(), &fixture.keys()).await.expect("opened");
    assert_eq!(value_of(&store, &names[0]).await, Some(VALUE.into()));
}

#[tokio::test]
async fn new_key_is_used_only_after_activation_and_by_next_leader() {
    let (server_a, server_b) = (Fixture::new(), Fixture::new());
    let inner = Arc::new(Memory::new());
    let store = Encrypted::open(inner.clone(), prefixes(), &server_a.keys()).await.expect("opened");
    store.write(write("/core/secrets/default/a")).await.expect("written");
    let [first] = <[String; 1]>::try_from(store.rotation().keys).expect("one key");
    let encrypted_with = async |name: &str| {
        let value = value_of(&*inner, &format!("/core/secrets/default/{name}")).await.expect("a value");
        value[MAGIC.len()..][..NAME_LEN].iter().map(|byte| format!("{byte:02x}")).collect::<String>()
    };

    // Another process resumes after the first step.
    store.begin_rotation().await.expect("begun");
    drop(store);
    let store = Encrypted::open(inner.clone(), prefixes(), &server_a.keys()).await.expect("opened");
    store.begin_rotation().await.expect("begun before");
    let status = store.rotation();
    assert!(status.has_pending_key() && status.keys.len() == 2 && status.active_key == first, "{status:?}");
    store.write(write("/core/secrets/default/b")).await.expect("written");
    assert_eq!(encrypted_with("b").await, first);

    // Another server receives the keys and becomes the leader after activation. It uses the same key.
    Keys::replace(&server_b.keys(), &store.keys()).expect("kept");
    store.activate_newest().await.expect("used");
    drop(store);
    let store = Encrypted::open(inner.clone(), prefixes(), &server_b.keys()).await.expect("opened");
    store.write(write("/core/secrets/default/c")).await.expect("written");
    assert_eq!(encrypted_with("c").await, status.keys[0]);
    assert_eq!(store.finish_rotation().await.expect("finished"), 3);
    assert_eq!((store.rotation().keys, server_b.lines().len()), (status.keys[..1].to_vec(), 1));
    for name in ["a", "b", "c"] {
        assert_eq!(encrypted_with(name).await, status.keys[0]);
        assert_eq!(value_of(&store, &format!("/core/secrets/default/{name}")).await, Some(VALUE.into()));
    }
}
