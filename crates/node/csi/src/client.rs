//! gRPC calls to a driver or its registrar.

use std::error::Error as _;
use std::io;
use std::os::fd::AsRawFd;
use std::path::PathBuf;
use std::time::Duration;

use http::uri::PathAndQuery;
use hyper_util::rt::TokioIo;
use prost::Message;
use rustix::fs::{Mode, OFlags};
use serde::{Deserialize, Serialize};
use tokio::net::UnixStream;
use tonic::client::Grpc;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};
use tonic_prost::ProstCodec;

use crate::Error;
use crate::proto::{
    Capability, NodeExpandVolumeRequest, NodeGetCapabilitiesResponse, NodeGetInfoResponse,
    NodeGetVolumeStatsRequest, NodeGetVolumeStatsResponse, PluginInfo, RegistrationStatus,
};

/// The timeout of a call (upstream's `csiTimeout`).
const TIMEOUT: Duration = Duration::from_mins(2);

/// A client of one socket. Each call opens a connection, so an idle or restarted driver needs no handling.
///
/// Every method fails if the socket accepts no connection, the server returns an error, or the call times out.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Client {
    socket: PathBuf,
}

impl Client {
    /// Returns a client of the socket at this host path.
    pub fn new(socket: PathBuf) -> Self {
        Self { socket }
    }

    /// Returns a registrar's description of its plugin.
    pub async fn plugin_info(&self) -> Result<PluginInfo, Error> {
        self.call("/pluginregistration.Registration/GetInfo", ()).await
    }

    /// Reports the result of a registration to the registrar.
    pub async fn notify_registration(&self, error: Option<String>) -> Result<(), Error> {
        let status =
            RegistrationStatus { plugin_registered: error.is_none(), error: error.unwrap_or_default() };
        self.call("/pluginregistration.Registration/NotifyRegistrationStatus", status).await
    }

    /// Returns the driver's ID, topology and volume limit for this node.
    pub async fn node_info(&self) -> Result<NodeGetInfoResponse, Error> {
        self.call("/csi.v1.Node/NodeGetInfo", ()).await
    }

    /// Returns the optional features of the driver.
    pub async fn capabilities(&self) -> Result<Vec<Capability>, Error> {
        let response: NodeGetCapabilitiesResponse = self.call("/csi.v1.Node/NodeGetCapabilities", ()).await?;
        Ok(response.capabilities.into_iter().filter_map(|entry| Some(entry.rpc?.capability())).collect())
    }

    /// Returns the usage of a published volume.
    pub async fn stats(
        &self,
        request: NodeGetVolumeStatsRequest,
    ) -> Result<NodeGetVolumeStatsResponse, Error> {
        self.call("/csi.v1.Node/NodeGetVolumeStats", request).await
    }

    /// Expands a published volume.
    pub async fn expand(&self, request: NodeExpandVolumeRequest) -> Result<(), Error> {
        self.call("/csi.v1.Node/NodeExpandVolume", request).await
    }

    /// Returns the PID of the process that listens on the socket.
    pub(crate) async fn pid(&self) -> Option<i32> {
        self.connect().await.ok()?.peer_cred().ok()?.pid()
    }

    pub(crate) async fn call<Q, R>(&self, path: &'static str, message: Q) -> Result<R, Error>
    where
        Q: Message + 'static,
        R: Message + Default + 'static,
    {
        let stream =
            self.connect().await.map_err(|source| Error::Connect { socket: self.socket.clone(), source })?;
        let mut request = Request::new(message);
        request.set_timeout(TIMEOUT);
        let response = tokio::time::timeout(TIMEOUT, async {
            let mut grpc = handshake(stream).await.map_err(|error| Status::unavailable(error.to_string()))?;
            grpc.unary(request, PathAndQuery::from_static(path), ProstCodec::<Q, R>::default()).await
        });
        let (code, message) = match response.await {
            Ok(Ok(response)) => return Ok(response.into_inner()),
            // Only a status that tonic derived from a transport error has a source. The driver may have acted.
            Ok(Err(status)) if status.source().is_some() => (Code::Unavailable, status.message().to_owned()),
            Ok(Err(status)) => (status.code(), status.message().to_owned()),
            Err(_) => (Code::DeadlineExceeded, format!("timed out after {} s", TIMEOUT.as_secs())),
        };
        Err(Error::Rpc { method: path.rsplit('/').next().unwrap_or(path), code, message })
    }

    /// Connects through a descriptor, because a path in the data directory can exceed the 108 bytes of an address.
    async fn connect(&self) -> io::Result<UnixStream> {
        let socket = rustix::fs::open(&self.socket, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?;
        UnixStream::connect(format!("/proc/self/fd/{}", socket.as_raw_fd())).await
    }
}

async fn handshake(stream: UnixStream) -> Result<Grpc<Channel>, tonic::transport::Error> {
    let mut stream = Some(TokioIo::new(stream));
    let connector = tower::service_fn(move |_: http::Uri| {
        std::future::ready(stream.take().ok_or_else(|| io::Error::from(io::ErrorKind::ConnectionReset)))
    });
    let mut grpc =
        Grpc::new(Endpoint::from_static("http://localhost").connect_with_connector(connector).await?);
    grpc.ready().await?;
    Ok(grpc)
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;

    use super::*;

    #[tokio::test]
    async fn a_lost_connection_is_uncertain_and_a_refused_one_is_not() {
        let dir = tempfile::tempdir().unwrap();
        let listener = tokio::net::UnixListener::bind(dir.path().join("s")).unwrap();
        let long_path = dir.path().join("s".repeat(200));
        std::fs::rename(dir.path().join("s"), &long_path).unwrap();
        let client = Client::new(long_path);
        let crash =
            async move { listener.accept().await.unwrap().0.read_exact(&mut [0; 100]).await.unwrap() };
        assert!(tokio::join!(client.node_info(), crash).0.unwrap_err().is_uncertain());
        assert!(!client.node_info().await.unwrap_err().is_uncertain());
    }
}
