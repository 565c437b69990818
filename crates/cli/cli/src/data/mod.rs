//! The commands that protect and restore data: they create the objects of operations, and follow them to their end.
//!
//! All their flags are defined here. `cli-local` adds the parts that need a data directory or open a repository;
//! without it, those parts fail with a message that says where to run them.

pub mod backup;
pub mod branch;
pub(crate) mod files;
pub(crate) mod operations;
mod point_in_time;
pub mod protect;
pub mod restore;
pub(crate) mod update;
pub mod volume;

use anyhow::Result;
use stead_console::Out;

use self::backup::Host;
use crate::connection::Connection;
use crate::session::Session;

/// The context of a command. It connects on demand, because some commands work without a cluster.
pub struct Env<'a> {
    source: Source<'a>,
    out: Out,
    err: Out,
    host: Option<&'a dyn Host>,
}

enum Source<'a> {
    Flags(&'a Connection),
    Session(&'a Session),
}

impl<'a> Env<'a> {
    /// Creates the context of a command that uses the standard streams.
    pub fn new(connection: &'a Connection, host: Option<&'a dyn Host>) -> Self {
        Self { source: Source::Flags(connection), out: Out::stdout(), err: Out::stderr(), host }
    }

    pub(crate) fn for_session(session: &'a Session) -> Self {
        Self {
            source: Source::Session(session),
            out: session.out.clone(),
            err: session.err.clone(),
            host: None,
        }
    }

    /// Returns `--namespace`.
    fn namespace(&self) -> Option<&str> {
        match self.source {
            Source::Flags(connection) => connection.namespace(),
            Source::Session(session) => session.namespace_is_explicit.then_some(session.namespace.as_str()),
        }
    }

    async fn connect(&self) -> Result<Session> {
        match self.source {
            Source::Session(session) => session.for_operations().await,
            Source::Flags(connection) => {
                let session = connection.open(self.out.clone(), self.err.clone()).await;
                session.map_err(operations::describe)?.for_operations().await
            }
        }
    }
}
