//! Starting shims: [`crate::shim::main`] is one process that forks for each pod, so that none has to load the program.
//!
//! It is started with the first pod, and anew when somebody has killed it; the shims do not need it. It ends when this
//! process does.

use std::ffi::OsString;
use std::io::{self, Read};
use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::{Mutex, PoisonError};

use rustix::net::{AddressFamily, SocketFlags, SocketType, socketpair};
use rustix::pipe::{PipeFlags, pipe_with};

use crate::Error;
use crate::shim::protocol::{ForkRequest, ShimError};
use crate::shim::{ReadOnlyBinary, channel};

/// How often a shim is asked for: whom it was asked of may just have been killed.
const MAX_ATTEMPTS: usize = 3;

/// Room for the words that differ in the command lines of shims, besides the folder of all sandboxes: an id, a
/// namespace and a name.
const TITLE_BYTES: usize = 512;

/// Who starts shims.
#[derive(Default)]
pub(super) struct ForkServer(Mutex<Option<ServerProcess>>);

struct ServerProcess {
    process: Child,
    /// Its end is the server's.
    socket: Option<OwnedFd>,
}

impl ForkServer {
    /// Starts the shim of the sandbox in `dir` and returns when it listens. `command` runs the server.
    pub(super) fn start(&self, command: &[OsString], dir: &Path, pod: &str) -> Result<(), Error> {
        let system =
            |e: io::Error| Error::System { operation: "starting the shim".to_owned(), cause: e.to_string() };
        let request = ForkRequest { dir: dir.to_owned(), pod: pod.to_owned() };
        let request = serde_json::to_vec(&request).map_err(|e| system(e.into()))?;
        let mut response = Ok(Vec::new());
        for _ in 0..MAX_ATTEMPTS {
            response = self.request_shim(command, dir, &request);
            if response.as_ref().is_ok_and(|response| !response.is_empty()) {
                break;
            }
        }
        match serde_json::from_slice(&response.map_err(system)?) {
            Ok(None) => Ok(()),
            Ok(Some(fault)) => Err(ShimError::into(fault)),
            Err(_) => Err(system(io::Error::other("it ended before it was ready"))),
        }
    }

    /// What the shim says when it is ready or has failed; nothing when it, or the server, was killed.
    fn request_shim(&self, command: &[OsString], dir: &Path, request: &[u8]) -> io::Result<Vec<u8>> {
        let (response, write_end) = pipe_with(PipeFlags::CLOEXEC)?;
        {
            let mut server = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            if server.as_mut().is_some_and(ServerProcess::has_exited) {
                *server = None;
            }
            let running = match &mut *server {
                Some(running) => running,
                none => none.insert(ServerProcess::start(command, dir)?),
            };
            let sent = running.socket.as_ref().map(|socket| channel::send(socket, request, Some(&write_end)));
            if let Some(Err(e)) = sent {
                // It is ending, which is waited for: the next attempt starts another one.
                *server = None;
                return Err(e);
            }
        }
        // Ours must be closed for the end to be seen.
        drop(write_end);
        let mut bytes = Vec::new();
        std::fs::File::from(response).read_to_end(&mut bytes)?;
        Ok(bytes)
    }
}

impl ServerProcess {
    fn start(command: &[OsString], dir: &Path) -> io::Result<Self> {
        let Some((program, arguments)) = command.split_first() else {
            return Err(io::Error::other("no shim command is configured"));
        };
        let (socket, child_socket) =
            socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None)?;
        let executable = ReadOnlyBinary::open(program)?;
        let width = dir.as_os_str().len() + TITLE_BYTES;
        let process = Command::new(executable.path())
            .arg0(program)
            .args(arguments)
            .arg(format!("{:width$}", "(starts the others)"))
            .env_clear()
            .stdin(child_socket)
            .stdout(Stdio::null())
            .stderr(Stdio::inherit())
            // What a terminal tells stead is not for shims.
            .process_group(0)
            .spawn()?;
        Ok(Self { process, socket: Some(socket) })
    }

    fn has_exited(&mut self) -> bool {
        !matches!(self.process.try_wait(), Ok(None))
    }
}

impl Drop for ServerProcess {
    fn drop(&mut self) {
        self.socket = None;
        // It hears that at once.
        let _ = self.process.wait();
    }
}
