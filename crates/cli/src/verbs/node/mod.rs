//! `node`: creates join tokens, removes nodes, and marks nodes as powered off.

mod off;
mod remove;
mod token;

use crate::error::Error;
use crate::session::Session;

/// Subcommands of `node`.
#[derive(Clone, Debug, clap::Subcommand)]
pub enum Node {
    /// Print the command that lets another machine join
    Token(token::Token),
    /// Drain a node and remove it from the cluster
    Remove(remove::Remove),
    /// Declare that a node is powered off, so that its pods can be replaced
    Off(off::Off),
}

impl Node {
    pub(crate) async fn run(&self, session: &Session) -> Result<(), Error> {
        match self {
            Self::Token(verb) => verb.run(session).await,
            Self::Remove(verb) => verb.run(session).await,
            Self::Off(verb) => verb.run(session).await,
        }
    }
}
