//! A real API for unit tests, with its objects in memory.

use std::sync::Arc;

use apimachinery::inject::{Clock, Random};
use apiserver::pki::Pki;
use apiserver::{ApiServer, UserInfo};
use jiff::Timestamp;
use kube::Client;

/// An in-memory API server without a listener. `admin` calls it directly.
pub(crate) struct TestApi {
    pub api: ApiServer,
    pub pki: Arc<Pki>,
    pub admin: Client,
    /// The directory that holds the certificates.
    pub dir: tempfile::TempDir,
}

impl TestApi {
    pub(crate) async fn start() -> Self {
        // Fails if another test has already installed the provider.
        let _ = tls::ring_provider().install_default();
        let dir = tempfile::tempdir().expect("a folder");
        let pki = Arc::new(Pki::load_or_create(dir.path(), &[]).expect("certificates"));
        let api = ApiServer::new(apiserver::Config {
            store: Arc::new(store::Memory::new()),
            service_cidr: "10.43.0.0/16".to_owned(),
            streams: Arc::new(apiserver::node_streams::NoStreams),
            tokens: pki.tokens(),
            clock: Clock::new(Timestamp::now),
            random: Random::new(rand::random),
        });
        api.bootstrap().await.expect("the first objects");
        let admin = Client::new(api.service(UserInfo::internal("test")), "default");
        Self { api, pki, admin, dir }
    }
}
