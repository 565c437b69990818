//! `cp`: copies files and directories to and from containers, using `tar` in the container.

use std::fs;
use std::io::{self, Read};
use std::path::{Component, Path, PathBuf};

use serde_json::Value;
use stead_console::Out;
use tokio::io::{AsyncRead, AsyncWriteExt};
use tokio::task::JoinError;
use tokio_util::io::SyncIoBridge;

use crate::error::Error;
use crate::local_files::{Extractor, names_contents};
use crate::session::Session;
use crate::{pods, remote};

/// Flags of `cp`.
#[derive(Clone, Debug, clap::Args)]
pub struct Cp {
    /// Source: a local path, or [NAMESPACE/]POD:PATH; DIR/. copies the contents of DIR
    #[arg(value_name = "FROM")]
    from: String,
    /// Destination: a local path, or [NAMESPACE/]POD:PATH
    #[arg(value_name = "TO")]
    to: String,
    /// The container; by default the first one
    #[arg(short = 'c', long, value_name = "NAME")]
    container: Option<String>,
}

/// The source or destination of a copy.
#[derive(Debug, PartialEq, Eq)]
enum Spec<'a> {
    Local(&'a Path),
    Remote { namespace: Option<&'a str>, pod: &'a str, path: &'a str },
}

impl<'a> Spec<'a> {
    /// Parses `PATH` or `[NAMESPACE/]POD:PATH`. A local path with a colon needs the prefix `./`.
    fn parse(arg: &'a str) -> Result<Self, Error> {
        let Some((pod, path)) = arg.split_once(':').filter(|(pod, _)| !pod.starts_with(['.', '/'])) else {
            return Ok(Self::Local(Path::new(arg)));
        };
        let (namespace, pod) = match pod.split_once('/') {
            Some((namespace, pod)) => (Some(namespace), pod),
            None => (None, pod),
        };
        if pod.is_empty() || path.is_empty() || pod.contains('/') {
            return Err(Error::plain(format!("{arg:?} must be a local path, or [NAMESPACE/]POD:PATH")));
        }
        Ok(Self::Remote { namespace, pod, path })
    }
}

/// A container to run `tar` in.
struct RemoteContainer<'a> {
    session: &'a Session,
    pod: Value,
    container: String,
}

/// The size of the archive buffer, in bytes.
const BUFFER_SIZE: usize = 64 << 10;

impl Cp {
    pub(crate) async fn run(&self, session: &Session) -> Result<(), Error> {
        match (Spec::parse(&self.from)?, Spec::parse(&self.to)?) {
            (Spec::Local(from), Spec::Remote { namespace, pod, path }) => {
                let meta = fs::metadata(from)
                    .map_err(|e| Error::plain(format!("cannot copy {}: {e}", from.display())))?;
                let remote_container = self.resolve_container(session, namespace, pod).await?;
                remote_container.upload(from.to_owned(), path, meta.is_dir()).await
            }
            (Spec::Remote { namespace, pod, path }, Spec::Local(to)) => {
                self.resolve_container(session, namespace, pod).await?.download(path, to).await
            }
            (Spec::Local(_), Spec::Local(_)) => {
                Err(Error::plain("the source or the destination must be in a pod: [NAMESPACE/]POD:PATH"))
            }
            (Spec::Remote { .. }, Spec::Remote { .. }) => Err(Error::plain(
                "the source or the destination must be a local path: copy from pod to pod in two steps",
            )),
        }
    }

    async fn resolve_container<'a>(
        &self,
        session: &'a Session,
        namespace: Option<&str>,
        pod: &str,
    ) -> Result<RemoteContainer<'a>, Error> {
        let namespace = namespace.unwrap_or(&session.namespace);
        let url = session.resource("pods").await?.url(namespace, pod);
        let pod = session.api.get(&url).await?;
        let (container, notice) = pods::container(&pod, self.container.as_deref())?;
        if let Some(notice) = notice {
            session.eprintln(notice)?;
        }
        Ok(RemoteContainer { session, pod, container })
    }
}

impl RemoteContainer<'_> {
    /// Runs a command with the given stdin and stdout, and returns whether it succeeded.
    async fn pipe(
        &self,
        command: &[&str],
        input: impl AsyncRead + Unpin,
        output: impl AsyncFnMut(&[u8]) -> io::Result<()>,
    ) -> Result<bool, Error> {
        remote::pipe(self.session, (&self.pod, &self.container), command, input, output).await
    }

    /// Combines the results of the remote `tar` and the local archive task.
    fn finish(&self, succeeded: bool, local_result: Result<io::Result<()>, JoinError>) -> Result<(), Error> {
        if !succeeded {
            return Err(Error::plain(format!("tar in container {} has failed", self.container)));
        }
        local_result.map_err(|e| Error::plain(e.to_string()))?.map_err(Error::from)
    }

    async fn upload(&self, from: PathBuf, to: &str, is_dir: bool) -> Result<(), Error> {
        let own_name = match from.file_name() {
            Some(name) if !names_contents(&from.to_string_lossy()) => name.to_string_lossy().into_owned(),
            _ => String::new(),
        };
        // Copy into the destination if it is a directory, otherwise to that name.
        let to = to.trim_end_matches('/');
        let to = if to.is_empty() { "/" } else { to };
        let (dir, name) = match to.rsplit_once('/') {
            _ if self.pipe(&["test", "-d", to], tokio::io::empty(), async |_| Ok(())).await? => {
                (to, own_name)
            }
            Some(("", name)) => ("/", name.to_owned()),
            Some((dir, name)) => (dir, name.to_owned()),
            None => (".", to.to_owned()),
        };
        let (stdin, archive) = tokio::io::duplex(BUFFER_SIZE);
        let packing = tokio::task::spawn_blocking(move || -> io::Result<()> {
            let mut archive = tar::Builder::new(SyncIoBridge::new(stdin));
            archive.follow_symlinks(false);
            // Only GNU tar supports sparse files.
            archive.sparse(false);
            if is_dir {
                archive.append_dir_all(&name, &from)?;
            } else {
                archive.append_path_with_name(&from, &name)?;
            }
            archive.into_inner()?.shutdown()
        });
        // This consumes the reader, so the archive task fails instead of blocking if tar exits early.
        let unpacked = self.pipe(&["tar", "-xmf", "-", "-C", dir], archive, async |_| Ok(())).await;
        let packed = packing.await;
        self.finish(unpacked?, packed)
    }

    async fn download(&self, from: &str, to: &Path) -> Result<(), Error> {
        let (mut archive, stdout) = tokio::io::duplex(BUFFER_SIZE);
        let root = member_name(Path::new(from));
        let to = to.to_owned();
        let err = self.session.err.clone();
        let unpacking = tokio::task::spawn_blocking(move || {
            let mut output = SyncIoBridge::new(stdout);
            let unpacked = unpack(&mut output, &root, &to, &err);
            // Drain the stream, so that tar does not block.
            io::copy(&mut output, &mut io::sink()).and(unpacked)
        });
        let output = async |data: &[u8]| archive.write_all(data).await;
        let packed = self.pipe(&["tar", "cf", "-", from], tokio::io::empty(), output).await;
        drop(archive);
        let unpacked = unpacking.await;
        self.finish(packed?, unpacked)
    }
}

/// Returns the name under which tar stores a path: it removes a leading `/`, and everything up to the last `..`.
fn member_name(path: &Path) -> PathBuf {
    let mut name = PathBuf::new();
    for component in path.components() {
        match component {
            Component::Normal(part) => name.push(part),
            Component::CurDir => {}
            _ => name.clear(),
        }
    }
    name
}

/// Extracts the file `root`, or the contents of the directory `root`, to `to`. The archive is untrusted, so entries
/// outside `to` and links are skipped, as in kubectl.
fn unpack(archive: impl Read, root: &Path, to: &Path, err: &Out) -> io::Result<()> {
    let mut extractor = None;
    for entry in tar::Archive::new(archive).entries()? {
        let mut entry = entry?;
        let path = entry.path()?.into_owned();
        let name = path.strip_prefix(".").unwrap_or(&path);
        let relative = name.strip_prefix(root).unwrap_or(name);
        if !relative.components().all(|part| matches!(part, Component::Normal(_))) {
            err.line(&format!("warning: file {path:?} is outside target destination, skipping"))?;
            continue;
        }
        let is_file = entry.header().entry_type().is_file() || entry.header().entry_type().is_contiguous();
        if !is_file && !entry.header().entry_type().is_dir() {
            err.line(&format!("warning: skipping {path:?}: not a file or folder"))?;
            continue;
        }
        if is_file && relative.as_os_str().is_empty() {
            return write_single_file(&mut entry, root, to);
        }
        let extractor = match &mut extractor {
            Some(extractor) => extractor,
            None => {
                fs::create_dir_all(to)?;
                // The user has named the destination, so it may be a link.
                extractor.insert(Extractor::new(&to.canonicalize()?)?)
            }
        };
        if is_file {
            extract_file(extractor, relative, &mut entry)?;
        } else {
            extractor.directory(relative, None)?;
        }
    }
    Ok(())
}

fn extract_file(extractor: &mut Extractor, path: &Path, content: &mut impl Read) -> io::Result<()> {
    let mut file = extractor.file(path, None)?;
    io::copy(content, &mut file.content)?;
    extractor.commit(file)
}

/// Writes a file into the directory `to`, or else to that path, which may be `/dev/stdout`.
fn write_single_file(content: &mut impl Read, root: &Path, to: &Path) -> io::Result<()> {
    if to.is_dir() {
        let name = Path::new(root.file_name().unwrap_or_default());
        return extract_file(&mut Extractor::new(&to.canonicalize()?)?, name, content);
    }
    if let Some(dir) = to.parent() {
        fs::create_dir_all(dir)?;
    }
    io::copy(content, &mut fs::File::create(to)?).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_local_and_remote_paths() {
        let parse = |arg| Spec::parse(arg).map_err(|error| error.to_string());
        assert_eq!(parse("a/b"), Ok(Spec::Local(Path::new("a/b"))));
        assert_eq!(parse("./a:b"), Ok(Spec::Local(Path::new("./a:b"))));
        assert_eq!(parse("p:/x"), Ok(Spec::Remote { namespace: None, pod: "p", path: "/x" }));
        assert_eq!(parse("n/p:x"), Ok(Spec::Remote { namespace: Some("n"), pod: "p", path: "x" }));
        for wrong in ["p:", ":x", "a/b/c:x"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn unpack_prevents_path_traversal() {
        let dir = tempfile::tempdir().unwrap();
        let to = dir.path().join("to");
        let mut archive = tar::Builder::new(Vec::new());
        for path in ["data/a", "data/../../b", "data/sub/c"] {
            let mut header = tar::Header::new_gnu();
            header.set_size(1);
            header.set_entry_type(tar::EntryType::Regular);
            // Write the malicious path directly, because the tar crate rejects it.
            header.as_gnu_mut().unwrap().name[..path.len()].copy_from_slice(path.as_bytes());
            header.set_cksum();
            archive.append(&header, &b"x"[..]).unwrap();
        }
        let bytes = archive.into_inner().unwrap();
        unpack(bytes.as_slice(), Path::new("data"), &to, &Out::null()).unwrap();
        assert!(to.join("a").is_file() && to.join("sub/c").is_file());
        assert!(!dir.path().join("b").exists() && std::fs::read_dir(dir.path()).unwrap().count() == 1);
    }
}
