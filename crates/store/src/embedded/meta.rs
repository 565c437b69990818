//! What the database says of itself and of its journal, as numbers.

use crate::Revision;

/// What the database says of itself.
pub(super) struct Meta {
    pub(super) format: u64,
    pub(super) reserved: Revision,
    pub(super) closed: Option<Revision>,
    /// `None` when there never was one.
    pub(super) journal: Option<JournalMeta>,
}

/// What the database says of the journal.
pub(super) struct JournalMeta {
    /// What its records are signed with.
    pub(super) secret: u64,
    /// How long it is; 1 where an older stead did not say.
    pub(super) bytes: u64,
    /// The first record that says more than the database.
    pub(super) first_record: u64,
}

impl Meta {
    /// The names of its numbers.
    pub(super) const NAMES: [&str; 6] =
        ["format", "reserved", "closed", "journal", "journal-bytes", "journal-record"];

    /// In the order of [`Self::NAMES`].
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

    /// `None` when one is missing that every stead wrote.
    pub(super) fn from_numbers(numbers: [Option<u64>; 6]) -> Option<Self> {
        let [format, reserved, closed, secret, bytes, number] = numbers;
        let journal_meta =
            |secret| JournalMeta { secret, bytes: bytes.unwrap_or(1), first_record: number.unwrap_or(0) };
        let journal = secret.map(journal_meta);
        Some(Self { format: format?, reserved: reserved?, closed, journal })
    }
}
