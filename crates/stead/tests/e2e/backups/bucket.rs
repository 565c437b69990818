//! A local S3 server that verifies request signatures.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use s3s::auth::SimpleAuth;
use s3s::service::{S3Service, S3ServiceBuilder};
use s3s_fs::FileSystem;
use tokio::net::TcpListener;
use tokio::runtime::Runtime;

/// The bucket `backups`, served until this value is dropped.
pub(super) struct Bucket {
    dir: PathBuf,
    address: SocketAddr,
    _server: Runtime,
}

impl Bucket {
    /// Serves a bucket whose objects are stored in `dir`.
    pub(super) fn serve(dir: &Path) -> Self {
        Self::serve_at(dir, "127.0.0.1:0")
    }

    /// Like `serve`, on an address of the calling thread's network namespace.
    pub(super) fn serve_at(dir: &Path, address: &str) -> Self {
        fs::create_dir_all(dir.join("backups")).expect("a bucket");
        let mut service = S3ServiceBuilder::new(FileSystem::new(dir).expect("a server"));
        service.set_auth(SimpleAuth::from_single("somebody", "swordfish"));
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.expect("a runtime");
        let listener = runtime.block_on(TcpListener::bind(address)).expect("a free port");
        let address = listener.local_addr().expect("a port");
        runtime.spawn(serve(listener, service.build()));
        Self { dir: dir.join("backups"), address, _server: runtime }
    }

    /// Returns the directory of the bucket's objects.
    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the environment variables that point a client at this server.
    pub(super) fn env_vars(&self) -> [(&'static str, String); 4] {
        [
            ("AWS_ENDPOINT_URL", format!("http://{}", self.address)),
            ("AWS_ACCESS_KEY_ID", "somebody".to_owned()),
            ("AWS_SECRET_ACCESS_KEY", "swordfish".to_owned()),
            ("AWS_REGION", "eu-central-1".to_owned()),
        ]
    }
}

async fn serve(listener: TcpListener, service: S3Service) {
    while let Ok((stream, _)) = listener.accept().await {
        let service = service.clone();
        tokio::spawn(async move {
            let result =
                Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service).await;
            if let Err(error) = result {
                eprintln!("the bucket's server: {error}");
            }
        });
    }
}
