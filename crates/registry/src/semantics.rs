//! Where a kind is unlike most in what the API's verbs do: facts about the kind, which need no look at an object.

/// A kind names those that differ from [`Semantics::DEFAULT`].
#[derive(Clone, Copy, Debug)]
pub struct Semantics {
    /// Whether the status that a client sends on create is kept, as upstream does for nodes, which tell
    /// about themselves as they register.
    pub keeps_status_on_create: bool,
    /// Whether what is made of the object gets its annotations, so that a change of them raises the generation.
    pub propagates_annotations: bool,
    /// Whether a put may leave out which version it replaces (upstream: `AllowUnconditionalUpdate`).
    pub allows_unconditional_update: bool,
    /// Whether a put makes what is not there (upstream: `AllowCreateOnUpdate`).
    pub allows_create_on_update: bool,
    /// Fields that a write of the object leaves as they are, whatever it says of them, besides a status that has a
    /// path of its own. Nobody comes to own them by it (upstream: `GetResetFields`).
    pub reset_fields: &'static [&'static str],
    /// Fields of the metadata that a write of `/status` leaves as they are, likewise.
    pub status_reset_metadata: &'static [&'static str],
    /// The `Warning:` for a deletion that does not say what becomes of what the object owns.
    pub delete_warning: Option<&'static str>,
    /// Whether objects lie encrypted in the store.
    pub is_encrypted: bool,
    /// Whether a delete is answered with the object that is gone, and not with a `Status` (upstream:
    /// `ReturnDeletedObject`).
    pub returns_deleted_object: bool,
    /// What becomes of the objects that this one owns (upstream: `DefaultGarbageCollectionPolicy`).
    pub garbage_collection: GarbageCollectionPolicy,
    /// Whether [`Strategy::admit`](crate::Strategy::admit) gives addresses that no other object has. Handlers serialise
    /// the writes of such a kind.
    pub allocates_addresses: bool,
    /// Whether objects of this kind define kinds of their own. Handlers serialise their writes, too, and what a
    /// definition has defined goes with it.
    pub defines_kinds: bool,
}

impl Semantics {
    /// Those of most kinds.
    pub const DEFAULT: Self = Self {
        keeps_status_on_create: false,
        propagates_annotations: false,
        allows_unconditional_update: true,
        allows_create_on_update: false,
        reset_fields: &[],
        status_reset_metadata: &["ownerReferences"],
        delete_warning: None,
        is_encrypted: false,
        returns_deleted_object: false,
        garbage_collection: GarbageCollectionPolicy::DeleteDependents,
        allocates_addresses: false,
        defines_kinds: false,
    };
}

/// What becomes of the objects that a deleted one owns, when who deletes it does not say
/// (upstream: `rest.GarbageCollectionPolicy`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GarbageCollectionPolicy {
    /// They go afterwards.
    DeleteDependents,
    /// They stay.
    OrphanDependents,
    /// The garbage collector does not look at the kind: nobody owns anything through it.
    Unsupported,
}
