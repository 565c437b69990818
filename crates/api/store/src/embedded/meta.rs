//! The numeric metadata of the database and its journal.

use crate::Revision;

/// The database's metadata.
pub(super) struct Meta {
    pub(super) format: u64,
    pub(super) reserved: Revision,
    pub(super) closed: Option<Revision>,
    /// `None` if the database never had a journal.
    pub(super) journal: Option<JournalMeta>,
}

/// The journal metadata stored in the database.
pub(super) struct JournalMeta {
    /// The secret that signs the records.
    pub(super) secret: u64,
    /// The journal's length, or 1 if an older release did not record it.
    pub(super) bytes: u64,
    /// The number of the first record that is not yet in the database.
    pub(super) first_record: u64,
}

impl Meta {
    /// The keys of the `meta` table.
    pub(super) const NAMES: [&str; 6] =
        ["format", "reserved", "closed", "journal", "journal-bytes", "journal-record"];

    /// Returns the values in the order of [`Self::NAMES`].
    pub(super) fn numbers(&self) -> [Option<u64>; 6] {
        let journal = |field: fn(&JournalMeta) -> u64| self.journal.as_ref().map(field);
        [
            Some(self.format),
            Some(self.reserved),
            self.closed,
            journal(|journal_meta| journal_meta.secret),
            journal(|journal_meta| journal_meta.bytes),
            journal(|journal_meta| journal_meta.first_record),
        ]
    }

    /// Builds the metadata from its values. Returns `None` if a required one is missing.
    pub(super) fn from_numbers(numbers: [Option<u64>; 6]) -> Option<Self> {
        let [format, reserved, closed, secret, bytes, number] = numbers;
        let journal_meta =
            |secret| JournalMeta { secret, bytes: bytes.unwrap_or(1), first_record: number.unwrap_or(0) };
        let journal = secret.map(journal_meta);
        Some(Self { format: format?, reserved: reserved?, closed, journal })
    }
}
