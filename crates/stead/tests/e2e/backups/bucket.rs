//! A local S3 server that verifies request signatures, and requires the same headers in them as Amazon.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use hyper::body::Incoming;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use s3s::auth::SimpleAuth;
use s3s::service::{S3Service, S3ServiceBuilder};
use s3s_fs::FileSystem;
use tokio::net::TcpListener;
use tokio::runtime::Runtime;
use tokio_rustls::TlsAcceptor;

/// A part of the paths for which the server responds with 503.
type Throttled = Arc<Mutex<Option<String>>>;

/// The bucket `backups`, served until this value is dropped.
pub(crate) struct Bucket {
    dir: PathBuf,
    address: SocketAddr,
    throttled: Throttled,
    _server: Runtime,
}

impl Bucket {
    /// Serves a bucket whose objects are stored in `dir`.
    pub(super) fn serve(dir: &Path) -> Self {
        Self::serve_at(dir, "127.0.0.1:0")
    }

    /// Like `serve`, on an address of the calling thread's network namespace.
    pub(crate) fn serve_at(dir: &Path, address: &str) -> Self {
        Self::start(dir, address, None)
    }

    /// Like `serve_at`, with TLS. Also returns the self-signed certificate.
    pub(crate) fn serve_tls(dir: &Path, ip: &str, port: u16) -> (Self, String) {
        let key = rcgen::KeyPair::generate().expect("a key");
        let parameters = rcgen::CertificateParams::new(vec![ip.to_owned()]).expect("a name");
        let certificate = parameters.self_signed(&key).expect("a certificate");
        let private = rustls::pki_types::PrivateKeyDer::try_from(key.serialize_der()).expect("a key");
        let config = rustls::ServerConfig::builder_with_provider(tls::ring_provider().into())
            .with_safe_default_protocol_versions()
            .expect("ring supports them")
            .with_no_client_auth();
        let config =
            config.with_single_cert(vec![certificate.der().clone()], private).expect("a matching key");
        (
            Self::start(dir, &format!("{ip}:{port}"), Some(TlsAcceptor::from(Arc::new(config)))),
            certificate.pem(),
        )
    }

    fn start(dir: &Path, address: &str, tls: Option<TlsAcceptor>) -> Self {
        fs::create_dir_all(dir.join("backups")).expect("a bucket");
        let mut service = S3ServiceBuilder::new(FileSystem::new(dir).expect("a server"));
        service.set_auth(SimpleAuth::from_single("somebody", "swordfish"));
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.expect("a runtime");
        let listener = runtime.block_on(TcpListener::bind(address)).expect("a free port");
        let address = listener.local_addr().expect("a port");
        let throttled = Throttled::default();
        runtime.spawn(serve(listener, service.build(), Arc::clone(&throttled), dir.join("backups"), tls));
        Self { dir: dir.join("backups"), address, throttled, _server: runtime }
    }

    /// Responds with `503 SlowDown` to the requests whose path contains `part`.
    pub(crate) fn throttle(&self, part: Option<&str>) {
        *self.throttled.lock().expect("no panic") = part.map(str::to_owned);
    }

    /// Returns the directory of the bucket's objects.
    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the environment variables that point a client at this server.
    pub(crate) fn env_vars(&self) -> [(&'static str, String); 4] {
        [
            ("AWS_ENDPOINT_URL", format!("http://{}", self.address)),
            ("AWS_ACCESS_KEY_ID", "somebody".to_owned()),
            ("AWS_SECRET_ACCESS_KEY", "swordfish".to_owned()),
            ("AWS_REGION", "eu-central-1".to_owned()),
        ]
    }
}

fn refusal(
    request: &http::Request<Incoming>,
    throttled: &Throttled,
    dir: &Path,
) -> Option<http::Response<s3s::Body>> {
    let authorization = request.headers().get("authorization")?.to_str().ok()?;
    let is_unsigned =
        |name: &str| (name.starts_with("x-amz-") || name == "content-md5") && !authorization.contains(name);
    let key = request.uri().path().strip_prefix("/backups/");
    let key_is_directory = key.is_some_and(|key| dir.join(key).is_dir());
    let (status, code) = if request.headers().keys().any(|name| is_unsigned(name.as_str())) {
        (403, "AccessDenied")
    } else if request.method() == http::Method::HEAD && key_is_directory {
        // S3 has no directories, and s3s-fs would respond with 500.
        (404, "NoSuchKey")
    } else if request.uri().path().contains(throttled.lock().expect("no panic").as_deref()?) {
        (503, "SlowDown")
    } else {
        return None;
    };
    http::Response::builder().status(status).body(format!("<Error><Code>{code}</Code></Error>").into()).ok()
}

async fn serve(
    listener: TcpListener,
    service: S3Service,
    throttled: Throttled,
    dir: PathBuf,
    tls: Option<TlsAcceptor>,
) {
    while let Ok((stream, _)) = listener.accept().await {
        let (service, throttled, dir) = (service.clone(), Arc::clone(&throttled), dir.clone());
        let service = service_fn(move |request| match refusal(&request, &throttled, &dir) {
            None => Service::call(&service, request),
            Some(response) => Box::pin(std::future::ready(Ok(response))),
        });
        let tls = tls.clone();
        tokio::spawn(async move {
            let server = Builder::new(TokioExecutor::new());
            let result = if let Some(tls) = tls {
                let Ok(stream) = tls.accept(stream).await else { return };
                server.serve_connection(TokioIo::new(stream), service).await
            } else {
                server.serve_connection(TokioIo::new(stream), service).await
            };
            if let Err(error) = result {
                eprintln!("the bucket's server: {error}");
            }
        });
    }
}
