//! Merges all sources into the effective settings, and saves flags for the next start.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use clap::Arg;
use datadir::{Instance, files};
use images::Mirror;

use super::file::{self, UnknownSettings};
use super::{
    ALL, CONFIG, NODE_NAME, POD_CIDR, RawSettings, SERVICE_CIDR, Settings, file_setting_names, flags,
    setting_names,
};
use crate::state;

/// The settings file for the default data directory.
const DEFAULT_FILE: &str = "/etc/stead/stead.yaml";

/// The effective settings and their sources.
#[derive(Debug)]
pub struct EffectiveSettings {
    /// Each setting from the source with the highest precedence.
    pub settings: Settings,
    flags: RawSettings,
    file: Option<(PathBuf, RawSettings)>,
    saved: RawSettings,
    /// The values of `--forget`.
    pub(super) forgotten: Vec<String>,
}

impl EffectiveSettings {
    /// Resolves the settings for a start with `flags`. The data directory need not exist yet.
    ///
    /// # Errors
    ///
    /// Fails if a file is invalid, reporting the line, the value and the fix.
    pub fn resolve(flags: &RawSettings, data_dir: &Path, forget: &[String]) -> Result<Self> {
        let mut flags = flags.clone();
        flags.make_paths_absolute(Path::new(""))?;
        // A missing or inaccessible directory is reported later, when it is opened.
        let mut saved = Instance::find(data_dir)
            .map_or_else(|_| Ok(RawSettings::default()), |instance| load_saved(&instance))?;
        saved.0.retain(|name, _| !forget.contains(name) && !forget.iter().any(|name| name == ALL));
        let explicit = flags.0.get(CONFIG).or_else(|| saved.0.get(CONFIG)).and_then(|path| path.first());
        let default_path =
            stead_console::advice::is_default_data_dir(data_dir).then_some(Path::new(DEFAULT_FILE));
        let file = settings_file(explicit.map(Path::new), default_path)?;
        Ok(Self { forgotten: forget.to_vec(), ..Self::merge(flags, file, saved)? })
    }

    fn merge(flags: RawSettings, file: Option<(PathBuf, RawSettings)>, saved: RawSettings) -> Result<Self> {
        let mut merged = saved.clone();
        merged.0.extend(file.iter().flat_map(|(_, raw)| raw.0.clone()));
        merged.0.extend(flags.0.clone());
        // Every value was validated earlier, so an error means that this release no longer accepts it.
        let settings = merged.parse().map_err(|error| anyhow::anyhow!("{}", file::reason(&error)))?;
        Ok(Self { settings, flags, file, saved, forgotten: Vec::new() })
    }

    /// Returns the flags of this start, with absolute paths.
    pub fn flags(&self) -> &RawSettings {
        &self.flags
    }

    /// Returns whether a flag or the file sets the service CIDR, as opposed to a saved value.
    pub fn is_service_cidr_chosen(&self) -> bool {
        let file = self.file.iter().map(|(_, raw)| raw);
        file.chain([&self.flags]).any(|raw| raw.0.contains_key(SERVICE_CIDR))
    }

    /// Returns whether `name` is the only flag that differs from the last start.
    pub fn changes_only(&self, name: &str) -> bool {
        self.flags.0.keys().filter(|flag| self.is_changed_flag(flag)).eq([name])
    }

    /// Returns whether the flag `name` is given, and differs from the last start.
    pub(super) fn is_changed_flag(&self, name: &str) -> bool {
        let previous = self.saved.0.get(name).or_else(|| self.file.as_ref()?.1.0.get(name));
        self.flags.has(name) && previous != self.flags.0.get(name)
    }

    /// Returns a warning for each repeatable flag whose new values replace earlier ones.
    pub fn dropped_values(&self) -> Vec<String> {
        let lists = flags().into_iter().filter(|flag| matches!(flag.get_action(), clap::ArgAction::Append));
        let warnings = lists.filter_map(|flag| {
            let name = flag.get_long()?;
            let new = self.flags.0.get(name)?;
            let old = self.file.as_ref().and_then(|(_, raw)| raw.0.get(name)).or(self.saved.0.get(name))?;
            let dropped: Vec<_> = old.iter().filter(|value| !new.contains(value)).map(|value| redact_credentials(value)).collect();
            (!dropped.is_empty()).then(|| format!("--{name} replaces its earlier values, and drops {}: repeat the flag for each value to keep", dropped.join(", ")))
        });
        warnings.collect()
    }

    /// Returns whether the pod CIDR was set, now or at an earlier start.
    pub fn is_pod_cidr_known(&self) -> bool {
        let file = self.file.iter().map(|(_, raw)| raw);
        file.chain([&self.flags, &self.saved]).any(|raw| raw.has(POD_CIDR))
    }

    /// Returns the non-default settings and their sources on one line, or `None` if there are none.
    pub fn summary(&self) -> Option<String> {
        let file = self.file.as_ref().map(|(path, raw)| (raw, path.display().to_string()));
        let sources: Vec<(&RawSettings, String)> = std::iter::once((&self.flags, "flag".to_owned()))
            .chain(file)
            .chain([(&self.saved, "flag of an earlier start".to_owned())])
            .collect();
        let entries = flags().into_iter().filter_map(|flag| {
            // Omit the node name, which is always set and never changes.
            let name = flag.get_long().filter(|name| *name != NODE_NAME)?;
            let (values, source) =
                sources.iter().find_map(|(raw, source)| raw.0.get(name).map(|values| (values, source)))?;
            let value = values.iter().map(|value| redact_credentials(value)).collect::<Vec<_>>().join(",");
            let value = if value.is_empty() { "\"\"".to_owned() } else { value };
            (!is_default(&flag, values)).then(|| format!("{name} {value} ({source})"))
        });
        let entries: Vec<String> = entries.collect();
        (!entries.is_empty()).then(|| format!("settings besides the defaults: {}", entries.join("; ")))
    }

    /// Saves the flags for the next start.
    pub fn save(&self, instance: &Instance) -> Result<()> {
        let next = self.to_persist();
        let path = instance.settings();
        if !next.0.is_empty() {
            return files::replace(&path, &file::write(&next), 0o600);
        }
        match std::fs::remove_file(&path) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(error).with_context(|| format!("cannot remove {}", path.display()))
            }
            _ => Ok(()),
        }
    }

    /// Returns the flags to save: current and earlier ones, unless they are defaults or the file overrides an earlier
    /// one.
    fn to_persist(&self) -> RawSettings {
        let in_file = |name: &String| self.file.as_ref().is_some_and(|(_, raw)| raw.0.contains_key(name));
        let mut next = self.saved.clone();
        next.0.retain(|name, _| !in_file(name));
        next.0.extend(self.flags.clone().without_ipv6_ranges().0);
        for flag in flags() {
            let name = flag.get_long().unwrap_or_default();
            let is_default = next.0.get(name).is_some_and(|values| is_default(&flag, values));
            // These are stored in separate files. Two of the files exist only with a
            // node.
            let has_file = [state::FLAG_NAMES.as_slice(), &[SERVICE_CIDR]].concat().contains(&name)
                || !self.settings.no_node && [NODE_NAME, POD_CIDR].contains(&name);
            if is_default || has_file {
                next.0.remove(name);
            }
        }
        next
    }
}

/// Returns the registry mirrors configured for an instance.
///
/// # Errors
///
/// Fails if its settings are invalid.
pub fn mirrors(instance: &Instance) -> Result<Vec<Mirror>> {
    Ok(EffectiveSettings::resolve(&RawSettings::default(), &instance.dir, &[])?.settings.registry_mirror)
}

/// Returns the path and contents of the settings file: the explicit one, which must exist, or else the default.
fn settings_file(
    explicit: Option<&Path>,
    default_path: Option<&Path>,
) -> Result<Option<(PathBuf, RawSettings)>> {
    let Some(path) = explicit.or(default_path) else { return Ok(None) };
    let raw = file::read(path, &file_setting_names(), UnknownSettings::Reject)?;
    if raw.is_none() && explicit.is_some() {
        bail!(
            "there is no settings file {}: specify one with --config FILE, or stop using it with --forget \
             config",
            path.display()
        );
    }
    let Some(mut raw) = raw else { return Ok(None) };
    raw.make_paths_absolute(path.parent().unwrap_or(path))?;
    Ok(Some((path.to_owned(), raw)))
}

/// Loads the flags saved by earlier starts.
fn load_saved(instance: &Instance) -> Result<RawSettings> {
    let raw = file::read(&instance.settings(), &setting_names(), UnknownSettings::Ignore)?;
    let mut raw = raw.unwrap_or_default();
    raw.set(POD_CIDR, instance.pod_cidr()?.map(|range| range.to_string()));
    raw.set(SERVICE_CIDR, instance.service_cidr()?.map(|range| range.to_string()));
    raw.set(NODE_NAME, instance.node_name()?);
    Ok(raw)
}

/// Redacts the credentials in a URL for logging.
pub(super) fn redact_credentials(value: &str) -> String {
    match value.split_once("://") {
        Some((scheme, rest)) if rest.contains('@') => {
            format!("{scheme}://…@{}", rest.rsplit_once('@').map_or(rest, |(_, host)| host))
        }
        _ => value.to_owned(),
    }
}

fn is_default(flag: &Arg, values: &[String]) -> bool {
    let defaults = flag.get_default_values();
    defaults.len() == values.len()
        && defaults.iter().zip(values).all(|(default, value)| default == value.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeatable_flag_names_the_values_that_it_drops() {
        let dir = tempfile::tempdir().unwrap();
        let instance = Instance::open(dir.path()).unwrap();
        let start = |paths: &[&str]| {
            let mut raw = RawSettings::default();
            raw.0.insert("volume-path".to_owned(), paths.iter().map(ToString::to_string).collect());
            let effective = EffectiveSettings::resolve(&raw, &instance.dir, &[]).unwrap();
            effective.save(&instance).unwrap();
            effective.dropped_values().concat()
        };
        assert_eq!(start(&["/ssd"]), "");
        assert_eq!(start(&["/ssd", "/hdd"]), "");
        assert!(start(&["/hdd"]).contains("drops /ssd: "));
    }
}
