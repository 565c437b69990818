//! The backup password: either provided by the user, or generated, saved and printed for the user to record.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};

/// A hint on how to provide the password.
pub(super) const USAGE_HINT: &str = "use --password-file FILE or set STEAD_BACKUP_PASSWORD";
const ENV_VAR: &str = "STEAD_BACKUP_PASSWORD";
/// Letters and digits that are unambiguous when copied from paper.
const ALPHABET: &[u8] = b"abcdefghjkmnpqrstuvwxyz23456789";
/// The number of hyphen-separated groups of four characters, for 118 bits in total.
const GROUPS: usize = 6;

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
            let text = super::storage::read_text(file, "the password")?;
            return Self::from_user_input(&text, &file.display().to_string()).map(Some);
        }
        std::env::var(ENV_VAR).ok().map(|text| Self::from_user_input(&text, ENV_VAR)).transpose()
    }

    /// Returns the password provided by the user, or else the previously generated one.
    pub(super) fn find(file: Option<&Path>, saved_path: &Path) -> Result<Option<Self>> {
        if let Some(provided) = Self::provided(file)? {
            return Ok(Some(provided));
        }
        match std::fs::read_to_string(saved_path) {
            Ok(text) => Ok(Some(Self {
                text: text.trim().to_owned(),
                is_generated: true,
                saved_path: Some(saved_path.to_owned()),
            })),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error).with_context(|| format!("cannot read {}", saved_path.display())),
        }
    }

    fn from_user_input(text: &str, source: &str) -> Result<Self> {
        let text = text.trim_end_matches(['\r', '\n']);
        if text.is_empty() {
            bail!("the password in {source} is empty: backups need one");
        }
        Ok(Self { text: text.to_owned(), is_generated: false, saved_path: None })
    }

    /// Generates a password, and saves it if a file is given.
    pub(super) fn generate(file: Option<&Path>) -> Result<Self> {
        let letter = |_| char::from(ALPHABET[rand::random_range(0..ALPHABET.len())]);
        let groups: Vec<String> = (0..GROUPS).map(|_| (0..4).map(letter).collect()).collect();
        let text = groups.join("-");
        let Some(path) = file.map(Path::to_owned) else {
            return Ok(Self { text, is_generated: true, saved_path: None });
        };
        if path.exists() {
            bail!("{} already holds the password of other backups", path.display());
        }
        atomic_file::write(&path, format!("{text}\n").as_bytes(), 0o600)
            .with_context(|| format!("cannot write {}", path.display()))?;
        Ok(Self { text, is_generated: true, saved_path: Some(path) })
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_password_is_saved_and_shown() {
        let dir = tempfile::tempdir().unwrap();
        let saved = dir.path().join("saved");
        assert!(Password::find(None, &saved).unwrap().is_none());
        let generated = Password::generate(Some(&saved)).unwrap();
        assert_eq!(generated.text().len(), 29, "{}", generated.text());
        assert!(generated.notice("/mnt/b").contains(generated.text()));
        assert_eq!(Password::find(None, &saved).unwrap().unwrap().text(), generated.text());
        assert!(Password::generate(Some(&saved)).is_err(), "a password is never replaced");
        // A provided password takes precedence. The trailing newline that editors add is stripped.
        let file = dir.path().join("mine");
        std::fs::write(&file, "correct horse\n").unwrap();
        let provided = Password::find(Some(&file), &saved).unwrap().unwrap();
        assert_eq!(provided.text(), "correct horse");
        assert!(!provided.notice("/mnt/b").contains("horse"));
        std::fs::write(&file, "\n").unwrap();
        assert!(Password::find(Some(&file), &saved).err().unwrap().to_string().ends_with("backups need one"));
    }
}
