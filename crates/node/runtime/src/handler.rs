//! OCI runtimes that a RuntimeClass can select.

use std::path::PathBuf;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// A program with runc's command line that creates a pod's containers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OciRuntime {
    /// The name in a RuntimeClass's `handler`.
    pub handler: String,
    /// The absolute path of the program.
    pub path: PathBuf,
    /// Global options, which precede the subcommand.
    pub args: Vec<String>,
}

impl FromStr for OciRuntime {
    type Err = &'static str;

    /// Parses `NAME=PATH`, optionally followed by arguments that are separated by spaces.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const USAGE: &str = "write a name, an absolute path and any arguments, like runsc=/usr/bin/runsc";
        let (handler, command) = text.split_once('=').ok_or(USAGE)?;
        if apimachinery::names::dns1123_label(handler).is_err() {
            return Err("write a name of at most 63 lowercase letters, digits and dashes, like runsc");
        }
        let mut words = command.split_whitespace();
        let path = words.next().map(PathBuf::from).filter(|path| path.is_absolute()).ok_or(USAGE)?;
        Ok(Self { handler: handler.to_owned(), path, args: words.map(str::to_owned).collect() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_handler_needs_a_name_and_an_absolute_path() {
        let runtime: OciRuntime = "gvisor=/opt/runsc  --network=host --debug".parse().unwrap();
        assert_eq!((&*runtime.handler, runtime.path.to_str()), ("gvisor", Some("/opt/runsc")));
        assert_eq!(runtime.args, ["--network=host", "--debug"]);
        for text in ["", "runsc", "runsc=", "runsc=runsc", "=/opt/runsc", "gVisor=/opt/runsc"] {
            assert!(text.parse::<OciRuntime>().is_err(), "{text}");
        }
    }
}
