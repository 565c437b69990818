//! Serves the ranges of an archive that the nodes request ([`node_rpc::images`]).

use std::fs::File;
use std::io::{self, Read, Seek};
use std::os::unix::fs::FileExt;

use anyhow::{Context, Result, anyhow, ensure};
use apimachinery::size::format_bytes;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use node_rpc::images::{DATA, MAX_READ, Message, Outcome, PROTOCOL, Progress};
use stead_console::ProgressLine;
use tokio::io::AsyncWriteExt;

use super::source::temporary_file;
use super::{Import, Input, explain_missing, format_progress, print_warnings, short_id, url};
use crate::session::Session;

const CONNECTION_LOST: &str =
    "the connection to the server was lost; run the import again to send the remaining layers";
/// The bytes that are copied between two updates of the progress.
const COPY_STEP: u64 = 4 << 20;

pub(super) async fn run(session: &Session, import: &Import) -> Result<()> {
    let (input, names) = import.open()?;
    let line = ProgressLine::on_terminal();
    let sending = async {
        let (file, source) = open(input, &line)?;
        let url = url(session, "create")
            .await?
            .with("size", file.metadata()?.len().to_string())
            .with("source", source);
        let url = names.iter().fold(url, |url, name| url.repeated("name", name));
        let stream = session.api.upgrade(&url, PROTOCOL).await.map_err(explain_missing)?;
        serve(stream, &file, &line).await
    };
    let result = sending.await;
    line.clear();
    let (outcome, sent) = result?;
    print_warnings(session, &outcome)?;
    for image in &outcome.items {
        let scope = match image.namespace.as_str() {
            "" => "all namespaces".to_owned(),
            namespace => format!("namespace {namespace}"),
        };
        let names = image.names.join(", ");
        let id = short_id(&image.id);
        let nodes = image.nodes.join(", ");
        session.print_escaped(format!("imported {names} ({id}) for {scope} on {nodes}\n"))?;
    }
    Ok(session.println(format!("sent {}", format_bytes(sent)))?)
}

/// Returns the input as a plain tar file, and its name for messages.
fn open(input: Input, line: &ProgressLine) -> Result<(File, String)> {
    let (file, source) = match input {
        Input::Open(file, source) => (file, source),
        Input::Path(path) if path.is_dir() => {
            let source = path.display().to_string();
            let has_images = ["index.json", "manifest.json"].iter().any(|file| path.join(file).exists());
            ensure!(has_images, "{source} is neither an OCI layout nor an archive of docker save");
            let mut archive = tar::Builder::new(temporary_file()?);
            archive.sparse(false);
            archive.append_dir_all("", &path).map_err(|error| copy_error(&source, &error))?;
            return Ok((archive.into_inner()?, source));
        }
        Input::Path(path) => {
            let source = path.display().to_string();
            (File::open(&path).with_context(|| format!("cannot read {source}"))?, source)
        }
    };
    let is_seekable = file.metadata()?.is_file() && (&file).stream_position()? == 0;
    let mut magic = Vec::new();
    (&file).take(4).read_to_end(&mut magic).with_context(|| format!("cannot read {source}"))?;
    let whole = magic.as_slice().chain(file.try_clone()?);
    let mut content: Box<dyn Read + '_> = match magic[..] {
        [0x1f, 0x8b, ..] => Box::new(flate2::read::MultiGzDecoder::new(whole)),
        [0x28, 0xb5, 0x2f, 0xfd] | [0x50..=0x5f, 0x2a, 0x4d, 0x18] => Box::new(zstd::Decoder::new(whole)?),
        _ if is_seekable => return Ok((file, source)),
        _ => Box::new(whole),
    };
    let mut plain = temporary_file()?;
    let mut progress = Progress::default();
    loop {
        match io::copy(&mut content.by_ref().take(COPY_STEP), &mut plain) {
            Ok(0) => return Ok((plain, source)),
            Ok(count) => progress.bytes_done += count,
            Err(error) => return Err(copy_error(&source, &error)),
        }
        line.show(&format_progress(progress));
    }
}

fn copy_error(source: &str, error: &io::Error) -> anyhow::Error {
    match error.kind() {
        io::ErrorKind::UnexpectedEof => anyhow!("{source} is truncated: write or copy it again"),
        io::ErrorKind::StorageFull => {
            let dir = std::env::temp_dir();
            anyhow!("{} has no space for a copy of {source}: set TMPDIR to another directory", dir.display())
        }
        _ => anyhow!("cannot read {source}: {error}"),
    }
}

/// Responds to requests until the import ends. Returns its outcome and the number of bytes sent.
async fn serve(mut stream: TokioIo<Upgraded>, file: &File, line: &ProgressLine) -> Result<(Outcome, u64)> {
    let mut compressor = zstd::bulk::Compressor::new(zstd::DEFAULT_COMPRESSION_LEVEL)?;
    let mut buffer = vec![0; MAX_READ];
    let mut sent = 0;
    let lost = |_| anyhow!(CONNECTION_LOST);
    loop {
        match node_rpc::receive(&mut stream).await.map_err(lost)? {
            Message::Read(offset, length) => {
                let range = buffer.get_mut(..length).context("the server requested too much data at once")?;
                file.read_exact_at(range, offset).context("cannot read the archive")?;
                // A single write keeps the length and a small range in one packet.
                let mut frame = Vec::new();
                DATA.write(&mut frame, &[compressor.compress(range)?]).await?;
                stream.write_all(&frame).await.map_err(lost)?;
                stream.flush().await.map_err(lost)?;
                sent += frame.len() as u64;
            }
            Message::Progress(progress) => line.show(&format_progress(progress)),
            Message::Done(outcome) => return Ok((outcome.map_err(anyhow::Error::msg)?, sent)),
        }
    }
}
