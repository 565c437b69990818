//! The names of the copies that a node keeps beside a volume or in the trash.
//!
//! Such a name is the PV's name, a marker for the copy's [`Origin`], and a tag, as in `pvc-1-superseded-7`. The names
//! are stored on disks and in the status of objects, so the markers cannot change.

use std::fmt;

use jiff::Timestamp;

/// The event that gave a copy its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// Another copy became the volume, and may lack this one's last writes. The tag is this one's generation.
    Superseded,
    /// It is the source of a move. The tag is the generation of the handoff.
    Moved,
    /// A restore has staged it, or has exchanged it for the staged data. The tag identifies the restore.
    Replaced,
    /// It is a replica that may have writes that the volume lacks. The tag is the second of its capture.
    KeptStandby,
    /// It is a redundant replica of a volume without a PV. It has no tag.
    DiscardedStandby,
}

impl Origin {
    /// The first match counts, so a marker precedes the one that is its prefix.
    const ALL: [Self; 5] =
        [Self::Superseded, Self::Moved, Self::Replaced, Self::KeptStandby, Self::DiscardedStandby];

    const fn marker(self) -> &'static str {
        match self {
            Self::Superseded => "-superseded-",
            Self::Moved => "-moved-",
            Self::Replaced => ".replaced-",
            Self::KeptStandby => "-standby-",
            Self::DiscardedStandby => "-standby",
        }
    }
}

/// The parts of a copy's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopyName<'a> {
    /// The name of the PV.
    pub volume: &'a str,
    /// The event that gave the copy its name.
    pub origin: Origin,
    /// The text that distinguishes the copies with the same origin.
    pub tag: &'a str,
}

impl<'a> CopyName<'a> {
    /// Splits a name at its last marker, because the name of a PV that was adopted from a copy has a marker too.
    /// Returns `None` if the name has no marker.
    pub fn parse(name: &'a str) -> Option<Self> {
        let start = Origin::ALL.iter().filter_map(|origin| name.rfind(origin.marker())).max()?;
        Self::parse_for(&name[..start], name)
    }

    /// Splits a name after that of a known PV. Returns `None` unless it is the name of a copy of that PV.
    pub fn parse_for(volume: &'a str, name: &'a str) -> Option<Self> {
        let suffix = name.strip_prefix(volume)?;
        Origin::ALL.into_iter().find_map(|origin| {
            let tag = suffix.strip_prefix(origin.marker())?;
            Some(Self { volume, origin, tag })
        })
    }

    /// Returns whether the tag has only digits and hyphens.
    pub fn has_numeric_tag(&self) -> bool {
        self.tag.chars().all(|c| c.is_ascii_digit() || c == '-')
    }
}

impl CopyName<'_> {
    /// Returns whether `name` is that of a copy of the PV `volume` with this origin.
    pub fn matches(name: &str, volume: &str, origin: Origin) -> bool {
        CopyName::parse_for(volume, name).is_some_and(|copy| copy.origin == origin)
    }

    /// Returns the name under which the copy of a generation is kept after another has replaced it.
    pub fn superseded(volume: &str, generation: u64) -> String {
        CopyName { volume, origin: Origin::Superseded, tag: &generation.to_string() }.to_string()
    }

    /// Returns the name of the source of the handoff with this generation.
    pub fn moved(volume: &str, generation: u64) -> String {
        CopyName { volume, origin: Origin::Moved, tag: &generation.to_string() }.to_string()
    }

    /// Returns the name under which a restore stages its data, and afterwards keeps the replaced data.
    pub fn replaced(volume: &str, restore: &str) -> String {
        CopyName { volume, origin: Origin::Replaced, tag: restore }.to_string()
    }

    /// Returns the name under which a replica with this capture time is kept.
    pub fn kept_standby(volume: &str, time: Timestamp) -> String {
        CopyName { volume, origin: Origin::KeptStandby, tag: &time.as_second().to_string() }.to_string()
    }

    /// Returns the name of a redundant replica in the trash.
    pub fn discarded_standby(volume: &str) -> String {
        CopyName { volume, origin: Origin::DiscardedStandby, tag: "" }.to_string()
    }
}

impl fmt::Display for CopyName<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}{}", self.volume, self.origin.marker(), self.tag)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_names_are_stable() {
        let time = Timestamp::from_second(9).unwrap();
        for (name, stored, origin) in [
            (CopyName::superseded("pv", 7), "pv-superseded-7", Origin::Superseded),
            (CopyName::moved("pv", 7), "pv-moved-7", Origin::Moved),
            (CopyName::replaced("pv", "1f-source"), "pv.replaced-1f-source", Origin::Replaced),
            (CopyName::kept_standby("pv", time), "pv-standby-9", Origin::KeptStandby),
            (CopyName::discarded_standby("pv"), "pv-standby", Origin::DiscardedStandby),
        ] {
            assert_eq!(name, stored);
            let parsed = CopyName::parse(stored).unwrap();
            assert_eq!((parsed.volume, parsed.origin), ("pv", origin));
            assert_eq!(parsed.to_string(), stored);
        }
        assert_eq!(CopyName::parse("pv"), None);
    }

    #[test]
    fn copy_of_an_adopted_copy_belongs_to_the_adopted_volume() {
        let parsed = CopyName::parse("pv-standby-9-moved-1").unwrap();
        assert_eq!(parsed, CopyName { volume: "pv-standby-9", origin: Origin::Moved, tag: "1" });
    }

    #[test]
    fn copy_of_a_volume_with_a_longer_name_does_not_match() {
        assert!(CopyName::matches("pv.replaced-1", "pv", Origin::Replaced));
        assert!(!CopyName::matches("pv2.replaced-1", "pv", Origin::Replaced));
    }
}
