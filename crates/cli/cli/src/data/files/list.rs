//! `stead volume files`: lists a directory of a PVC or of one of its copies.

use anyhow::Result;
use apimachinery::size::format_bytes;
use jiff::Timestamp;
use node_rpc::files::{self, Entry, Kind, Operation};
use serde_json::{Value, json};
use stead_console::advice::quoted;

use super::location::{Location, printable};
use super::source::Source;
use super::stream;
use crate::data::operations::describe;
use crate::output::{Format, tabwriter};
use crate::session::Session;

/// Flags of `stead volume files`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// The PVC, and a directory or a file in it (default: its root)
    #[arg(value_name = "PVC[:PATH]", value_parser = Location::parse)]
    location: Location,
    #[command(flatten)]
    source: Source,
    /// Output format: json, yaml, name, jsonpath=…
    #[arg(short, long, value_name = "FORMAT")]
    output: Option<Format>,
}

pub(crate) async fn run(session: &Session, Args { location, source, output }: &Args) -> Result<()> {
    let command = format!("volume files {}", quoted(&location.to_string()));
    let copy = source.resolve(session, &location.claim, &command).await?;
    let mut stream = stream::open(session, &location.request(session, Operation::List, copy)).await?;
    let mut entries = Vec::new();
    while let Some(entry) = stream::next_entry(&mut stream).await? {
        if !entry.path.is_empty() || entry.kind != Kind::Directory {
            entries.push(entry);
        }
    }
    entries.sort_by(|a, b| a.path.cmp(&b.path));
    let text = match output {
        Some(Format::Data(format)) => {
            let items = Vec::from_iter(entries.iter().map(|entry| to_json(location, entry)));
            format.print(&json!({"items": items})).map_err(describe)?
        }
        Some(Format::Name) => {
            entries.iter().map(|entry| printable(name_of(location, entry)) + "\n").collect()
        }
        None | Some(Format::Wide) if entries.is_empty() => {
            writeln!(session.err, "{location} is empty");
            return Ok(());
        }
        None | Some(Format::Wide) => {
            let rows: String = entries.iter().map(|entry| row(location, entry)).collect();
            tabwriter::align(&format!("MODE\tOWNER\tSIZE\tMODIFIED\tNAME\n{rows}"), 3)
        }
    };
    session.print(text).map_err(describe)
}

fn name_of<'a>(location: &'a Location, entry: &'a Entry) -> &'a [u8] {
    if entry.path.is_empty() { location.name().as_bytes() } else { &entry.path }
}

fn modified(entry: &Entry) -> Timestamp {
    Timestamp::from_second(entry.modified.0).unwrap_or_default()
}

fn to_json(location: &Location, entry: &Entry) -> Value {
    let path = files::join(location.path.as_bytes(), &entry.path);
    let mut item = json!({
        "name": String::from_utf8_lossy(name_of(location, entry)),
        "path": format!("/{}", String::from_utf8_lossy(&path)),
        "type": match entry.kind {
            Kind::Directory => "directory",
            Kind::File(_) | Kind::HardLink(_) => "file",
            Kind::Symlink(_) => "symlink",
            Kind::Special => "special",
        },
        "mode": format!("{:04o}", entry.mode),
        "uid": entry.user,
        "gid": entry.group,
        "modified": modified(entry).to_string(),
    });
    match &entry.kind {
        Kind::File(size) => item["size"] = json!(size),
        Kind::Symlink(target) => item["target"] = json!(String::from_utf8_lossy(target)),
        _ => {}
    }
    item
}

fn row(location: &Location, entry: &Entry) -> String {
    let name = printable(name_of(location, entry));
    let (size, name) = match &entry.kind {
        Kind::File(size) => (format_bytes(*size), name),
        Kind::Directory => ("-".to_owned(), name + "/"),
        Kind::Symlink(target) => ("-".to_owned(), format!("{name} -> {}", printable(target))),
        Kind::HardLink(_) | Kind::Special => ("-".to_owned(), name),
    };
    let time = stead_console::local_times(&modified(entry).strftime("%Y-%m-%d %H:%M:%S UTC").to_string());
    format!("{:04o}\t{}:{}\t{size}\t{time}\t{name}\n", entry.mode, entry.user, entry.group)
}
