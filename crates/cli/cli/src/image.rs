//! `stead image` through the API: imports, lists and removes images with only a kubeconfig.

mod progress;
mod source;
mod upload;

use anyhow::{Result, bail};
use apimachinery::size::format_bytes;
use http::Method;
use node_rpc::images::{Outcome, Summary};
use serde_json::json;
use stead_console::Out;

pub use self::progress::format_progress;
pub use self::source::{Import, Input};
use crate::api::{Url, segment};
use crate::output::escape_terminal;
use crate::session::Session;
use crate::{Connection, Error, align_columns};

/// The image commands that work through the API.
#[derive(Clone, Debug, clap::Subcommand)]
pub enum Command {
    /// Import images from Docker, Podman, a `docker save` archive or an OCI layout
    Import(Import),
    /// List images, and the nodes that have them
    Ls {
        /// Output format
        #[arg(short, long, value_name = "FORMAT", value_enum)]
        output: Option<Format>,
    },
    /// Remove images; running containers keep their files
    Rm {
        /// Names of images; on a node, also IDs
        #[arg(required = true)]
        names: Vec<String>,
    },
}

/// The output format for images.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Format {
    /// All fields, machine-readable
    Json,
    /// Names only
    Name,
}

/// Runs a command through the API.
///
/// # Errors
///
/// Fails if the input is invalid, or the server or a node fails or refuses the request.
pub fn run(command: Command, connection: &Connection) -> Result<()> {
    with_session(connection, async |session| match command {
        Command::Import(import) => upload::run(session, &import).await,
        Command::Ls { output } => list(session, output).await,
        Command::Rm { names } => remove(session, &names).await,
    })
}

/// Returns whether the API responds, and does not let the user import for all namespaces.
pub fn is_restricted(connection: &Connection) -> bool {
    with_session(connection, async |session| {
        Ok(matches!(is_allowed_everywhere(session, "create").await, Ok(false) | Err(Error::Server(_))))
    })
    .unwrap_or(false)
}

fn with_session<T>(connection: &Connection, command: impl AsyncFnOnce(&Session) -> Result<T>) -> Result<T> {
    let runtime = stead_console::runtime()?;
    let result =
        runtime.block_on(async { command(&connection.open(Out::stdout(), Out::stderr()).await?).await });
    // Archives and nodes supply some of the text.
    result
        .map_err(|error| anyhow::anyhow!(escape_terminal(format!("{error:#}").trim_start_matches("error: "))))
}

async fn is_allowed_everywhere(session: &Session, verb: &str) -> Result<bool, Error> {
    let attributes = json!({"verb": verb, "group": registry::STEAD_GROUP, "resource": "images"});
    session.api.is_allowed(&attributes).await
}

/// Returns the URL of the namespace's images. If no namespace is selected, a user who may act on the whole cluster
/// gets that of all namespaces.
async fn url(session: &Session, verb: &str) -> Result<Url, Error> {
    let is_selected = session.namespace_is_explicit || session.namespace != "default";
    Ok(Url::new(if !is_selected && is_allowed_everywhere(session, verb).await? {
        "/apis/stead.dev/v1/images".to_owned()
    } else {
        format!("/apis/stead.dev/v1/namespaces/{}/images", segment(&session.namespace))
    }))
}

/// Explains the response of a server that does not have the endpoint.
fn explain_missing(error: Error) -> Error {
    match &error {
        Error::Server(status) if status.code == 404 && status.details["kind"] != "namespaces" => {
            Error::plain("the server does not manage images through its API: it is not stead")
        }
        _ => error,
    }
}

async fn request(session: &Session, method: Method, url: &Url) -> Result<Outcome> {
    let response = session.api.send(method, url, &[], Vec::new()).await.map_err(explain_missing)?;
    Ok(serde_json::from_slice(&response.into_body().collect_bytes().await?)?)
}

fn print_warnings(session: &Session, outcome: &Outcome) -> Result<(), Error> {
    outcome
        .warnings
        .iter()
        .try_for_each(|warning| session.eprintln(format!("warning: {}", escape_terminal(warning))))
}

async fn list(session: &Session, format: Option<Format>) -> Result<()> {
    let outcome = request(session, Method::GET, &url(session, "list").await?).await?;
    print_warnings(session, &outcome)?;
    let rows = outcome.items.iter().flat_map(|image| image.names.iter().map(move |name| (name, image)));
    let row = |(name, image): (&String, &Summary)| {
        let namespace = if image.namespace.is_empty() { "<all>" } else { &image.namespace };
        let size = format_bytes(image.size);
        format!("{name}\t{}\t{size}\t{namespace}\t{}\n", short_id(&image.id), image.nodes.join(","))
    };
    Ok(session.print_escaped(match format {
        Some(Format::Json) => format!("{:#}\n", json!(outcome.items)),
        Some(Format::Name) => rows.fold(String::new(), |text, (name, _)| text + name + "\n"),
        None => align_columns(
            &format!("NAME\tID\tSIZE\tNAMESPACE\tNODES\n{}", rows.map(row).collect::<String>()),
            3,
        ),
    })?)
}

async fn remove(session: &Session, names: &[String]) -> Result<()> {
    let (url, mut failures) = (url(session, "deletecollection").await?, Vec::new());
    for name in names {
        let outcome = request(session, Method::DELETE, &Url::new(url.as_str()).with("name", name)).await?;
        for image in &outcome.items {
            session.print_escaped(format!(
                "removed {} from {}\n",
                image.names.join(", "),
                image.nodes.join(", ")
            ))?;
        }
        if !outcome.warnings.is_empty() {
            failures.push(format!("cannot remove {name} from every node: {}", outcome.warnings.join("; ")));
        } else if outcome.items.is_empty() {
            failures.push(format!(
                "there is no import {name} in this scope: `stead image ls` shows the namespace of each"
            ));
        }
    }
    if !failures.is_empty() {
        bail!(failures.join("; "));
    }
    Ok(())
}

/// Returns the first twelve digits of an image ID.
pub fn short_id(id: &str) -> &str {
    let hex = id.strip_prefix("sha256:").unwrap_or(id);
    hex.get(..12).unwrap_or(hex)
}
