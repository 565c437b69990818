//! Platform matching for image indexes, following containerd's `platforms.Default`.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::go_json;

/// The platform that an image was built for.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Platform {
    #[serde(default)]
    os: String,
    #[serde(default)]
    architecture: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    variant: Option<String>,
}

impl Platform {
    /// Returns the platform that an image's configuration declares, if any, without its variant.
    pub(crate) fn of_config(config: &[u8]) -> Option<Self> {
        let platform: Self = go_json::from_slice(config).ok()?;
        // BuildKit's attestations have the architecture "unknown".
        let is_declared = !matches!(platform.architecture.as_str(), "" | "unknown");
        is_declared.then_some(Self { variant: None, ..platform })
    }

    /// Returns how well the image suits a host architecture (0 is best), or `None` if it does not.
    ///
    /// Variants above the baseline, such as `amd64/v3`, never match: they use instructions that the CPU may lack.
    pub(crate) fn rank(&self, host: &str) -> Option<usize> {
        if !self.os.is_empty() && !self.os.eq_ignore_ascii_case("linux") {
            return None;
        }
        let architecture = self.architecture.to_ascii_lowercase();
        let variant = self.variant.as_deref().unwrap_or_default().to_ascii_lowercase();
        match (host, architecture.as_str(), variant.trim_start_matches('v')) {
            ("amd64", "amd64" | "x86_64" | "x86-64", "" | "1")
            | ("arm64", "arm64" | "aarch64", "" | "8" | "8.0") => Some(0),
            ("amd64", "386" | "i386", "") | ("arm64", "arm", "8") => Some(1),
            ("arm64", "arm", "" | "7") | ("arm64", "armhf", _) => Some(2),
            ("arm64", "arm", "6") | ("arm64", "armel", _) => Some(3),
            ("arm64", "arm", "5") => Some(4),
            (host, architecture, "") if host == architecture => Some(0),
            _ => None,
        }
    }
}

impl fmt::Display for Platform {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.os, self.architecture)?;
        self.variant
            .iter()
            .filter(|variant| !variant.is_empty())
            .try_for_each(|variant| write!(f, "/{variant}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn baseline_is_preferred_and_newer_variants_never_match() {
        for (host, offered, expected) in [
            ("amd64", "linux/amd64/v3 linux/386 linux/amd64", Some("linux/amd64")),
            ("amd64", "linux/amd64/v2 linux/amd64/v1", Some("linux/amd64/v1")),
            ("amd64", "windows/amd64 Linux/x86_64", Some("Linux/x86_64")),
            ("amd64", "linux/arm64 linux/386", Some("linux/386")),
            ("amd64", "linux/amd64/v4 unknown/unknown", None),
            ("arm64", "linux/arm64/v9 linux/arm/v7 linux/arm64/v8", Some("linux/arm64/v8")),
            ("arm64", "linux/arm/v6 linux/arm/v7 linux/arm64/v8.2", Some("linux/arm/v7")),
            ("riscv64", "linux/amd64 linux/riscv64", Some("linux/riscv64")),
        ] {
            let ranked = offered.split(' ').filter_map(|text| {
                let mut parts = text.split('/').map(str::to_owned);
                let platform =
                    Platform { os: parts.next()?, architecture: parts.next()?, variant: parts.next() };
                Some((platform.rank(host)?, platform.to_string()))
            });
            assert_eq!(ranked.min().map(|(_, text)| text).as_deref(), expected, "{offered}");
        }
    }
}
