//! The backup password: either provided by the user, or generated, saved and printed for the user to record.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, bail};

const ENV_VAR: &str = "STEAD_BACKUP_PASSWORD";
/// Letters and digits that are unambiguous when copied from paper.
const ALPHABET: &[u8] = b"abcdefghjkmnpqrstuvwxyz23456789";
/// The number of hyphen-separated groups of four characters, for 118 bits in total.
const GROUPS: usize = 6;

/// Returns the error for a repository whose password was not provided.
pub fn missing_password(url: &str) -> anyhow::Error {
    anyhow!("{url} requires a password: use --password-file FILE or set {ENV_VAR}")
}

/// A password, and where it comes from.
pub(super) struct Password {
    text: String,
    is_generated: bool,
    /// The file that stores the password, if it was generated.
    saved_path: Option<PathBuf>,
}

impl Password {
    /// Returns the password provided by the user.
    pub(super) fn provided(file: Option<&Path>) -> Result<Option<Self>> {
        if let Some(file) = file {
            return Self::from_file(file).map(Some);
        }
        std::env::var(ENV_VAR).ok().map(|text| Self::from_user_input(&text, ENV_VAR)).transpose()
    }

    /// Reads a password that the user has written.
    pub(super) fn from_file(file: &Path) -> Result<Self> {
        Self::from_user_input(&super::storage::read_text(file, "the password")?, &file.display().to_string())
    }

    /// Returns the passwords that were generated on this machine. Their files' names begin with that of `first`.
    pub(super) fn saved(first: &Path) -> Result<Vec<Self>> {
        let (Some(dir), Some(prefix)) = (first.parent(), first.file_name()) else { return Ok(Vec::new()) };
        let entries = match std::fs::read_dir(dir) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries.with_context(|| format!("cannot read {}", dir.display()))?,
        };
        let mut passwords = Vec::new();
        for entry in entries {
            let entry = entry?;
            if entry.file_name().as_encoded_bytes().starts_with(prefix.as_encoded_bytes()) {
                let path = entry.path();
                let text = std::fs::read_to_string(&path)
                    .with_context(|| format!("cannot read {}", path.display()))?;
                passwords.push(Self {
                    text: text.trim().to_owned(),
                    is_generated: true,
                    saved_path: Some(path),
                });
            }
        }
        Ok(passwords)
    }

    fn from_user_input(text: &str, source: &str) -> Result<Self> {
        let text = text.trim_end_matches(['\r', '\n']);
        if text.is_empty() {
            bail!("the password in {source} is empty: backups need one");
        }
        Ok(Self { text: text.to_owned(), is_generated: false, saved_path: None })
    }

    /// Generates a password. With `first`, saves it in that file, or else in a new one with a number appended.
    pub(super) fn generate(first: Option<&Path>) -> Result<Self> {
        let letter = |_| char::from(ALPHABET[rand::random_range(0..ALPHABET.len())]);
        let groups: Vec<String> = (0..GROUPS).map(|_| (0..4).map(letter).collect()).collect();
        let text = groups.join("-");
        let saved_path = first.and_then(unused_path);
        if let Some(path) = &saved_path {
            atomic_file::write(path, format!("{text}\n").as_bytes(), 0o600)
                .with_context(|| format!("cannot write {}", path.display()))?;
        }
        Ok(Self { text, is_generated: true, saved_path })
    }

    /// Exchanges the files of this password and the `former` one, so that scripts find the new one in the same place.
    /// The former one is kept, because it may also be that of another repository.
    pub(super) fn take_file_of(&mut self, former: &str, first: &Path) -> Result<()> {
        let old = Self::saved(first)?
            .into_iter()
            .find(|saved| saved.text == former)
            .and_then(|saved| saved.saved_path);
        let (Some(own), Some(old), Some(spare)) = (&self.saved_path, old, unused_path(first)) else {
            return Ok(());
        };
        for (from, to) in [(&old, &spare), (own, &old), (&spare, own)] {
            std::fs::rename(from, to).with_context(|| format!("cannot rename {}", from.display()))?;
        }
        self.saved_path = Some(old);
        Ok(())
    }

    /// Deletes the file of a password that no repository uses.
    pub(super) fn discard(&self) -> Result<()> {
        let Some(path) = &self.saved_path else { return Ok(()) };
        std::fs::remove_file(path).with_context(|| format!("cannot delete {}", path.display()))
    }

    /// Returns whether [`Self::notice`] contains the password.
    pub(super) fn is_generated(&self) -> bool {
        self.is_generated
    }

    pub(super) fn text(&self) -> &str {
        &self.text
    }

    /// Returns the notice to print when a repository is created. Each line ends with a newline.
    pub(super) fn notice(&self, repository: &str) -> String {
        let warning = "the backups cannot be read without it";
        if !self.is_generated {
            let is_trimmed = restic_location::settings::trim(&self.text) != self.text;
            let note = if is_trimmed { ", without the white space around it" } else { "" };
            return format!(
                "backups in {repository} are encrypted with the password given{note}: {warning}\n"
            );
        }
        let copy =
            self.saved_path.as_ref().map(|path| format!("A local copy is stored in {}.\n", path.display()));
        format!(
            "backups in {repository} are encrypted with this password:\n\
             \n    {}\n\
             \nWrite it down, away from this machine: {warning}.\n\
             {}\n",
            self.text,
            copy.unwrap_or_default()
        )
    }
}

fn unused_path(first: &Path) -> Option<PathBuf> {
    let numbered = (2..u16::MAX).map(|number| first.with_extension(number.to_string()));
    std::iter::once(first.to_owned()).chain(numbered).find(|path| !path.exists())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn each_generated_password_is_new_and_has_its_own_file() {
        let dir = tempfile::tempdir().unwrap();
        let first = dir.path().join("saved");
        std::fs::write(dir.path().join("other"), "other").unwrap();
        let saved =
            || BTreeSet::from_iter(Password::saved(&first).unwrap().into_iter().map(|each| each.text));
        assert_eq!(saved(), BTreeSet::new());
        let [one, two] = [(); 2].map(|()| Password::generate(Some(&first)).unwrap());
        assert_eq!(one.text().len(), 29, "{}", one.text());
        assert_ne!(one.text(), two.text());
        let notice = two.notice("/mnt/b");
        assert!(notice.contains(two.text()) && notice.contains("/saved.2."), "{notice}");
        assert_eq!(saved(), BTreeSet::from([one.text.clone(), two.text.clone()]));
        one.discard().unwrap();
        assert_eq!(saved(), BTreeSet::from([two.text]));
    }

    #[test]
    fn provided_password_has_no_line_ending_and_is_not_shown() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "correct horse\n").unwrap();
        let provided = Password::provided(Some(file.path())).unwrap().unwrap();
        assert_eq!(provided.text(), "correct horse");
        assert!(!provided.notice("/mnt/b").contains("horse"));
        std::fs::write(&file, "\n").unwrap();
        assert!(
            Password::provided(Some(file.path())).err().unwrap().to_string().ends_with("backups need one")
        );
    }
}
