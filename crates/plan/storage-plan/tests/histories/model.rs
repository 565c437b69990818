//! A StatefulSet whose replicas copy the first one, with the copies that its history leaves.

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};
use storage_plan::copies::{Lineage, Position, Role, StoredCopy, Version};
use storage_plan::restore::choice::{self, Decision, Request, State};

/// The time between two events.
const STEP: SignedDuration = SignedDuration::from_mins(10);
pub(crate) const NODES: [&str; 3] = ["node/a", "node/b", "node/c"];
pub(crate) const REPOSITORY: &str = "backuprepository/offsite";

/// The number of a write. Each follows another, or starts an empty volume.
pub(crate) type Write = usize;

/// An action of the user. The pods write before each. One that is impossible is skipped.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Event {
    Snapshot,
    BackUp,
    /// Deletes the PVC of one replica, which then copies the others.
    Rebuild(usize),
    Scale(usize),
    ScaleAndDeleteClaims(usize),
    Move(usize),
    /// Updates the standby copy of a single replica.
    Sync,
    Promote,
    /// Deletes the workload and its PVCs.
    Delete,
    /// Deletes it if it exists, and applies it again.
    Recreate,
    /// Restores a snapshot or backup by name, counted from the latest.
    RollBack(usize),
    /// Restores the state that the choice proposes.
    Restore,
    EmptyTrash,
    ExpireSnapshot,
    /// Restarts all nodes with a clock that is this many hours ahead.
    Boot(i64),
    /// Returns the disk of a single replica to a snapshot or backup, counted from the latest, without a record of that.
    Revert(usize),
}

#[derive(Clone, Debug)]
pub(crate) struct Volume {
    pub(crate) name: String,
    pub(crate) created: Timestamp,
    pub(crate) was_restored: bool,
    node: usize,
    lineage: Lineage,
    /// The last capture.
    position: Position,
    last: Write,
}

/// A copy that is not written to.
#[derive(Clone, Debug)]
pub(crate) struct Kept {
    pub(crate) location: &'static str,
    pub(crate) copy: StoredCopy,
    /// The value of `--from` for its snapshot or backup.
    pub(crate) state: Option<String>,
    pub(crate) last: Write,
}

#[derive(Default)]
pub(crate) struct Model {
    /// The time that the clocks show.
    pub(crate) now: Timestamp,
    /// The hours by which they are ahead.
    skew: i64,
    /// Whether nodes report no positions, as for the copies that release 0.5 has made.
    pub(crate) lacks_positions: bool,
    branches: u64,
    /// The number of replicas, or 0 while the workload is deleted.
    pub(crate) replicas: usize,
    pub(crate) volumes: BTreeMap<usize, Volume>,
    pub(crate) kept: Vec<Kept>,
    /// The ID of the last backup, and the number of replicas in it.
    pub(crate) last_backup: Option<(String, usize)>,
    pub(crate) unreadable: BTreeSet<&'static str>,
    /// The predecessor of each write.
    pub(crate) parents: Vec<Option<Write>>,
    /// The last write of the workload.
    pub(crate) head: Write,
    /// The writes to which restores have returned.
    pub(crate) restored: Vec<Write>,
    /// Whether a replica was ever rebuilt.
    pub(crate) was_rebuilt: bool,
    /// The times of the restores and promotions.
    pub(crate) forks: Vec<Timestamp>,
    /// A deliberate bug: all copies appear to be of the current volume, which has never forked.
    pub(crate) hides_lineages: bool,
    /// Whether an unfinished restore has marked the PVCs.
    pub(crate) is_marked: bool,
    standby: Option<(Version, Write)>,
    names: usize,
}

pub(crate) fn claim_name(ordinal: usize) -> String {
    format!("data-db-{ordinal}")
}

impl Volume {
    fn capture(&mut self) {
        self.position = self.position.at(self.position.point.sequence + 1);
    }

    fn copy(&self, ordinal: usize, role: Role, name: String, time: Timestamp) -> Kept {
        let is_open = !matches!(role, Role::Snapshot | Role::Backup | Role::Standby);
        let position = Some(Position { is_open, ..self.position.clone() });
        let copy = StoredCopy {
            role,
            name,
            volume: self.name.clone(),
            namespace: "shop".to_owned(),
            claim: claim_name(ordinal),
            version: Version { lineage: self.lineage.clone(), time, position },
            deleted_claim: None,
        };
        Kept { location: NODES[self.node], copy, state: None, last: self.last }
    }
}

impl Model {
    pub(crate) fn new(replicas: usize) -> Self {
        let mut model = Self { now: Timestamp::from_second(1_800_000_000).unwrap(), ..Self::default() };
        model.apply(replicas);
        model
    }

    pub(crate) fn after(replicas: usize, events: &[Event]) -> Self {
        let mut model = Self::new(replicas);
        events.iter().for_each(|event| model.play(*event));
        model
    }

    /// Returns the live volumes and the other copies.
    pub(crate) fn copies(&self) -> Vec<Kept> {
        let live = self
            .volumes
            .iter()
            .map(|(ordinal, volume)| volume.copy(*ordinal, Role::Live, volume.name.clone(), self.now));
        live.chain(self.kept.iter().cloned()).collect()
    }

    /// Returns the choice, unless the workload is deleted and in no backup.
    pub(crate) fn choose(&self, request: &Request<'_>) -> Option<Decision> {
        Some(choice::choose(&self.subject()?, request))
    }

    /// Returns the write at which a state's copy of a replica ends.
    pub(crate) fn last_write(&self, state: &State, ordinal: usize) -> Option<Write> {
        let wanted = &state.copies.get(&claim_name(ordinal))?.copy;
        let found =
            self.kept.iter().find(|kept| kept.copy.name == wanted.name && kept.copy.claim == wanted.claim);
        Some(found?.last)
    }

    pub(crate) fn play(&mut self, event: Event) {
        self.write();
        match event {
            Event::Snapshot if self.replicas > 0 => self.capture(Role::Snapshot),
            Event::BackUp if self.replicas > 0 => self.capture(Role::Backup),
            Event::Rebuild(ordinal) if self.replicas > 1 && ordinal < self.replicas => {
                self.was_rebuilt = true;
                self.delete_claim(ordinal);
                self.scale(self.replicas);
            }
            Event::Scale(replicas) if self.replicas > 0 => self.scale(replicas),
            Event::ScaleAndDeleteClaims(replicas) if self.replicas > 0 => {
                self.scale(replicas);
                (replicas..NODES.len()).for_each(|ordinal| self.delete_claim(ordinal));
            }
            Event::Move(ordinal) => self.relocate(ordinal),
            Event::Sync if self.volumes.len() == 1 => {
                let volume = self.volumes.get_mut(&0).unwrap();
                volume.capture();
                let standby = volume.copy(0, Role::Standby, String::new(), self.now);
                self.standby = Some((standby.copy.version, standby.last));
            }
            Event::Boot(skew) => self.boot(skew),
            Event::Revert(age) if self.volumes.len() == 1 => self.revert(age),
            Event::Promote if self.volumes.len() == 1 => self.promote(),
            Event::Delete => self.delete(),
            Event::Recreate => {
                let replicas = self.replicas.max(1);
                self.delete();
                self.apply(replicas);
            }
            Event::RollBack(age) => {
                let mut names: Vec<String> =
                    self.kept.iter().rev().filter_map(|kept| kept.state.clone()).collect();
                names.dedup();
                if let Some(name) = names.get(age) {
                    self.restore(&Request { from: std::slice::from_ref(name), ..Request::default() });
                }
            }
            Event::Restore => self.restore(&Request::default()),
            Event::EmptyTrash => self.kept.retain(|kept| kept.copy.role != Role::Trash),
            Event::ExpireSnapshot => {
                let oldest = self.kept.iter().find(|kept| kept.copy.role == Role::Snapshot).cloned();
                self.kept.retain(|kept| oldest.as_ref().is_none_or(|oldest| kept.state != oldest.state));
            }
            _ => {}
        }
        self.write();
    }

    fn write(&mut self) {
        self.now += STEP;
        if self.replicas > 0 {
            self.parents.push(Some(self.head));
            self.head = self.parents.len() - 1;
        }
        for (_, volume) in self.volumes.range_mut(..self.replicas) {
            volume.last = self.head;
        }
    }

    fn new_branch(&mut self) -> u64 {
        self.branches += 1;
        self.branches
    }

    fn boot(&mut self, skew: i64) {
        self.now += SignedDuration::from_hours(skew - std::mem::replace(&mut self.skew, skew));
        for volume in self.volumes.values_mut() {
            self.branches += 1;
            volume.position = volume.position.child(self.branches);
        }
    }

    fn revert(&mut self, age: usize) {
        let branch = self.new_branch();
        let Some(image) = self.kept.iter().rev().filter(|kept| kept.state.is_some()).nth(age) else { return };
        let volume = self.volumes.get_mut(&0).unwrap();
        volume.lineage.clone_from(&image.copy.version.lineage);
        volume.position = image.copy.version.position.as_ref().unwrap().child(branch);
        self.head = image.last;
    }

    fn new_name(&mut self, prefix: &str) -> String {
        self.names += 1;
        format!("{prefix}{:03}", self.names)
    }

    fn apply(&mut self, replicas: usize) {
        self.parents.push(None);
        self.head = self.parents.len() - 1;
        self.scale(replicas);
    }

    fn scale(&mut self, replicas: usize) {
        self.replicas = replicas;
        (0..replicas).for_each(|ordinal| self.create_claim(ordinal));
    }

    fn create_claim(&mut self, ordinal: usize) {
        if !self.volumes.contains_key(&ordinal) {
            let name = self.new_name("pv");
            let lineage = Lineage::default();
            let volume = Volume {
                name,
                created: self.now,
                was_restored: false,
                node: ordinal,
                lineage,
                position: Position::root(self.new_branch()),
                last: self.head,
            };
            self.volumes.insert(ordinal, volume);
        }
    }

    fn delete_claim(&mut self, ordinal: usize) {
        if let Some(volume) = self.volumes.remove(&ordinal) {
            self.kept.push(volume.copy(ordinal, Role::Trash, volume.name.clone(), self.now));
            self.standby = None;
        }
    }

    fn delete(&mut self) {
        (0..NODES.len()).for_each(|ordinal| self.delete_claim(ordinal));
        self.replicas = 0;
    }

    fn capture(&mut self, role: Role) {
        let state = self.new_name(if role == Role::Backup { "b" } else { "s" });
        for (ordinal, volume) in &mut self.volumes {
            volume.capture();
            let name =
                if role == Role::Backup { state.clone() } else { format!("snapshot-{state}-{ordinal}") };
            let mut kept = volume.copy(*ordinal, role, name, self.now);
            kept.state = Some(state.clone());
            if role == Role::Backup {
                kept.location = REPOSITORY;
            }
            self.kept.push(kept);
        }
        if role == Role::Backup {
            self.last_backup = Some((state, self.replicas));
        }
    }

    fn relocate(&mut self, ordinal: usize) {
        let suffix = self.new_name("-moved-");
        let branch = self.new_branch();
        let Some(volume) = self.volumes.get_mut(&ordinal) else { return };
        volume.capture();
        self.kept.push(volume.copy(ordinal, Role::Trash, format!("{}{suffix}", volume.name), self.now));
        volume.node = (volume.node + 1) % NODES.len();
        volume.position = volume.position.child(branch);
    }

    fn promote(&mut self) {
        let Some((version, last)) = self.standby.take() else { return };
        let suffix = self.new_name("-superseded-");
        let branch = self.new_branch();
        let volume = self.volumes.get_mut(&0).unwrap();
        self.kept.push(volume.copy(0, Role::Superseded, format!("{}{suffix}", volume.name), self.now));
        volume.node = (volume.node + 1) % NODES.len();
        volume.lineage = version.fork(self.now);
        volume.position = version.position.unwrap().promoted(branch);
        self.head = last;
        self.forks.push(self.now);
    }

    fn restore(&mut self, request: &Request<'_>) {
        let Some(subject) = self.subject() else { return };
        let Ok(state) = choice::choose(&subject, request).chosen else { return };
        let sources = choice::source::copies(&subject, Some(&state));
        let suffix = self.new_name(".replaced-");
        if self.replicas == 0 {
            self.scale(self.last_backup.as_ref().unwrap().1);
        }
        for ordinal in 0..NODES.len() {
            let version = match state.copies.get(&claim_name(ordinal)) {
                Some(item) => item.copy.version.clone(),
                None if sources.get(&claim_name(ordinal)).is_some_and(|source| source == "empty") => {
                    Version::default()
                }
                None => continue,
            };
            let last = self.last_write(&state, ordinal).or(self.last_write(&state, 0)).unwrap();
            self.create_claim(ordinal);
            let branch = self.new_branch();
            let volume = self.volumes.get_mut(&ordinal).unwrap();
            self.kept.push(volume.copy(ordinal, Role::Trash, format!("{}{suffix}", volume.name), self.now));
            volume.lineage = version.fork(self.now);
            let start = version.position.map_or(Position::root(branch), |source| source.child(branch));
            volume.position = start.replacing(&volume.position);
            volume.last = last;
            volume.was_restored = true;
        }
        self.head = self.volumes[&0].last;
        self.forks.push(self.now);
        self.restored.push(self.head);
        self.standby = None;
    }
}
