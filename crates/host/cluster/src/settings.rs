//! The settings of an instance, such as its listen address, CIDRs and registry mirrors.
//!
//! There are four sources, in order of precedence: the flags of `stead up`, the settings file, flags saved from earlier
//! starts, and the defaults. All use the flags' names and values, so one parser reads them, and a new setting is one
//! field of [`Settings`].

mod audit;
mod effective;
mod file;
mod pressure;
mod ranges;
mod restore;
mod shared;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Args, FromArgMatches};
use images::Mirror;
use network::Transport;
use plan_core::scheduling::sysctls::SysctlPattern;
use plan_core::storage::parameters::normalize_path;

use self::audit::AuditSettings;
pub use self::effective::{EffectiveSettings, mirrors};
use self::pressure::Pressure;
pub use self::ranges::Ranges;
pub use self::restore::{export, import};
pub use self::shared::{Publisher, SharedFlags, change_links, effective_alert_delay};
use crate::addresses::AddressSettings;
use crate::state;

/// The flag that selects a settings file. It cannot be set in the file itself.
const CONFIG: &str = "config";
const NODE_NAME: &str = "node-name";
const POD_CIDR: &str = "pod-cidr";
const SERVICE_CIDR: &str = "service-cidr";
/// The `--forget` value that clears all settings that can be cleared.
const ALL: &str = "all";

/// The settings of an instance, as flags of `stead up`.
#[derive(Clone, Debug, clap::Args)]
pub struct Settings {
    /// The flags as they were given.
    // Must be the first field: parsing the others removes their values from the matches.
    #[command(flatten)]
    pub raw: RawSettings,
    /// Settings file (default: /etc/stead/stead.yaml for the default data directory)
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Address and port of the API; `[::]:6443` means all addresses of both IP families
    #[arg(long, value_name = "ADDR:PORT", default_value = "127.0.0.1:6443", value_parser = parse_address)]
    pub listen: SocketAddr,
    /// Node name (default: the hostname)
    #[arg(long, value_name = "NAME")]
    pub node_name: Option<String>,
    /// Address at which other nodes reach this one (default: the API's listen address, or the local address used to
    /// reach the server)
    #[arg(long, value_name = "ADDR", value_parser = parse_node_ip)]
    pub node_ip: Option<IpAddr>,
    /// Run only the control plane: nodes register through the API
    #[arg(
        long,
        value_name = "true|false",
        num_args = 0..=1,
        require_equals = true,
        default_value = "false",
        default_missing_value = "true",
        value_parser = parse_bool,
        action = clap::ArgAction::Set,
        hide_default_value = true
    )]
    pub no_node: bool,
    /// ID of this machine at its cloud provider, for CSI drivers (the Node's spec.providerID)
    #[arg(long, value_name = "ID", value_parser = provider_id)]
    pub provider_id: Option<String>,
    /// Address range of pods: IPv4, and optionally IPv6 after a comma
    #[arg(long, value_name = "CIDR", default_value = "10.42.0.0/16", value_parser = Ranges::parse_pods)]
    pub pod_cidr: Ranges,
    /// Address range of services: IPv4, and optionally IPv6 after a comma, which makes the cluster dual stack
    #[arg(long, value_name = "CIDR", default_value = "10.43.0.0/16", value_parser = Ranges::parse_services)]
    pub service_cidr: Ranges,
    /// Pod network backend between nodes: wireguard (encrypted), vxlan, or routes (nodes on the same network)
    #[arg(long, value_name = "HOW")]
    pub links: Option<Transport>,
    /// Additional address and port to serve DNS on, for use by the host
    #[arg(long, value_name = "ADDR:PORT", value_parser = parse_address)]
    pub dns_listen: Option<SocketAddr>,
    /// Port at the node's address for Prometheus and other clients of the kubelet API; 0 disables it
    #[arg(long, value_name = "PORT", default_value = "10250", value_parser = parse_port)]
    pub kubelet_port: u16,
    /// Mirror to try first for a registry's images
    #[arg(long, value_name = "HOST=URL")]
    pub registry_mirror: Vec<Mirror>,
    /// Directory on another disk that a StorageClass may name in parameters.path; can be repeated
    #[arg(long, value_name = "DIR", value_parser = |path: &str| normalize_path(path).map(PathBuf::from))]
    pub volume_path: Vec<PathBuf>,
    /// The names and floating addresses of the cluster.
    #[command(flatten)]
    pub addresses: AddressSettings,
    /// The other settings that apply to the whole cluster.
    #[command(flatten)]
    pub shared: SharedFlags,
    /// The location of the state.
    #[command(flatten)]
    pub store: state::Flags,
    /// The eviction and image garbage collection thresholds.
    #[command(flatten)]
    pub pressure: Pressure,
    /// The location and limits of the audit log.
    #[command(flatten)]
    pub audit: AuditSettings,
    /// Kernel parameters that pods may set besides the safe ones; a trailing * matches any ending (kernel.msg*)
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    pub allowed_unsafe_sysctls: Vec<SysctlPattern>,
    /// Start on a host that enforces SELinux, although containers and volumes get no labels
    #[arg(long, value_name = "MODE", value_parser = ["unconfined"])]
    pub selinux: Option<String>,
    /// OCI runtime for a RuntimeClass handler, with any arguments after the path; can be repeated (default: runc and
    /// crun, if they are on the PATH)
    #[arg(long, value_name = "NAME=PATH")]
    pub runtime_handler: Vec<node::OciRuntime>,
    /// Stop this node's pods when it has been out of contact with the API this long (e.g. 30s), so that they can run
    /// elsewhere
    #[arg(long, value_name = "TIME", value_parser = fence_after)]
    pub fence_after: Option<Duration>,
    /// Time without heartbeats after which another server replaces the leader; use the same on all servers
    #[arg(long, value_name = "TIME", default_value = "2s", value_parser = election_timeout)]
    pub election_timeout: Duration,
    /// Time for which a problem must persist before its alert fires; servers without this flag inherit it
    #[arg(long, value_name = "TIME", default_value = "1m", value_parser = alert_delay)]
    pub alert_delay: Duration,
}

/// Parses `--fence-after`. The minimum spans a few lease renewals, so that a brief outage does not stop pods.
fn fence_after(text: &str) -> Result<Duration, &'static str> {
    parse_time(text).filter(|time| time.as_secs() >= 10).ok_or("write a time of 10s or more, like 30s or 2m")
}

fn election_timeout(text: &str) -> Result<Duration, &'static str> {
    let allowed = store::ELECTION_TIMEOUT..=Duration::from_mins(1);
    parse_time(text).filter(|time| allowed.contains(time)).ok_or("write a time from 2s to 1m, like 5s")
}

fn alert_delay(text: &str) -> Result<Duration, &'static str> {
    let allowed = Duration::from_secs(1)..=Duration::from_hours(1);
    parse_time(text).filter(|time| allowed.contains(time)).ok_or("write a time from 1s to 1h, like 5m")
}

/// Parses `--provider-id`. The ID cannot be corrected later, so this rejects the result of an unset shell variable.
fn provider_id(text: &str) -> Result<String, &'static str> {
    if text.is_empty() || text.ends_with('/') || text.contains(char::is_whitespace) {
        return Err("write the whole ID, without spaces, like aws:///eu-west-1a/i-0123456789abcdef0");
    }
    Ok(text.to_owned())
}

/// Parses a duration of whole seconds, in which nodes publish it.
fn parse_time(text: &str) -> Option<Duration> {
    let time = Duration::try_from(apimachinery::duration::parse(text)?).ok()?;
    (time.subsec_nanos() == 0).then_some(time)
}

fn parse_address(text: &str) -> Result<SocketAddr, &'static str> {
    let mut address: SocketAddr = text.parse().map_err(|_| match text.matches(':').count() {
        0 | 1 => "write an IP address and a port, like 127.0.0.1:6443",
        _ => "write an IPv6 address in brackets and a port, like [2001:db8::1]:6443",
    })?;
    address.set_ip(address.ip().to_canonical());
    Ok(address)
}

fn parse_node_ip(text: &str) -> Result<IpAddr, &'static str> {
    match text.parse().map(|ip: IpAddr| ip.to_canonical()) {
        Ok(IpAddr::V6(ip)) if ip.is_unicast_link_local() || ip.is_unspecified() || ip.is_multicast() => {
            Err("write a global or unique local address, like 2001:db8::1")
        }
        Ok(ip) => Ok(ip),
        Err(_) => {
            Err("write one IP address, like 10.0.0.1 or 2001:db8::1; that of the other family is detected")
        }
    }
}

fn parse_port(text: &str) -> Result<u16, &'static str> {
    text.parse().map_err(|_| "write a port from 1 to 65535, or 0 to disable it")
}

fn parse_bool(text: &str) -> Result<bool, &'static str> {
    text.parse().map_err(|_| "write true or false")
}

/// All settings, as flags.
fn flags() -> Vec<Arg> {
    Settings::augment_args(clap::Command::new("up")).get_arguments().cloned().collect()
}

/// The names of all settings.
fn setting_names() -> Vec<String> {
    flags().iter().filter_map(|flag| flag.get_long().map(str::to_owned)).collect()
}

/// Returns the settings that a settings file may contain.
fn file_setting_names() -> Vec<String> {
    setting_names().into_iter().filter(|name| name != CONFIG).collect()
}

/// Parses a name for `stead up --forget`. The node name is excluded because volumes are bound to it, and so are the
/// store settings.
pub fn parse_forget_name(name: &str) -> Result<String, String> {
    let mut known = setting_names();
    known.retain(|name| name != NODE_NAME && !state::FLAG_NAMES.contains(&name.as_str()));
    known.push(ALL.to_owned());
    if known.iter().any(|known| known == name) {
        return Ok(name.to_owned());
    }
    Err(format!("write {}", known.join(", ")))
}

/// The unparsed values from one source of settings, by flag name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RawSettings(BTreeMap<String, Vec<String>>);

impl FromArgMatches for RawSettings {
    /// Collects the flags given on the command line, without defaults.
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let values = |flag: &Arg| {
            let id = flag.get_id().as_str();
            let is_explicit = matches.value_source(id) == Some(ValueSource::CommandLine);
            let raw_values = matches.get_raw(id).filter(|_| is_explicit)?;
            Some((flag.get_long()?.to_owned(), raw_values.map(|raw| raw.to_string_lossy().into()).collect()))
        };
        Ok(Self(flags().iter().filter_map(values).collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Args for RawSettings {
    fn augment_args(command: clap::Command) -> clap::Command {
        command
    }

    fn augment_args_for_update(command: clap::Command) -> clap::Command {
        command
    }
}

impl RawSettings {
    /// Returns whether this source sets `name`.
    pub fn has(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    /// Returns the names and values that this source sets. They may contain credentials.
    pub fn values(&self) -> &BTreeMap<String, Vec<String>> {
        &self.0
    }

    /// Parses the raw values into settings.
    fn parse(&self) -> Result<Settings, clap::Error> {
        let flag = |name: &str, value: &String| format!("--{name}={value}");
        let flags =
            self.0.iter().flat_map(|(name, values)| values.iter().map(move |value| flag(name, value)));
        let command = Settings::augment_args(clap::Command::new("up").no_binary_name(true));
        Settings::from_arg_matches(&command.try_get_matches_from(flags)?)
    }

    /// Resolves the paths of files against `base`, because the next start may have a different working directory.
    fn make_paths_absolute(&mut self, base: &Path) -> std::io::Result<()> {
        let files = shared::SETTINGS.iter().filter(|setting| setting.is_file()).map(|setting| setting.flag);
        for name in files.chain([CONFIG]) {
            for path in self.0.get_mut(name).into_iter().flatten() {
                *path = std::path::absolute(base.join(&path))?.display().to_string();
            }
        }
        Ok(())
    }

    /// Omits the IPv6 ranges, which the API and [`crate::dual_stack`] keep.
    fn without_ipv6_ranges(mut self) -> Self {
        for name in [POD_CIDR, SERVICE_CIDR] {
            for value in self.0.get_mut(name).into_iter().flatten() {
                value.truncate(value.find(',').unwrap_or(value.len()));
            }
        }
        self
    }

    /// Sets `name`, replacing any earlier value.
    pub fn set(&mut self, name: &str, value: Option<String>) {
        if let Some(value) = value {
            self.0.insert(name.to_owned(), vec![value]);
        }
    }
}

#[cfg(test)]
mod tests;
