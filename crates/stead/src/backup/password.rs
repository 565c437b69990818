//! The password of backups: given, or made up and kept, and then told to whoever can write it down.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};

use crate::instance::Instance;

/// How to give it.
pub(super) const HOW: &str = "give it with --password-file FILE, or in STEAD_BACKUP_PASSWORD";
const VARIABLE: &str = "STEAD_BACKUP_PASSWORD";
/// Letters and digits that nobody takes for others when a password is copied from paper.
const ALPHABET: &[u8] = b"abcdefghjkmnpqrstuvwxyz23456789";
/// In groups of four, with a line between them: 118 bits.
const GROUPS: usize = 6;

/// A password, and where it comes from.
pub(super) struct Password {
    text: String,
    /// The file that it was made up for.
    kept: Option<PathBuf>,
}

impl Password {
    /// The password that the user gives, or the one that was made up here before.
    pub(super) fn find(file: Option<&Path>, data_dir: &Path) -> Result<Option<Self>> {
        if let Some(file) = file {
            let text = std::fs::read_to_string(file);
            let text = text.with_context(|| format!("cannot read the password in {}", file.display()))?;
            return Self::given(&text, &file.display().to_string()).map(Some);
        }
        if let Ok(text) = std::env::var(VARIABLE) {
            return Self::given(&text, VARIABLE).map(Some);
        }
        let kept = Instance::backup_password(data_dir);
        match std::fs::read_to_string(&kept) {
            Ok(text) => Ok(Some(Self { text: text.trim().to_owned(), kept: Some(kept) })),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error).with_context(|| format!("cannot read {}", kept.display())),
        }
    }

    fn given(text: &str, from: &str) -> Result<Self> {
        let text = text.trim_end_matches(['\r', '\n']);
        if text.is_empty() {
            bail!("the password in {from} is empty: backups need one");
        }
        Ok(Self { text: text.to_owned(), kept: None })
    }

    /// Makes one up, and keeps it in the data directory.
    pub(super) fn make_up(data_dir: &Path) -> Result<Self> {
        let letter = |_| char::from(ALPHABET[rand::random_range(0..ALPHABET.len())]);
        let groups: Vec<String> = (0..GROUPS).map(|_| (0..4).map(letter).collect()).collect();
        let (text, path) = (groups.join("-"), Instance::backup_password(data_dir));
        if path.exists() {
            bail!("{} already holds the password of other backups", path.display());
        }
        crate::files::replace(&path, &format!("{text}\n"), 0o600)?;
        Ok(Self { text, kept: Some(path) })
    }

    pub(super) fn text(&self) -> &str {
        &self.text
    }

    /// What whoever begins a repository must know, with a line break at the end of each line.
    pub(super) fn advice(&self, repository: &str) -> String {
        let lost = "without it nobody can read them";
        match &self.kept {
            Some(path) => format!(
                "backups in {repository} are encrypted with this password:\n\n    {}\n\nWrite it down, away from this \
                 machine: {lost}.\nHere it is kept in {}.\n\n",
                self.text,
                path.display()
            ),
            None => format!("backups in {repository} are encrypted with the password given: {lost}\n"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_that_was_made_up_is_kept_and_shown_to_be_written_down() {
        let dir = tempfile::tempdir().unwrap();
        assert!(Password::find(None, dir.path()).unwrap().is_none());
        let made = Password::make_up(dir.path()).unwrap();
        assert_eq!(made.text().len(), 29, "{}", made.text());
        assert!(made.advice("/mnt/b").contains(made.text()));
        assert_eq!(Password::find(None, dir.path()).unwrap().unwrap().text(), made.text());
        assert!(Password::make_up(dir.path()).is_err(), "a password is never replaced");
        // What the user gives comes first, without the line break that editors leave.
        let file = dir.path().join("mine");
        std::fs::write(&file, "correct horse\n").unwrap();
        let given = Password::find(Some(&file), dir.path()).unwrap().unwrap();
        assert_eq!(given.text(), "correct horse");
        assert!(!given.advice("/mnt/b").contains("horse"));
        std::fs::write(&file, "\n").unwrap();
        assert!(
            Password::find(Some(&file), dir.path()).err().unwrap().to_string().ends_with("backups need one")
        );
    }
}
