//! The copier pods and their streams, which this command relays between the two API servers.

use std::cell::Cell;
use std::io;
use std::time::Duration;

use apimachinery::meta::ObjectExt;
use backoff::Backoff;
use cluster_move::binaries;
use cluster_move::claims::Claim;
use cluster_move::copier::Outcome;
use cluster_move::copier::wire::{DATA, END, ERROR, FrameDecoder, PROGRESS};
use cluster_move::set::{TOOLS_DIR, VOLUMES_DIR};
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncSeekExt, AsyncWriteExt};
use tokio::sync::oneshot;

use super::progress::Progress;
use super::site::{Site, superseded_error};
use crate::error::Error;
use crate::follow::{WatchUpdateRef, follow};
use crate::remote;

/// The size of the relay buffer, in bytes.
const BUFFER_SIZE: usize = 1 << 20;
/// The number of attempts for a copy whose connection breaks.
const MAX_ATTEMPTS: u32 = 6;
/// The backoff between those attempts.
const BACKOFF: Backoff = Backoff::uncapped(Duration::from_millis(500));
/// The only container of a copier pod.
const CONTAINER: &str = "copier";

/// A pod that mounts volumes and runs the copier.
pub(super) struct Copier<'p> {
    site: &'p Site,
    pod: Value,
}

impl<'p> Copier<'p> {
    /// Creates the pod and waits until the copier can run in it.
    pub(super) async fn start(site: &'p Site, pod: &Value) -> Result<Self, Error> {
        site.create(pod).await?;
        let url =
            site.url("pods", None).await?.with("fieldSelector", format!("metadata.name={}", pod.name()));
        let pod = follow(&site.session.api, &url, false, |event| match event {
            WatchUpdateRef::List(list) => running_pod(site, &list["items"][0]),
            WatchUpdateRef::Change("DELETED", _) => Err(superseded_error()),
            WatchUpdateRef::Change(_, pod) => running_pod(site, pod),
        })
        .await?;
        let copier = Self { site, pod };
        copier.upload().await?;
        Ok(copier)
    }

    /// Returns the copier for the pod's architecture. It inspects a program in the pod, because the user may lack
    /// access to Nodes and the image may lack `uname`.
    async fn select_binary(&self) -> Result<&'static [u8], Error> {
        let script = format!("head -c {} /proc/self/exe", binaries::ELF_PREFIX_BYTES);
        let mut header = Vec::new();
        let output = async |data: &[u8]| {
            header.extend(data.iter().take(binaries::ELF_PREFIX_BYTES - header.len()));
            Ok(())
        };
        let (container, command) = ((&self.pod, CONTAINER), ["sh", "-c", &script]);
        if !remote::pipe(&self.site.session, container, &command, tokio::io::empty(), output).await? {
            return Err(Error::plain(format!(
                "cannot run `head` in pod/{}: choose another image with --image, for instance busybox",
                self.pod.name()
            )));
        }
        binaries::matching(&header).ok_or_else(|| {
            Error::plain(format!(
                "the architecture of node {} is {}, but this build of stead copies data only on {}: use stead from a \
                 release package, which supports amd64 and arm64",
                self.pod["spec"]["nodeName"].as_str().unwrap_or_default(),
                binaries::architecture_of(&header).unwrap_or("unknown"),
                binaries::architectures().join(" and ")
            ))
        })
    }

    async fn upload(&self) -> Result<(), Error> {
        let program = self.select_binary().await?;
        // Read an exact length, because some servers do not forward the end of stdin.
        let script =
            format!("head -c {} > {TOOLS_DIR}/copier && chmod 755 {TOOLS_DIR}/copier", program.len());
        let container = (&self.pod, CONTAINER);
        let session = &self.site.session;
        let result =
            remote::pipe(session, container, &["sh", "-c", &script], program, async |_| Ok(())).await?;
        if result {
            Ok(())
        } else {
            Err(Error::plain(format!("cannot upload the copier to pod/{}", self.pod.name())))
        }
    }

    /// Runs one copier job on a PVC's volume.
    async fn run(
        &self,
        job: &str,
        claim: &str,
        input: impl AsyncRead + Unpin,
        data: impl AsyncFnMut(&[u8]) -> io::Result<()>,
        progress: impl Fn(u64, u64),
    ) -> Result<Outcome, Error> {
        let result = self.exec(job, &format!("{VOLUMES_DIR}/{claim}"), input, data, progress).await?;
        result.map_err(|cause| Error::plain(format!("PVC {claim} in {}: {cause}", self.site.describe())))
    }

    /// Connects from this pod to an address. The inner error is the connection failure.
    pub(super) async fn check_connection(&self, address: &str) -> Result<Result<(), String>, Error> {
        let result = self.exec("reach", address, tokio::io::empty(), async |_| Ok(()), |_, _| {}).await?;
        Ok(result.map(drop))
    }

    /// Connects from another copier's pod to this one. The inner error is the connection failure.
    pub(super) async fn check_reachable_from(&self, other: &Copier<'_>) -> Result<Result<(), String>, Error> {
        let (port_sender, port) = oneshot::channel();
        let mut port_sender = Some(port_sender);
        let on_data = async |data: &[u8]| {
            if let (Some(port_sender), [high, low, ..]) = (port_sender.take(), data) {
                // The receiver may have been dropped.
                let _ = port_sender.send(u16::from_be_bytes([*high, *low]));
            }
            Ok(())
        };
        let listen = self.exec("listen", "-", tokio::io::empty(), on_data, |_, _| {});
        let connect = async {
            let Ok(port) = port.await else { return Ok(Err("the listener did not start".to_owned())) };
            let host = self.pod["status"]["podIP"].as_str().unwrap_or_default();
            let address = cluster_move::peers::host_and_port(host, port);
            let result =
                other.exec("meet", &address, tokio::io::empty(), async |_| Ok(()), |_, _| {}).await?;
            Ok::<_, Error>(result.map(drop).map_err(|cause| format!("{address}: {cause}")))
        };
        tokio::select! {
            Err(error) = listen => Err(error),
            result = connect => result,
        }
    }

    /// Runs one copier job. The inner result is the job's own outcome.
    async fn exec(
        &self,
        job: &str,
        target: &str,
        input: impl AsyncRead + Unpin,
        mut data: impl AsyncFnMut(&[u8]) -> io::Result<()>,
        progress: impl Fn(u64, u64),
    ) -> Result<Result<Outcome, String>, Error> {
        let program = format!("{TOOLS_DIR}/copier");
        let (mut frames, mut end) = (FrameDecoder::default(), None);
        let output = async |piece: &[u8]| {
            let mut arrived = Vec::new();
            frames.feed(piece, |kind, contents| {
                let number = |at: usize| {
                    contents.get(at..at + 8).and_then(|n| n.try_into().ok()).map_or(0, u64::from_be_bytes)
                };
                match kind {
                    DATA => arrived.extend_from_slice(contents),
                    PROGRESS => progress(number(0), number(8)),
                    END => end = Some(Ok(Outcome::from_bytes(contents))),
                    ERROR => end = Some(Err(String::from_utf8_lossy(contents).into_owned())),
                    _ => {}
                }
                Ok::<(), io::Error>(())
            })?;
            if arrived.is_empty() { Ok(()) } else { data(&arrived).await }
        };
        let command = [program.as_str(), job, target];
        remote::pipe(&self.site.session, (&self.pod, CONTAINER), &command, input, output).await?;
        end.ok_or_else(|| {
            Error::Unreachable(format!("lost the connection to the copier in pod/{}", self.pod.name()))
        })
    }
}

/// Creates a pod and waits until its images are pulled. Its containers need not start.
pub(super) async fn pull_images(site: &Site, pod: &Value) -> Result<(), Error> {
    site.create(pod).await?;
    let url = site.url("pods", None).await?.with("fieldSelector", format!("metadata.name={}", pod.name()));
    let expected = pod["spec"]["containers"].as_array().map_or(0, Vec::len);
    let all_there = |pod: &Value| {
        let statuses = pod["status"]["containerStatuses"].as_array().map(Vec::as_slice).unwrap_or_default();
        for status in statuses {
            let waiting = &status["state"]["waiting"];
            if waiting["reason"].as_str().is_some_and(|reason| reason.contains("Image")) {
                let name = |container: &&Value| container["name"] == status["name"];
                let container = pod["spec"]["containers"].as_array().into_iter().flatten().find(name);
                return Err(image_pull_error(site, container.unwrap_or(status), waiting));
            }
        }
        let is_pulled = |status: &&Value| {
            !matches!(
                status["state"]["waiting"]["reason"].as_str(),
                Some("ContainerCreating" | "PodInitializing")
            )
        };
        Ok((statuses.iter().filter(is_pulled).count() == expected).then_some(()))
    };
    follow(&site.session.api, &url, false, |event| match event {
        WatchUpdateRef::List(list) => all_there(&list["items"][0]),
        WatchUpdateRef::Change("DELETED", _) => Err(superseded_error()),
        WatchUpdateRef::Change(_, pod) => all_there(pod),
    })
    .await
}

/// Returns the error for an image that the cluster cannot pull.
fn image_pull_error(site: &Site, container: &Value, waiting: &Value) -> Error {
    Error::plain(format!(
        "{} cannot pull the image {}: {}\n\
         → push it to a registry that the cluster can reach; the source keeps running",
        site.describe(),
        container["image"].as_str().unwrap_or_default(),
        waiting["message"].as_str().unwrap_or_default()
    ))
}

/// Returns the pod if it is running, or an error if it can never start.
fn running_pod(site: &Site, pod: &Value) -> Result<Option<Value>, Error> {
    let state = &pod["status"]["containerStatuses"][0]["state"];
    let reason = state["waiting"]["reason"].as_str().unwrap_or_default();
    if reason.contains("Image") {
        return Err(image_pull_error(site, &pod["spec"]["containers"][0], &state["waiting"]));
    }
    if matches!(reason, "CrashLoopBackOff" | "RunContainerError" | "CreateContainerError") {
        return Err(Error::plain(format!(
            "the image {} cannot be used for copying, which needs a shell: {}\n→ choose another one with --image, for \
             instance busybox",
            pod["spec"]["containers"][0]["image"].as_str().unwrap_or_default(),
            state["waiting"]["message"].as_str().unwrap_or_default()
        )));
    }
    Ok(state["running"].is_object().then(|| pod.clone()))
}

/// A PVC with its source and destination copiers.
pub(super) struct Volume<'p> {
    pub(super) claim: &'p Claim,
    pub(super) source: &'p Copier<'p>,
    pub(super) destination: &'p Copier<'p>,
    /// The volume's index in the progress display.
    pub(super) progress_index: usize,
}

impl Volume<'_> {
    /// Returns an index of the destination's files, with a hash of every block.
    pub(super) async fn index(&self) -> Result<tokio::fs::File, Error> {
        let mut backoff = BACKOFF;
        for _ in 1..MAX_ATTEMPTS {
            match self.index_once().await {
                Err(Error::Unreachable(_) | Error::NotRunning { .. }) => {
                    tokio::time::sleep(backoff.next_delay()).await;
                }
                result => return result,
            }
        }
        self.index_once().await
    }

    async fn index_once(&self) -> Result<tokio::fs::File, Error> {
        let mut file = tokio::fs::File::from_std(tempfile::tempfile()?);
        let data = async |data: &[u8]| file.write_all(data).await;
        self.destination.run("index", &self.claim.name, tokio::io::empty(), data, |_, _| {}).await?;
        file.flush().await?;
        Ok(file)
    }

    /// Copies the differences to the destination, and returns the transferred bytes and the outcome. Builds a new index
    /// first if none is given or the connection broke.
    pub(super) async fn copy(
        &self,
        index: Option<tokio::fs::File>,
        progress: &Progress,
    ) -> Result<(u64, Outcome), Error> {
        let (mut index, mut backoff) = (index, BACKOFF);
        for _ in 1..MAX_ATTEMPTS {
            let index_file = match index.take() {
                Some(index) => index,
                None => self.index().await?,
            };
            match self.copy_once(index_file, progress).await {
                Err(Error::Unreachable(cause) | Error::NotRunning { cause, .. }) => {
                    self.source.site.session.eprintln(format!("{}: {cause}; retrying", self.claim.name))?;
                    tokio::time::sleep(backoff.next_delay()).await;
                }
                result => return result,
            }
        }
        let index = self.index().await?;
        self.copy_once(index, progress).await
    }

    async fn copy_once(
        &self,
        mut index: tokio::fs::File,
        progress: &Progress,
    ) -> Result<(u64, Outcome), Error> {
        index.rewind().await?;
        let (mut stream, changes) = tokio::io::duplex(BUFFER_SIZE);
        let (name, transferred) = (&self.claim.name, Cell::new(0));
        let compare = async {
            let data = async |data: &[u8]| {
                transferred.set(transferred.get() + data.len() as u64);
                stream.write_all(data).await
            };
            let port_sender = |result, all| progress.update(self.progress_index, result, all);
            self.source.run("diff", name, index, data, port_sender).await
        };
        let apply = self.destination.run("apply", name, changes, async |_| Ok(()), |_, _| {});
        // The first failure cancels the other side and is reported.
        let (_, outcome) = tokio::try_join!(compare, apply)?;
        Ok((transferred.get(), outcome))
    }
}
