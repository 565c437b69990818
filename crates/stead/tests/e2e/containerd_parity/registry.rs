//! A registry on loopback that serves the images of cases unchanged. docker-registry would validate them.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;

use http::header::{AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE, LOCATION, WWW_AUTHENTICATE};
use http::{Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;
use tokio::runtime::{Builder, Runtime};

use super::case::Case;
use super::image::{self, Image, MANIFEST_TYPE};

/// The name of an image that only sleeps.
pub(super) const PAUSE: &str = "pause";

pub(super) struct Registry {
    address: SocketAddr,
    _server: Runtime,
}

struct Content {
    images: BTreeMap<String, Image>,
    /// The images that only `target` serves.
    redirected: BTreeSet<String>,
    /// The address of the second registry, which requires a token.
    target: SocketAddr,
}

impl Registry {
    pub(super) fn start(cases: &[Case]) -> Self {
        let server = Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a runtime");
        let listen = || server.block_on(TcpListener::bind("127.0.0.1:0")).expect("a port");
        let front = listen();
        let target = listen();
        let config = Some(r#"{"Cmd": ["/bin/sleep", "1000000"]}"#.to_owned());
        let pause = Case { name: PAUSE.to_owned(), config, ..Case::default() };
        let content = Arc::new(Content {
            images: cases
                .iter()
                .chain([&pause])
                .map(|case| (case.name.clone(), image::build(case)))
                .collect(),
            redirected: cases.iter().filter(|case| case.redirect).map(|case| case.name.clone()).collect(),
            target: target.local_addr().expect("an address"),
        });
        let address = front.local_addr().expect("an address");
        server.spawn(serve(front, Arc::clone(&content)));
        server.spawn(serve(target, content));
        Self { address, _server: server }
    }

    /// Returns the reference of a case's image.
    pub(super) fn image(&self, name: &str) -> String {
        format!("{}/{name}:1", self.address)
    }
}

async fn serve(listener: TcpListener, content: Arc<Content>) {
    let is_target = listener.local_addr().expect("an address") == content.target;
    while let Ok((stream, _)) = listener.accept().await {
        let content = Arc::clone(&content);
        let service = service_fn(move |request| {
            std::future::ready(Ok::<_, Infallible>(content.respond(&request, is_target).expect("a response")))
        });
        tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
    }
}

impl Content {
    fn respond(&self, request: &Request<Incoming>, is_target: bool) -> http::Result<Response<Full<Bytes>>> {
        let path = request.uri().path();
        let with_status = |status: StatusCode| Response::builder().status(status);
        let ["", "v2", name, collection, wanted] = path.split('/').collect::<Vec<_>>()[..] else {
            // Only the token server has another path.
            return Response::builder().body(r#"{"token": "anonymous"}"#.into());
        };
        if !is_target && self.redirected.contains(name) {
            let location = format!("http://{}{path}", self.target);
            return with_status(StatusCode::TEMPORARY_REDIRECT)
                .header(LOCATION, location)
                .body(Full::default());
        }
        if is_target && request.headers().get(AUTHORIZATION).is_none_or(|sent| sent != "Bearer anonymous") {
            let challenge = format!(r#"Bearer realm="http://{}/token",service="target""#, self.target);
            return with_status(StatusCode::UNAUTHORIZED)
                .header(WWW_AUTHENTICATE, challenge)
                .body(Full::default());
        }
        let image = &self.images[name];
        let (blob, media_type) = match collection {
            "manifests" => (&image.manifest, MANIFEST_TYPE),
            _ => (
                image.blobs.iter().find(|blob| blob.digest == wanted).expect("a blob"),
                "application/octet-stream",
            ),
        };
        Response::builder()
            .header(CONTENT_TYPE, media_type)
            .header(CONTENT_LENGTH, blob.bytes.len())
            .header("docker-content-digest", &blob.digest)
            .body(blob.bytes.clone().into())
    }
}
