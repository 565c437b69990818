//! A CSI driver with its registrar. It runs in a pod, as a second invocation of the test binary.
//!
//! A volume is a directory, or a file behind a loop device, in `/storage`, which all nodes share. Calls are logged to
//! `/storage/calls`. The files `fail-METHOD`, `skip-METHOD` and `hang-METHOD` there inject faults.

use std::convert::Infallible;
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use csi::proto::{self, Capability};
use http::{HeaderMap, Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::{Bytes, Incoming};
use hyper_util::rt::{TokioExecutor, TokioIo};
use nix::errno::Errno;
use prost::Message;
use serde_json::{Value, json};
use tokio::net::UnixListener;
use tokio::signal::unix::{SignalKind, signal};

pub(super) const NAME: &str = "test.stead.dev";
/// The variable with the node's name, which only the driver's pod has.
pub(super) const NODE_VARIABLE: &str = "STEAD_TEST_CSI_NODE";
/// The gRPC status of failures, unless the file `not-found` exists.
const INTERNAL: u16 = 13;
const NOT_FOUND: u16 = 5;
const ENDPOINT: &str = "/var/lib/kubelet/plugins/test.sock";
const REGISTRAR: &str = "/registration/test.sock";

pub(super) fn node() -> String {
    std::env::var(NODE_VARIABLE).expect("the driver's pod")
}

pub(super) fn storage(name: &str) -> PathBuf {
    Path::new("/storage").join(name)
}

/// Returns the file that exists while the volume is staged on this node.
pub(super) fn staged_marker(volume: &str) -> PathBuf {
    storage(&format!("{volume}.staged-{}", node()))
}

pub(super) fn log(method: &str, volume: &str, mut entry: Value) {
    (entry["method"], entry["volume"], entry["node"]) = (method.into(), volume.into(), node().into());
    let mut file = File::options().create(true).append(true).open(storage("calls")).expect("a log");
    file.write_all(format!("{entry}\n").as_bytes()).expect("a log");
}

#[tokio::main(flavor = "current_thread")]
pub(super) async fn main() {
    let mut terminate = signal(SignalKind::terminate()).expect("a signal handler");
    for path in [ENDPOINT, REGISTRAR] {
        let _ = fs::remove_file(path);
        tokio::spawn(serve(UnixListener::bind(path).expect("a socket")));
    }
    tokio::spawn(super::sidecars::run());
    terminate.recv().await;
    fs::remove_file(REGISTRAR).expect("the socket");
}

async fn serve(listener: UnixListener) {
    let service = hyper::service::service_fn(|request: Request<Incoming>| async {
        let method = request.uri().path().rsplit('/').next().unwrap_or_default().to_owned();
        let body = request.into_body().collect().await?.to_bytes();
        let (mut frame, mut trailers) = (Vec::new(), HeaderMap::new());
        let result = handle(&method, &body[5..]);
        if fs::remove_file(storage(&format!("hang-{method}"))).is_ok() {
            tokio::task::spawn_blocking(|| {
                crate::harness::until("the test resumes", || storage("resume").exists());
            })
            .await?;
        }
        let error_code = if storage("not-found").exists() { NOT_FOUND } else { INTERNAL };
        trailers.insert("grpc-status", if result.is_ok() { 0 } else { error_code }.into());
        match result {
            Ok(message) => {
                frame = [&[0][..], &u32::try_from(message.len())?.to_be_bytes(), &message].concat();
            }
            Err(error) => drop(trailers.insert("grpc-message", format!("{error:#}").parse()?)),
        }
        let body = Full::new(Bytes::from(frame))
            .with_trailers(std::future::ready(Some(Ok::<_, Infallible>(trailers))));
        anyhow::Ok(Response::builder().header("content-type", "application/grpc").body(body)?)
    });
    while let Ok((stream, _)) = listener.accept().await {
        let server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
        tokio::spawn(server.serve_connection(TokioIo::new(stream), service));
    }
}

fn handle(method: &str, body: &[u8]) -> Result<Vec<u8>> {
    ensure!(!storage(&format!("fail-{method}")).exists(), "injected failure");
    match method {
        _ if storage(&format!("skip-{method}")).exists() => {}
        "GetInfo" => {
            let [plugin_type, name, endpoint, version] =
                ["CSIPlugin", NAME, ENDPOINT, "1.0.0"].map(str::to_owned);
            return Ok(proto::PluginInfo { plugin_type, name, endpoint, supported_versions: vec![version] }
                .encode_to_vec());
        }
        "NotifyRegistrationStatus" => {
            log(method, "", json!({"error": proto::RegistrationStatus::decode(body)?.error}));
        }
        "NodeGetInfo" => {
            let accessible_topology =
                Some(proto::Topology { segments: [(format!("{NAME}/zone"), "one".to_owned())].into() });
            let node_id = format!("id-{}", node());
            return Ok(proto::NodeGetInfoResponse { node_id, max_volumes_per_node: 9, accessible_topology }
                .encode_to_vec());
        }
        "NodeGetCapabilities" => {
            let all = [Capability::StageUnstageVolume, Capability::GetVolumeStats, Capability::ExpandVolume];
            let all = all.map(|capability| proto::NodeServiceCapability {
                rpc: Some(proto::Rpc { capability: capability.into() }),
            });
            return Ok(proto::NodeGetCapabilitiesResponse { capabilities: all.into() }.encode_to_vec());
        }
        "NodeGetVolumeStats" => {
            let used = fs::read_dir(proto::NodeGetVolumeStatsRequest::decode(body)?.volume_path)?
                .count()
                .try_into()?;
            let usage = vec![proto::VolumeUsage {
                total: 1000,
                available: 1000 - used,
                used,
                unit: proto::Unit::Bytes.into(),
            }];
            return Ok(proto::NodeGetVolumeStatsResponse { usage }.encode_to_vec());
        }
        "NodeStageVolume" => stage(&Message::decode(body)?)?,
        "NodePublishVolume" => publish(&Message::decode(body)?)?,
        "NodeExpandVolume" => {
            let request = proto::NodeExpandVolumeRequest::decode(body)?;
            let size = request.capacity_range.context("no size")?.required_bytes;
            File::options().write(true).open(storage(&request.volume_id))?.set_len(size.try_into()?)?;
            run(&["losetup", "-c", &request.volume_path])?;
        }
        "NodeUnpublishVolume" => {
            let request = proto::NodeUnpublishVolumeRequest::decode(body)?;
            unmount(&request.target_path)?;
            log(method, &request.volume_id, json!({}));
        }
        "NodeUnstageVolume" => unstage(&Message::decode(body)?)?,
        _ => bail!("unknown method"),
    }
    Ok(Vec::new())
}

fn stage(request: &proto::NodeStageVolumeRequest) -> Result<()> {
    let (volume, data) = (&request.volume_id, storage(&request.volume_id));
    ensure!(request.publish_context.get("node") == Some(&node()), "not attached");
    ensure!(request.secrets.get("key").is_some_and(|key| key == "stage"), "wrong secret");
    if request.volume_capability.as_ref().context("no capability")?.block.is_none() {
        bind(&data, &request.staging_target_path)?;
    } else if loop_device(volume).is_none() {
        run(&["losetup", "-f", &data.to_string_lossy()])?;
    }
    fs::write(staged_marker(volume), "")?;
    log("NodeStageVolume", volume, json!({}));
    Ok(())
}

fn publish(request: &proto::NodePublishVolumeRequest) -> Result<()> {
    let (volume, target) = (&request.volume_id, &request.target_path);
    let source = if request.staging_target_path.is_empty() {
        fs::create_dir_all(storage(volume))?;
        storage(volume)
    } else if is_mounted(&request.staging_target_path)? {
        request.staging_target_path.clone().into()
    } else {
        loop_device(volume).context("not staged")?
    };
    if !Path::new(target).exists() {
        if source.is_dir() { fs::create_dir(target) } else { fs::write(target, "") }?;
    }
    bind(&source, target)?;
    let flags = request
        .volume_capability
        .as_ref()
        .and_then(|capability| Some(&capability.mount.as_ref()?.mount_flags));
    log(
        "NodePublishVolume",
        volume,
        json!({"context": request.volume_context, "secrets": request.secrets, "flags": flags}),
    );
    Ok(())
}

fn unstage(request: &proto::NodeUnstageVolumeRequest) -> Result<()> {
    unmount(&request.staging_target_path)?;
    if let Some(device) = loop_device(&request.volume_id) {
        run(&["losetup", "-d", &device.to_string_lossy()])?;
    }
    let _ = fs::remove_file(staged_marker(&request.volume_id));
    log("NodeUnstageVolume", &request.volume_id, json!({}));
    Ok(())
}

/// Returns the loop device of a block volume. Volume names contain a uid.
pub(super) fn loop_device(volume: &str) -> Option<PathBuf> {
    let device = fs::read_dir("/sys/block").ok()?.flatten().find(|device| {
        fs::read_to_string(device.path().join("loop/backing_file"))
            .is_ok_and(|file| Path::new(file.trim()).ends_with(volume))
    })?;
    Some(Path::new("/dev").join(device.file_name()))
}

fn is_mounted(path: &str) -> Result<bool> {
    Ok(fs::read_to_string("/proc/self/mountinfo")?.lines().any(|line| line.split(' ').nth(4) == Some(path)))
}

fn bind(source: &Path, target: &str) -> Result<()> {
    if !is_mounted(target)? {
        rustix::mount::mount_bind(source, target)?;
    }
    Ok(())
}

fn unmount(path: &str) -> Result<()> {
    match nix::mount::umount(path) {
        Err(Errno::EINVAL | Errno::ENOENT) => Ok(()),
        result => Ok(result?),
    }
}

fn run(command: &[&str]) -> Result<()> {
    let output = Command::new(command[0]).args(&command[1..]).output()?;
    ensure!(output.status.success(), "{output:?}");
    Ok(())
}
