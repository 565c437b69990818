//! `stead volume cp`: copies files between a PVC and this machine. Its paths mean what they do for `cp -a`.

use std::path::Path;

use anyhow::{Result, bail, ensure};
use node_rpc::files::{Entry, Failure, Kind, Operation, Outcome, Request};
use stead_api::change::ChangePlan;
use stead_console::advice::quoted;
use stead_console::{Consent, gate};
use storage_plan::file_access::databases::companions;

use super::location::{Location, join};
use super::source::Source;
use super::stream::{self, Progress, format_files, format_set_aside, format_totals};
use super::{databases, download, upload};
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
    /// Keep the owners of uploaded files, instead of giving them to the pod's user
    #[arg(long)]
    keep_owners: bool,
}

pub(crate) async fn run(session: &Session, args: &Args) -> Result<()> {
    let Args { origin, destination, source, keep_owners } = args;
    let parse = |text| Location::parse(text).map_err(anyhow::Error::msg);
    match (remote_path(origin), remote_path(destination)) {
        (Some(path), None) => {
            let from = parse(origin)?;
            let name = if names_contents(path) { None } else { Some(from.name()) };
            copy_from_volume(session, &from, source, destination, name).await
        }
        (None, Some(path)) => {
            ensure!(!source.is_copy(), "a copy is read-only: omit --at and --from to write to {destination}");
            copy_to_volume(session, origin, parse(destination)?, path.ends_with('/'), *keep_owners).await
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
    let is_directory = Path::new(local).is_dir();
    let inner = name.filter(|_| is_directory).map(|name| Path::new(local).join(name));
    // A first download need not wait for the server's queries.
    let accepts_queries = download::may_have_files(inner.as_deref().unwrap_or(Path::new(local)));
    let request = Request { accepts_queries, ..from.request(session, Operation::Download, copy.clone()) };
    let mut stream = stream::open(session, &request).await?;
    progress.total = stream::start(&mut stream).await?;
    let root = stream::next_entry(&mut stream).await?.ok_or_else(stream::unexpected)?;
    let mut to = if is_directory { Path::new(local).canonicalize()? } else { local.into() };
    let mut shown = Path::new(local).to_owned();
    if let Some(name) = name
        && (is_directory || local.ends_with('/') && root.kind != Kind::Directory)
    {
        to.push(name);
        shown.push(name);
    }
    let hazards = Vec::from_iter(databases::check_destination(session, from, copy.as_deref(), &to).await?);
    gate(&session.out, &ChangePlan { effects: Vec::new(), hazards }, Consent::Given)?;
    let mut outcome = download::extract(&mut stream, root.clone(), &to, &mut progress).await?;
    if matches!(root.kind, Kind::File(_)) {
        copy_companions(session, from, copy, &root, &to, &mut progress).await?;
        outcome.totals = progress.done;
    }
    drop(progress);
    stream::print_warnings(session, &outcome);
    writeln!(session.out, "copied {} from {from} to {}", format_totals(outcome.totals), shown.display());
    Ok(())
}

/// Downloads the logs that a database in the file `from` has beside it. `main` is that file as it was downloaded.
async fn copy_companions(
    session: &Session,
    from: &Location,
    copy: Option<String>,
    main: &Entry,
    to: &Path,
    progress: &mut Progress,
) -> Result<()> {
    let mut copied = vec![(from.clone(), main.clone())];
    for path in companions(&from.path) {
        let mut local = to.as_os_str().to_owned();
        local.push(&path[from.path.len()..]);
        let Ok(location) = Location::new(&from.claim, &path) else { continue };
        let found = stream::stat(session, &location.request(session, Operation::List, copy.clone())).await?;
        if !found.is_some_and(|entry| matches!(entry.kind, Kind::File(_))) {
            continue;
        }
        let mut stream =
            stream::open(session, &location.request(session, Operation::Download, copy.clone())).await?;
        progress.total.files += 1;
        progress.total.bytes += stream::start(&mut stream).await?.bytes;
        let entry = stream::next_entry(&mut stream).await?.ok_or_else(stream::unexpected)?;
        download::extract(&mut stream, entry.clone(), Path::new(&local), progress).await?;
        copied.push((location, entry));
    }
    if copy.is_some() || copied.len() == 1 {
        return Ok(());
    }
    for (location, entry) in copied {
        let now = stream::stat(session, &location.request(session, Operation::List, None)).await?;
        if now.is_none_or(|now| (now.kind, now.modified) != (entry.kind, entry.modified)) {
            return Err(Failure::inconsistent(&format!("the database {from}")).into());
        }
    }
    Ok(())
}

/// Uploads `local` to `to`, or into it if that is a directory.
async fn copy_to_volume(
    session: &Session,
    local: &str,
    mut to: Location,
    ends_with_slash: bool,
    keep_owners: bool,
) -> Result<()> {
    let mut progress = Progress::new(&session.err, format!("uploading {local}"));
    let mut tree = upload::Tree::scan(Path::new(local))?;
    if !names_contents(local) {
        let existing = stream::stat(session, &to.request(session, Operation::List, None)).await?;
        let is_directory = existing.is_some_and(|entry| entry.kind == Kind::Directory);
        if is_directory || ends_with_slash && !tree.is_directory() {
            to.path = join(&to.path, &Path::new(local).file_name().unwrap_or_default().to_string_lossy());
        }
    }
    let mut root = to.clone();
    let logs = databases::local_companions(Path::new(local));
    if !logs.is_empty() && !to.path.is_empty() {
        // The last writes of a database in one file are in the logs beside it.
        let files = [(local.into(), String::new())].into_iter().chain(logs);
        let named = files.map(|(path, suffix)| (path, format!("{}{suffix}", to.name())));
        tree = upload::Tree::of_files(&Vec::from_iter(named))?;
        root.path = to.path.rsplit_once('/').map_or("", |(dir, _)| dir).to_owned();
    }
    let request = Request { keep_owners, ..root.request(session, Operation::Upload, None) };
    let mut stream = stream::open(session, &request).await?;
    if stream::start(&mut stream).await?.accepts_queries {
        tree.request_digests(&mut stream).await?;
    }
    let outcome = tree.upload(stream, &mut progress).await?;
    drop(progress);
    print_upload(session, &to, &root, &outcome);
    Ok(())
}

/// Prints the result of an upload to `to`, whose request had the path `root`.
fn print_upload(session: &Session, to: &Location, root: &Location, outcome: &Outcome) {
    stream::print_warnings(session, outcome);
    let replaced = match outcome.replaced {
        0 => String::new(),
        count => format!(", replacing {}", format_files(count)),
    };
    let set_aside = format_set_aside(outcome);
    writeln!(session.out, "copied {} to {to}{replaced}{set_aside}", format_totals(outcome.totals));
    if outcome.replaced + outcome.removed > 0 && !outcome.changes.is_empty() {
        let path = quoted(&format!("/{}", root.path));
        let undo = session.suggest(&format!("restore pvc/{} --path {path} --undo", root.claim));
        writeln!(session.out, "the replaced files are kept for a day; to undo: {undo}");
    }
}
