//! Selects the server and connects to it.

mod local;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use kube::config::{KubeConfigOptions, Kubeconfig, KubeconfigError};
use outbound::Route;
use stead_console::Out;
use stead_console::advice::{DEFAULT_DATA_DIR, command_line};

pub use self::local::LocalTarget;
use crate::api::Api;
use crate::command_flags::CommandFlags;
use crate::error::Error;
use crate::session::Session;

static IS_CLIENT_ONLY: AtomicBool = AtomicBool::new(false);

/// Declares that this program cannot run a server. The default kubeconfig is then kubectl's, and errors do not advise
/// `stead up`.
pub fn set_client_only() {
    IS_CLIENT_ONLY.store(true, Ordering::Relaxed);
}

pub(crate) fn is_client_only() -> bool {
    IS_CLIENT_ONLY.load(Ordering::Relaxed)
}

/// Flags that select the stead instance or cluster, and the namespace.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct Connection {
    /// Data directory of the stead instance to use
    #[arg(long, global = true, value_name = "DIR", help_heading = "Global options")]
    data_dir: Option<PathBuf>,
    /// Path to the kubeconfig file to use
    #[arg(long, global = true, value_name = "FILE", help_heading = "Global options")]
    kubeconfig: Option<PathBuf>,
    /// The context of the kubeconfig to use
    #[arg(long, global = true, value_name = "NAME", help_heading = "Global options")]
    context: Option<String>,
    /// The namespace to work in
    #[arg(short = 'n', long, global = true, value_name = "NAMESPACE", help_heading = "Global options")]
    namespace: Option<String>,
    /// Act as this user
    #[arg(long = "as", global = true, value_name = "USER", help_heading = "Global options")]
    impersonate: Option<String>,
    /// Act as a member of this group; can be repeated
    #[arg(
        long = "as-group",
        global = true,
        value_name = "GROUP",
        requires = "impersonate",
        help_heading = "Global options"
    )]
    impersonate_groups: Vec<String>,
}

/// The origin of the kubeconfig, used in error messages.
enum Source {
    DataDir(PathBuf),
    File(PathBuf),
    Environment(Box<Kubeconfig>),
}

impl Connection {
    /// Creates connection options with only a kubeconfig path.
    pub(crate) fn from_kubeconfig(path: &Path) -> Self {
        Self { kubeconfig: Some(path.to_owned()), ..Self::default() }
    }

    /// Sets the kubeconfig context, for `move`.
    #[cfg(target_os = "linux")]
    pub(crate) fn in_context(self, context: Option<String>) -> Self {
        Self { context, ..self }
    }

    /// Creates connection options from an unparsed command line. `value` looks up an argument by name.
    pub(crate) fn from_raw_flags<'a>(value: impl Fn(&'static str) -> Option<&'a str>) -> Self {
        let text = |name| value(name).map(str::to_owned);
        // The shell has not expanded `~` yet.
        let path = |name| {
            let (path, home) = (value(name)?, std::env::home_dir());
            Some(match (path.strip_prefix("~/"), home) {
                (Some(relative), Some(home)) => home.join(relative),
                _ => PathBuf::from(path),
            })
        };
        Self {
            data_dir: path("data_dir"),
            kubeconfig: path("kubeconfig"),
            context: text("context"),
            namespace: text("namespace"),
            impersonate: text("impersonate"),
            impersonate_groups: Vec::new(),
        }
    }

    /// Returns `--namespace`.
    pub fn namespace(&self) -> Option<&str> {
        self.namespace.as_deref()
    }

    /// Returns a client of the selected cluster and the namespace to work in, without sending a request.
    ///
    /// # Errors
    ///
    /// Fails if the kubeconfig is missing or unusable.
    pub async fn client(&self) -> anyhow::Result<(kube::Client, String)> {
        let session = self.open(Out::null(), Out::stderr()).await?;
        Ok((session.api.client().clone(), session.namespace.clone()))
    }

    /// Returns `--data-dir` or the default data directory.
    pub fn data_dir(&self) -> PathBuf {
        self.data_dir.clone().unwrap_or_else(|| PathBuf::from(DEFAULT_DATA_DIR))
    }

    /// Returns the data directory of an existing instance. Without `--data-dir`, this is the kubeconfig's directory if
    /// `is_data_dir` accepts it.
    fn known_data_dir(&self, is_data_dir: impl Fn(&Path) -> bool) -> PathBuf {
        let first_of = |paths: OsString| std::env::split_paths(&paths).next();
        let specified = self.kubeconfig.clone().or_else(|| std::env::var_os("KUBECONFIG").and_then(first_of));
        // Resolve symlinks, since ~/.kube/config may be one.
        let dir_path = specified.and_then(|path| path.canonicalize().ok()?.parent().map(Path::to_owned));
        match dir_path.filter(|dir| self.data_dir.is_none() && is_data_dir(dir)) {
            Some(dir) => dir,
            None => self.data_dir(),
        }
    }

    /// Fails if `--data-dir` and `--kubeconfig` may select different clusters or users.
    fn reject_conflict(&self) -> anyhow::Result<()> {
        let (Some(dir), Some(file)) = (&self.data_dir, &self.kubeconfig) else { return Ok(()) };
        let own = dir.join("kubeconfig");
        let is_own = *file == own
            || file.canonicalize().is_ok_and(|file| own.canonicalize().is_ok_and(|own| own == file));
        anyhow::ensure!(
            is_own,
            "--data-dir {} and --kubeconfig {} each select a cluster: pass only one of them",
            dir.display(),
            file.display()
        );
        Ok(())
    }

    /// Loads the kubeconfig and creates a session, without sending a request.
    ///
    /// # Errors
    ///
    /// Fails if the kubeconfig is missing or unusable.
    pub(crate) async fn open(&self, out: Out, err: Out) -> Result<Session, Error> {
        self.reject_conflict().map_err(|error| Error::plain(error.to_string()))?;
        let source = self.source()?;
        let start_command = command_line("up", &self.data_dir_of(&source));
        let flags = self.command_flags(&source);
        let is_local = matches!(source, Source::DataDir(_));
        let kubeconfig = match source {
            Source::DataDir(dir) => read(&dir.join("kubeconfig"), |reason| Error::NotRunning {
                cause: reason,
                start_command: start_command.clone(),
            })?,
            Source::File(path) => {
                read(&path, |reason| Error::plain(format!("{reason}: name the right one with --kubeconfig")))?
            }
            Source::Environment(kubeconfig) => *kubeconfig,
        };
        let context = self.context.clone().or_else(|| kubeconfig.current_context.clone());
        let options = KubeConfigOptions { context: self.context.clone(), ..KubeConfigOptions::default() };
        let mut config = outbound::load_kubeconfig(kubeconfig, &options)
            .await
            .map_err(|e| Error::plain(format!("cannot use the kubeconfig: {e}")))?;
        if let Some(user) = &self.impersonate {
            config.auth_info.impersonate = Some(user.clone());
            config.auth_info.impersonate_groups = Some(self.impersonate_groups.clone());
        }
        let flags = flags.in_context(self.context.as_deref(), &config.default_namespace);
        let namespace = self.namespace.clone().unwrap_or_else(|| config.default_namespace.clone());
        let server = config.cluster_url.to_string();
        let route = if is_local && config.proxy_url.is_none() {
            Route::within_cluster(&server)
        } else {
            Route::for_config(&config).map_err(|e| Error::plain(e.to_string()))?
        };
        let client = outbound::kube_client(config, route)
            .map_err(|e| Error::plain(format!("cannot use the kubeconfig: {e}")))?;
        let api = Api::new(client, server.trim_end_matches('/').to_owned(), start_command, err.clone());
        let mut session = Session::new(api, namespace, self.namespace.is_some(), flags, out, err);
        session.context = context.unwrap_or_default();
        Ok(session)
    }

    /// Returns the data directory of the target instance, which may be inferred from the kubeconfig's path.
    fn data_dir_of(&self, source: &Source) -> PathBuf {
        match source {
            Source::DataDir(dir) => dir.clone(),
            Source::File(_) | Source::Environment(_) => {
                self.known_data_dir(|dir| dir.join("state.redb").exists())
            }
        }
    }

    fn command_flags(&self, source: &Source) -> CommandFlags {
        match source {
            Source::DataDir(dir) => CommandFlags::for_data_dir(dir, self.data_dir.is_some()),
            Source::File(path) => CommandFlags::for_kubeconfig(Some(path), &self.data_dir_of(source)),
            Source::Environment(_) => CommandFlags::for_kubeconfig(None, &self.data_dir_of(source)),
        }
    }

    fn source(&self) -> Result<Source, Error> {
        if let Some(dir) = &self.data_dir {
            return Ok(Source::DataDir(dir.clone()));
        }
        if let Some(path) = &self.kubeconfig {
            return Ok(Source::File(path.clone()));
        }
        let specified = kubeconfig_from_env()
            .map_err(|e| Error::plain(format!("cannot use the files in KUBECONFIG: {}", first_line(&e))))?;
        Ok(match specified {
            Some(kubeconfig) => Source::Environment(Box::new(kubeconfig)),
            None if is_client_only() => Source::Environment(Box::new(kubeconfig_from_home()?)),
            None => Source::DataDir(PathBuf::from(DEFAULT_DATA_DIR)),
        })
    }
}

/// Loads and merges the files in `KUBECONFIG`. Like kubectl, skips missing files in a list.
fn kubeconfig_from_env() -> Result<Option<Kubeconfig>, KubeconfigError> {
    let Some(list) = std::env::var_os("KUBECONFIG").filter(|list| !list.is_empty()) else { return Ok(None) };
    let paths: Vec<PathBuf> =
        std::env::split_paths(&list).filter(|path| !path.as_os_str().is_empty()).collect();
    let existing = paths.iter().filter(|path| paths.len() == 1 || path.exists());
    let mut merged = None;
    for path in existing {
        let next = Kubeconfig::read_from(path)?;
        merged = Some(match merged {
            None => next,
            Some(before) => Kubeconfig::merge(before, next)?,
        });
    }
    Ok(merged)
}

/// Loads `~/.kube/config`. As in kubectl, `KUBECONFIG` replaces it even if none of its files exists.
fn kubeconfig_from_home() -> Result<Kubeconfig, Error> {
    if std::env::var_os("KUBECONFIG").is_some_and(|list| !list.is_empty()) {
        return Err(Error::NoKubeconfig("none of the files in KUBECONFIG exists".to_owned()));
    }
    let home = std::env::home_dir().ok_or_else(|| Error::NoKubeconfig("HOME is not set".to_owned()))?;
    read(&home.join(".kube/config"), Error::NoKubeconfig)
}

fn read(path: &Path, missing: impl FnOnce(String) -> Error) -> Result<Kubeconfig, Error> {
    if let Err(error) = std::fs::File::open(path) {
        let display = path.display();
        return Err(match error.kind() {
            std::io::ErrorKind::NotFound => missing(format!("there is no {display}")),
            std::io::ErrorKind::PermissionDenied => Error::plain(format!(
                "cannot read {display}: permission denied; run as its owner (sudo), or pass a copy with \
                 --kubeconfig"
            )),
            _ => Error::plain(format!("cannot read {display}: {error}")),
        });
    }
    Kubeconfig::read_from(path)
        .map_err(|e| Error::plain(format!("cannot use {}: {}", path.display(), first_line(&e))))
}

/// Returns the first line of an error, omitting the source excerpt that follows.
fn first_line(error: &dyn std::error::Error) -> String {
    error.to_string().lines().next().unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn missing_kubeconfig_in_data_dir_suggests_stead_up() {
        let dir = tempfile::tempdir().expect("a directory");
        let connection = Connection { data_dir: Some(dir.path().to_owned()), ..Connection::default() };
        let error =
            connection.open(Out::null(), Out::null()).await.err().expect("no stead there").to_string();
        let dir_path = dir.path().display();
        assert_eq!(
            error,
            format!(
                "error: stead is not running: there is no {dir_path}/kubeconfig; start it with `stead up --data-dir {dir_path}`"
            )
        );
    }

    #[test]
    fn start_hint_uses_data_dir_containing_kubeconfig() {
        let dir = tempfile::tempdir().expect("a directory");
        let dir_path = dir.path().canonicalize().expect("a directory");
        std::fs::write(dir_path.join("state.redb"), "").expect("written");
        std::fs::write(dir_path.join("kubeconfig"), "").expect("written");
        let connection = Connection::from_kubeconfig(&dir_path.join("kubeconfig"));
        let source = connection.source().expect("a file");
        assert_eq!(connection.data_dir_of(&source), dir_path);
    }

    #[test]
    fn data_dir_is_inferred_from_kubeconfig_path() {
        let dir = tempfile::tempdir().expect("a directory");
        let dir_path = dir.path().canonicalize().expect("a directory");
        std::fs::write(dir_path.join("kubeconfig"), "").expect("written");
        let connection = Connection::from_kubeconfig(&dir_path.join("kubeconfig"));
        assert_eq!(connection.known_data_dir(|dir| dir == dir_path), dir_path);
        assert_eq!(connection.known_data_dir(|_| false), Path::new(DEFAULT_DATA_DIR));
        let specified = Connection { data_dir: Some("/elsewhere".into()), ..connection };
        assert_eq!(specified.known_data_dir(|_| true), Path::new("/elsewhere"));
    }

    #[tokio::test]
    async fn missing_kubeconfig_error_mentions_flag() {
        let connection = Connection { kubeconfig: Some("/no/such/file".into()), ..Connection::default() };
        let error = connection.open(Out::null(), Out::null()).await.err().expect("no file").to_string();
        assert_eq!(error, "error: there is no /no/such/file: name the right one with --kubeconfig");
    }

    #[tokio::test]
    async fn invalid_kubeconfig_error_is_one_line() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(file.path(), "nonsense\n").expect("written");
        let connection = Connection::from_kubeconfig(file.path());
        let error = connection.open(Out::null(), Out::null()).await.err().expect("nonsense").to_string();
        assert!(error.starts_with(&format!("error: cannot use {}: ", file.path().display())), "{error}");
        assert_eq!(error.lines().count(), 1, "{error}");
    }
}
