//! Finds the deleted files that a directory's newest differing copy lacks too, because other files have changed since.

use std::fmt::Display;

use stead_api::change::Hazard;

use super::stream::format_files;

/// The number of copies before the chosen one that are searched: a day of hourly snapshots.
pub(super) const MAX_SEARCHED: usize = 24;

/// A copy that has been compared with the volume.
pub(super) struct Compared<'a> {
    /// The value of `--from` that selects it.
    pub(super) name: &'a str,
    pub(super) description: &'a (dyn Display + Sync),
    /// The number of its files that the volume lacks.
    pub(super) missing: u64,
}

/// Returns the hazard of a chosen copy that brings back no file, while an older one does.
pub(super) fn check(path: &str, chosen: &Compared<'_>, older: &Compared<'_>) -> Option<Hazard> {
    if chosen.missing > 0 || older.missing == 0 {
        return None;
    }
    let files = format_files(older.missing);
    let message = format!(
        "{path} lacks {files} of {}, and so does {}: name the copy that you want",
        older.description, chosen.description
    );
    let hazard = Hazard::new("MissingFiles", message)
        .with_choice(&["--from", older.name], format!("brings back {files}, and reverts the edits since"))
        .with_choice(&["--from", chosen.name], "only reverts the edits since that copy");
    Some(hazard)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hazard(in_chosen: u64, in_older: u64) -> Option<Hazard> {
        let chosen = Compared { name: "new", description: &"snapshot new", missing: in_chosen };
        let older = Compared { name: "old", description: &"snapshot old", missing: in_older };
        check("/uploads", &chosen, &older)
    }

    #[test]
    fn only_files_that_the_chosen_copy_lacks_too_need_a_choice() {
        for (in_chosen, in_older) in [(0, 0), (2, 0), (2, 2), (1, 3)] {
            assert_eq!(hazard(in_chosen, in_older), None, "{in_chosen} {in_older}");
        }
        let Hazard { message, choices, .. } = hazard(0, 2).unwrap();
        assert!(message.starts_with("/uploads lacks 2 files of snapshot old, and so does snapshot new"));
        let arguments = Vec::from_iter(choices.iter().map(|choice| choice.arguments.join(" ")));
        assert_eq!(arguments, ["--from old", "--from new"]);
    }
}
