//! `stead volume cp`: copies files between a PVC and this machine. Its paths mean what they do for `cp -a`.

use std::path::Path;

use anyhow::{Result, bail, ensure};
use node_rpc::files::{Kind, Operation};
use stead_console::advice::quoted;

use super::location::{Location, join};
use super::source::Source;
use super::stream::{self, Progress, format_files, format_totals};
use super::{download, upload};
use crate::local_files::names_contents;
use crate::session::Session;

/// Flags of `stead volume cp`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// PVC:PATH, or a local path; DIR/. copies the contents of DIR
    #[arg(value_name = "SOURCE")]
    origin: String,
    /// A local path, or PVC:PATH; an existing directory receives the source under its name
    #[arg(value_name = "DESTINATION")]
    destination: String,
    #[command(flatten)]
    source: Source,
}

pub(crate) async fn run(session: &Session, Args { origin, destination, source }: &Args) -> Result<()> {
    let parse = |text| Location::parse(text).map_err(anyhow::Error::msg);
    match (remote_path(origin), remote_path(destination)) {
        (Some(path), None) => {
            let from = parse(origin)?;
            let name = if names_contents(path) { None } else { Some(from.name()) };
            copy_from_volume(session, &from, source, destination, name).await
        }
        (None, Some(path)) => {
            ensure!(!source.is_copy(), "a copy is read-only: omit --at and --from to write to {destination}");
            copy_to_volume(session, origin, parse(destination)?, path.ends_with('/')).await
        }
        (None, None) => bail!("the source or the destination must be in a PVC: write PVC:PATH"),
        (Some(_), Some(_)) => {
            bail!("the source or the destination must be local: write ./PATH for a name with a colon")
        }
    }
}

/// Returns the path of `PVC:PATH`. A local path with a colon begins with `.` or `/`.
fn remote_path(argument: &str) -> Option<&str> {
    if argument.starts_with(['.', '/']) {
        return None;
    }
    argument.split_once(':').map(|(_, path)| path)
}

/// Downloads `from` to `local`, or under `name` if that is a directory.
async fn copy_from_volume(
    session: &Session,
    from: &Location,
    source: &Source,
    local: &str,
    name: Option<&str>,
) -> Result<()> {
    ensure!(!local.is_empty(), "the destination is empty: write . for the current directory");
    // An earlier download may have made the link. With a final slash, the user names its target.
    ensure!(
        !Path::new(local).is_symlink(),
        "{local} is a symbolic link: name its target, or write {local}/ if that is a directory"
    );
    let contents = if name.is_none() && !from.path.is_empty() { "/." } else { "" };
    let command = format!("volume cp {} {}", quoted(&format!("{from}{contents}")), quoted(local));
    let copy = source.resolve(session, &from.claim, &command).await?;
    let mut progress = Progress::new(&session.err, format!("downloading {from}"));
    let mut stream = stream::open(session, &from.request(session, Operation::Download, copy)).await?;
    progress.total = stream::start(&mut stream).await?;
    let root = stream::next_entry(&mut stream).await?.ok_or_else(stream::unexpected)?;
    let is_directory = Path::new(local).is_dir();
    let mut to = if is_directory { Path::new(local).canonicalize()? } else { local.into() };
    let mut shown = Path::new(local).to_owned();
    if let Some(name) = name
        && (is_directory || local.ends_with('/') && root.kind != Kind::Directory)
    {
        to.push(name);
        shown.push(name);
    }
    let outcome = download::extract(&mut stream, root, &to, &mut progress).await?;
    drop(progress);
    stream::print_warnings(session, &outcome);
    writeln!(session.out, "copied {} from {from} to {}", format_totals(outcome.totals), shown.display());
    Ok(())
}

/// Uploads `local` to `to`, or into it if that is a directory.
async fn copy_to_volume(
    session: &Session,
    local: &str,
    mut to: Location,
    ends_with_slash: bool,
) -> Result<()> {
    let mut progress = Progress::new(&session.err, format!("uploading {local}"));
    let tree = upload::Tree::scan(Path::new(local))?;
    if !names_contents(local) {
        let existing = stream::stat(session, &to.request(session, Operation::List, None)).await?;
        let is_directory = existing.is_some_and(|entry| entry.kind == Kind::Directory);
        if is_directory || ends_with_slash && !tree.is_directory() {
            to.path = join(&to.path, &Path::new(local).file_name().unwrap_or_default().to_string_lossy());
        }
    }
    let mut stream = stream::open(session, &to.request(session, Operation::Upload, None)).await?;
    stream::start(&mut stream).await?;
    let outcome = tree.upload(stream, &mut progress).await?;
    drop(progress);
    stream::print_warnings(session, &outcome);
    let replaced = match outcome.replaced {
        0 => String::new(),
        count => format!(", replacing {}", format_files(count)),
    };
    writeln!(session.out, "copied {} to {to}{replaced}", format_totals(outcome.totals));
    Ok(())
}
