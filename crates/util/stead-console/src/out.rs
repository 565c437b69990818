//! The output streams of a command.

use std::io::{self, Write};
use std::sync::Arc;

use parking_lot::Mutex;

use crate::local_times;

/// An output stream: stdout, stderr, or a test's buffer. Text passes through [`local_times`], and bytes do not.
#[derive(Clone)]
pub struct Out {
    writer: Arc<Mutex<dyn Write + Send>>,
    is_standard: bool,
    is_terminal: bool,
}

impl Out {
    /// Creates a stream that writes to `writer`.
    pub fn new(writer: impl Write + Send + 'static) -> Self {
        Self { writer: Arc::new(Mutex::new(writer)), is_standard: false, is_terminal: false }
    }

    /// Returns the process's standard output.
    pub fn stdout() -> Self {
        Self::standard(io::stdout())
    }

    /// Returns the process's standard error.
    pub fn stderr() -> Self {
        Self::standard(io::stderr())
    }

    fn standard(stream: impl Write + io::IsTerminal + Send + 'static) -> Self {
        Self { is_standard: true, is_terminal: stream.is_terminal(), ..Self::new(stream) }
    }

    /// Returns whether this is one of the process's streams. A command of the UI must not use the terminal of
    /// `stead ui`.
    pub fn is_standard(&self) -> bool {
        self.is_standard
    }

    /// Returns whether the stream is a terminal.
    pub fn is_terminal(&self) -> bool {
        self.is_terminal
    }

    /// Creates a stream that discards its output.
    pub fn null() -> Self {
        Self::new(io::sink())
    }

    /// Writes bytes and flushes, so that readers of a pipe see them at once.
    pub fn write(&self, bytes: &[u8]) -> io::Result<()> {
        let mut writer = self.writer.lock();
        writer.write_all(bytes)?;
        writer.flush()
    }

    /// Supports `writeln!`, and ignores errors, so that an operation completes even if the stream is closed.
    pub fn write_fmt(&self, text: std::fmt::Arguments<'_>) {
        let _ = self.write(local_times(&text.to_string()).as_bytes());
    }

    /// Writes a line.
    pub fn line(&self, text: &str) -> io::Result<()> {
        self.write(format!("{}\n", local_times(text)).as_bytes())
    }
}
