//! Decides which parts of a file a copy must read. Snapshots, backups and syncs all use this rule.

use std::time::Duration;

use rustix::fs::fstat;

use crate::{Changes, DirEntry, Mark, OpenFile, Root, Version};

/// Smaller files are not tracked.
pub const MIN_TRACKED_BYTES: u64 = 256 << 10;
/// A tracked file settles once it has been unchanged for this long. Settling a busy one would slow its writer.
const IDLE_TIME: Duration = Duration::from_secs(5);

/// The evidence that a copy's content of a file is up to date.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Proof {
    /// Whether the file still has the settled version that the copy read.
    pub is_current: bool,
    /// The content is valid except for the changes since this mark.
    pub mark: Option<Mark>,
}

impl Proof {
    /// Returns whether the tracker must be queried. A freeze relies on a current version, which costs no system call.
    pub fn needs_query(self, size: u64, is_live: bool) -> bool {
        size >= MIN_TRACKED_BYTES && (is_live || !self.is_current)
    }

    /// Returns whether the file need not even be opened.
    pub fn is_sufficient(self, size: u64, is_live: bool) -> bool {
        self.is_current && !self.needs_query(size, is_live)
    }

    /// Returns whether a live pass should settle the file, which it must do before the query.
    pub fn needs_settling(self, version: &Version) -> bool {
        !self.is_current && (self.mark.is_none() || version.age() > IDLE_TIME)
    }

    /// Returns the parts to read and the next mark, given the tracker's response if it was queried.
    pub fn decide(self, reported: Option<Changes>) -> Changes {
        let nothing = Some(Vec::new());
        match (reported, self.mark) {
            (None, mark) if self.is_current => Changes { ranges: nothing, mark },
            (None, _) => Changes::default(),
            // An invalid mark casts doubt on the content that was copied with its help, so the version does not count.
            (Some(reported), Some(_)) => reported,
            (Some(Changes { mark, .. }), None) => {
                Changes { ranges: nothing.filter(|_| self.is_current), mark }
            }
        }
    }
}

impl Root {
    /// Queries the tracker if that is necessary, and returns the result of [`Proof::decide`].
    pub fn changes(
        &self,
        file: &OpenFile,
        listed: &DirEntry<'_>,
        mut proof: Proof,
        is_live: bool,
    ) -> Changes {
        if !proof.needs_query(file.size, is_live) {
            return proof.decide(None);
        }
        let reported = self.tracker().changes(file, listed.key, proof.mark, is_live);
        if proof.mark.is_none() && reported.mark.is_some() {
            // A first mark does not cover a write between the listing and the query.
            proof.is_current &= file.has_version(&listed.version);
        }
        proof.decide(Some(reported))
    }
}

impl OpenFile {
    pub(crate) fn has_version(&self, version: &Version) -> bool {
        fstat(&self.file).is_ok_and(|stat| Version::from_stat(&stat) == *version)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: Option<Mark> = Some(Mark { history: 1, sequence: 1 });
    const NEW: Option<Mark> = Some(Mark { history: 1, sequence: 2 });

    #[test]
    fn file_is_skipped_only_with_a_current_version_or_a_valid_mark() {
        let nothing = |mark| Changes { ranges: Some(Vec::new()), mark };
        let part = |mark| Changes { ranges: Some(vec![0..8, 16..24]), mark };
        let whole = |mark| Changes { ranges: None, mark };
        for (case, is_current, mark, reported, expected) in [
            ("small and unchanged", true, None, None, nothing(None)),
            ("small and changed", false, None, None, whole(None)),
            ("truncated to a small file", false, OLD, None, whole(None)),
            ("idle during a freeze", true, OLD, None, nothing(OLD)),
            ("written", false, OLD, Some(part(NEW)), part(NEW)),
            ("written without a new version", true, OLD, Some(part(NEW)), part(NEW)),
            ("mark lost", false, OLD, Some(whole(NEW)), whole(NEW)),
            ("mark lost while idle", true, OLD, Some(whole(NEW)), whole(NEW)),
            ("tracking ended", true, OLD, Some(whole(None)), whole(None)),
            ("tracking begins", false, None, Some(whole(NEW)), whole(NEW)),
            ("tracking begins while idle", true, None, Some(whole(NEW)), nothing(NEW)),
            ("untracked and unchanged", true, None, Some(whole(None)), nothing(None)),
            ("untracked and changed", false, None, Some(whole(None)), whole(None)),
        ] {
            assert_eq!(Proof { is_current, mark }.decide(reported), expected, "{case}");
        }
    }

    #[test]
    fn freeze_queries_only_large_files_that_may_have_changed() {
        for (size, is_current, is_live, expected) in [
            (MIN_TRACKED_BYTES, true, true, true),
            (MIN_TRACKED_BYTES, true, false, false),
            (MIN_TRACKED_BYTES, false, false, true),
            (MIN_TRACKED_BYTES - 1, false, true, false),
        ] {
            assert_eq!(Proof { is_current, mark: OLD }.needs_query(size, is_live), expected);
        }
    }
}
