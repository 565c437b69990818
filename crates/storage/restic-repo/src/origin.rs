//! The restic tags that record where a backup comes from and what it lacks.

use crate::repository::Backup;

/// The key of the tag that names the backup of which another is a smaller version.
const REPLACES: &str = "replaces";
/// The key of the tag of a remnant. Its value is the scope of the original.
const REMNANT: &str = "remnant";
const OF_CLUSTER: &str = "cluster";

/// The origin of a backup. Backups of earlier releases have none of these fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Origin {
    /// The ID of the cluster.
    pub cluster: Option<String>,
    /// The namespace to which the backup is limited, or `None` for the whole cluster.
    pub namespace: Option<String>,
    /// `NAMESPACE/NAME` of the schedule that created the backup.
    pub schedule: Option<String>,
    /// The uid of the Backup object.
    pub uid: Option<String>,
    /// The position in the cluster's history. Backups of 0.2.0 have none.
    pub stamp: Option<String>,
    /// A number above those of all backups that the repository had when this one began. Those of 0.5 have none.
    pub sequence: Option<u64>,
}

impl Origin {
    /// Returns the tags that record this origin.
    pub fn tags(&self) -> Vec<String> {
        let Self { cluster, namespace, schedule, uid, stamp, sequence } = self;
        let sequence = &sequence.map(|number| number.to_string());
        let fields = [
            ("cluster", cluster),
            ("namespace", namespace),
            ("schedule", schedule),
            ("uid", uid),
            ("stamp", stamp),
            ("sequence", sequence),
        ];
        fields.into_iter().filter_map(|(key, value)| Some(format!("{key}={}", value.as_ref()?))).collect()
    }
}

impl Backup {
    /// Returns the origin that the tags record.
    pub fn origin(&self) -> Origin {
        let value = |key| self.tag_values(key).pop().map(str::to_owned);
        Origin {
            cluster: value("cluster"),
            namespace: value("namespace"),
            schedule: value("schedule"),
            uid: value("uid"),
            stamp: value("stamp"),
            sequence: value("sequence").and_then(|text| text.parse().ok()),
        }
    }

    /// Returns the ID of which [`Backup::id`] is the start.
    pub fn full_id(&self) -> String {
        self.first_snapshot.to_string()
    }

    /// Returns the names of the volumes whose absence makes the backup partial.
    pub fn missing(&self) -> Vec<&str> {
        self.tag_values("missing-data")
    }

    /// Returns the names of the volumes that were omitted on purpose.
    pub fn skipped(&self) -> Vec<&str> {
        self.tag_values("skipped-data")
    }

    /// Returns whether no volume is missing.
    pub fn is_complete(&self) -> bool {
        self.missing().is_empty()
    }

    /// Returns the short ID of the backup of which this one is a smaller version.
    pub fn replaces(&self) -> Option<&str> {
        self.tag_values(REPLACES).pop()
    }

    /// Returns whether it has only the last copies from an expired backup.
    pub fn is_remnant(&self) -> bool {
        !self.tag_values(REMNANT).is_empty()
    }

    /// Returns the namespace whose prunes own it, or `None` for the cluster. A remnant has its original's.
    pub fn owning_namespace(&self) -> Option<String> {
        self.origin().namespace.filter(|_| self.tag_values(REMNANT) != [OF_CLUSTER])
    }

    /// Returns the tags for a smaller version of this backup.
    pub fn replacement_tags(&self) -> Vec<String> {
        let others = self.tags.iter().filter(|tag| tag.split('=').next() != Some(REPLACES)).cloned();
        others.chain([format!("{REPLACES}={}", self.id)]).collect()
    }

    /// Returns the tags for a remnant of this backup. `is_relevant` selects those about its data by their values.
    pub fn remnant_tags(&self, origin: &Origin, is_relevant: impl Fn(&str) -> bool) -> Vec<String> {
        let own = self.origin().tags();
        let mut tags = self.tags.clone();
        tags.retain(|tag| {
            !own.contains(tag) && tag.split_once('=').is_some_and(|(_, value)| is_relevant(value))
        });
        tags.extend(origin.tags());
        let scope = if self.owning_namespace().is_none() { OF_CLUSTER } else { "namespace" };
        tags.extend([format!("{REMNANT}={scope}"), format!("{REPLACES}={}", self.id)]);
        tags
    }

    fn tag_values(&self, key: &str) -> Vec<&str> {
        self.tags.iter().filter_map(|tag| tag.strip_prefix(key)?.strip_prefix('=')).collect()
    }
}
