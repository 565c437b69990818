//! The events of a run, and their random selection.

use apimachinery::inject::Random;

use crate::disk::Role;

/// The first server, which also has the repository mounted.
pub(crate) const SERVER: &str = "a";
/// The machines with a copy of the state. One leads, and the other acts as a worker until it takes over.
pub(crate) const SERVERS: [&str; 2] = [SERVER, "b"];
pub(crate) const NODES: [&str; 3] = [SERVER, "b", "c"];
/// The scripts of this seed and the following ones also have faults of disks.
pub(crate) const FIRST_SEED_WITH_DISK_FAULTS: u64 = 200;
/// The scripts of this seed and the following ones have takeovers instead of backups and restores.
pub(crate) const FIRST_SEED_WITH_TAKEOVERS: u64 = 1000;
/// The scripts of this seed and the following ones let the controller choose among copies of several lineages.
pub(crate) const FIRST_SEED_WITH_CHOICES: u64 = 2000;

/// The scripts of this seed and the following ones step the clocks, and damage records or fail their reads.
pub(crate) const FIRST_SEED_WITH_CLOCKS: u64 = 3000;

/// The beginnings of the names of a copy's records.
pub(crate) const RECORDS: [&str; 4] = ["volume.json", "replica.json", "synced", ".placement."];

/// A StatefulSet with one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Set {
    /// Has two volumes with standby copies, and `when-node-lost: promote`.
    Db,
    /// Has one volume, without a standby copy.
    Queue,
    /// Has one volume with a standby copy, and `when-node-lost: promote`. It is in [`Set::GROUP`].
    Orders,
    /// The other member of that group.
    Uploads,
}

impl Set {
    pub(crate) const ALL: [Self; 4] = [Self::Db, Self::Queue, Self::Orders, Self::Uploads];
    /// The sets that are each a consistency group.
    pub(crate) const UNGROUPED: [Self; 2] = [Self::Db, Self::Queue];
    /// The members of one consistency group.
    pub(crate) const GROUP: [Self; 2] = [Self::Orders, Self::Uploads];

    pub(crate) fn has_standby(self) -> bool {
        self != Self::Queue
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Db => "db",
            Self::Queue => "queue",
            Self::Orders => "orders",
            Self::Uploads => "uploads",
        }
    }

    pub(crate) fn pod(self) -> String {
        format!("{}-0", self.name())
    }

    pub(crate) fn claims(self) -> &'static [&'static str] {
        match self {
            Self::Db => &["data-db-0", "wal-db-0"],
            Self::Queue => &["data-queue-0"],
            Self::Orders => &["data-orders-0"],
            Self::Uploads => &["data-uploads-0"],
        }
    }
}

/// A fault at one *step*, which is an API write or a message to a node from the storage controller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// The step takes effect, and the leader's controllers restart.
    LeaderCrash,
    /// The step takes effect, and its connection breaks.
    LostResponse,
    /// The connection breaks before the step.
    LostRequest,
    /// The step takes effect, and its receiver loses power for a few seconds.
    PowerCut,
    /// The step takes effect, and its receiver reboots from the last image of its disk.
    RevertedDisk,
    /// The receiver's disk is full from before the step, for a few seconds.
    FullDisk,
    /// The copies of [`Set::Db`] with this role are damaged before the step.
    Damage(Role, Harm),
    /// Before the step, the controllers restart, and this machine loses power until it is booted. Only the steps whose
    /// description has the text count.
    #[cfg_attr(not(test), expect(dead_code, reason = "it occurs only in scenarios"))]
    Outage(&'static str, &'static str),
}

impl Fault {
    pub(crate) const OF_PROCESSES: [Self; 4] =
        [Self::LeaderCrash, Self::LostResponse, Self::LostRequest, Self::PowerCut];
}

/// Damage to one block of a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Harm {
    FlippedBit,
    /// It reads as zeros.
    LostBlock,
    /// It cannot be read until it is written. In a live volume, that lasts only a few seconds.
    ReadError,
}

impl Harm {
    pub(crate) const ALL: [Self; 3] = [Self::FlippedBit, Self::LostBlock, Self::ReadError];
}

/// A deliberate bug, which the checks must detect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(not(test), expect(dead_code, reason = "only tests inject bugs"))]
pub(crate) enum Bug {
    SupersededCopyIsDeleted,
    PruneRemovesEverything,
    NodeIgnoresPlacement,
    NodeIgnoresFence,
    SourceIsNotLocked,
    RestoreIsNotVerified,
    ChecksumsAreLost,
    CommitIsSkipped,
    CommitSkipsOneVolume,
    SnapshotIsNeverDeleted,
    SyncLeavesNoMark,
    PredictionMissesCordon,
    PredictionOverstatesCopy,
    PredictionMissesFenceTimeout,
    TakeoverTrustsItsState,
    FreeSpaceIsOverstated,
}

/// A node's name, or a set's name for the node of its volumes.
pub(crate) type NodeOrSet = &'static str;

/// An action of the user, or an accident. Operations continue in the background, and impossible events are skipped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(not(test), expect(dead_code, reason = "some events occur only in scenarios"))]
pub(crate) enum Event {
    Deploy(Set, NodeOrSet),
    /// Lets the pods write for this many seconds.
    Write(u64),
    /// Waits until every operation has ended and every pod runs, or else `stead why` names a way out.
    Settle,
    /// Injects a fault after this many further steps, unless the cluster settles first.
    Inject(Fault, u64),
    BackUp,
    /// Prunes with `--keep-last 1`.
    Prune,
    /// Restores a set without naming a backup.
    Restore(Set),
    /// Runs `stead restore --yes`, and checks the controller's choice.
    RestoreNewest(Set),
    /// Deletes a set with its PVCs, and applies it again on this node.
    Recreate(Set, NodeOrSet),
    Snapshot(Set),
    DeleteSnapshot(Set),
    RollBack(Set),
    /// Undoes the last restore or rollback.
    Undo(Set),
    /// Removes the nodes from the status of the last restore, as if release 0.2.0 had made it.
    ForgetNodes(Set),
    /// Deletes all Restores as soon as data is staged, and checks that none stays outside the trash.
    CancelRestores,
    Move(Set, NodeOrSet),
    /// Moves a set to the node of its standby copies.
    MoveToStandby(Set),
    /// From now on, a pod of the set writes on any node that would mount its volumes while it has no other.
    BypassScheduler(Set),
    CancelMoves,
    Drain(NodeOrSet),
    Promote(Set),
    /// Drains a worker, deletes its Node, and erases its disk.
    Remove(NodeOrSet),
    /// Shuts a machine down in an orderly way.
    ShutDown(NodeOrSet),
    PowerOff(NodeOrSet),
    /// Cuts a worker's network, while its pods keep running.
    Disconnect(NodeOrSet),
    /// Destroys a worker with its disk.
    Lose(NodeOrSet),
    /// Like `Lose`, and compares the outcome with the prediction of `stead risks`.
    Predict(NodeOrSet),
    /// Like `Disconnect`, which is also what a killed stead amounts to, and compares the outcome in the same way.
    PredictDisconnect(NodeOrSet),
    CordonAll,
    UncordonAll,
    /// Marks a node as a witness, so that it gets no pods and no copies.
    MakeWitness(NodeOrSet),
    /// Removes `when-node-lost` from [`Set::Db`].
    DisableFailover,
    /// Saves an image of a machine's disk.
    SaveDisk(NodeOrSet),
    /// Reboots a machine from that image.
    RevertDisk(NodeOrSet),
    /// Damages the copies of a set's first volume that have a role.
    Damage(Set, Role, Harm),
    /// Has the sandboxes on a machine outlast their containers by this many seconds.
    DelaySandboxes(NodeOrSet, u64),
    /// Leaves a machine's disk with less space than a copy of a volume needs.
    LimitSpace(NodeOrSet),
    /// Leaves a machine's disk with only the host's reserve.
    FillDisk(NodeOrSet),
    FreeDisk(NodeOrSet),
    /// Makes a machine's disk read-only, also across reboots.
    FailDisk(NodeOrSet),
    /// Like `FailDisk`, and compares the outcome with the prediction for the loss of the machine.
    PredictFailedDisk(NodeOrSet),
    /// Has a machine's disk fail every read of the records whose names begin with this text.
    FailReads(NodeOrSet, &'static str),
    /// Fails every read of this record of the standby copy of a set's first volume.
    FailStandbyReads(Set, &'static str),
    /// Overwrites this record of the standby copy of a set's first volume with zeros.
    DamageRecord(Set, &'static str),
    /// Steps a machine's clock, so that it is off by this many hours.
    SetClock(NodeOrSet, i64),
    /// Makes all disks readable and writable again.
    RepairDisks,
    /// Recreates the StorageClass of [`Set::Db`] without standby copies.
    WithdrawStandby,
    /// Deletes all StandbyCopies.
    DeleteStandby,
    /// Waits until `stead why` has this text for the first PVC of [`Set::Db`].
    ExpectWhy(&'static str),
    /// Deletes the files of the only set on a machine, whose pod then starts again.
    Empty(Set),
    /// Runs `stead node off` for the machines without power.
    DeclareOff,
    /// Boots and reconnects all machines that still exist.
    Return,
    Boot(NodeOrSet),
    /// Powers the leader off, and runs `stead takeover` on the other server, with the state that it last received.
    TakeOver,
    /// The same, but stead dies on this node after the reset has found it running.
    TakeOverWithout(NodeOrSet),
    /// Like `TakeOver`, but the survivor's etcd has received nothing since the last `SaveState`.
    TakeOverFromSavedState,
    /// Like `TakeOver`, but the user kills the first command once an object has this text, and waits.
    InterruptTakeOver(&'static str),
    /// The same, but the user does not run it again.
    AbandonTakeOver(&'static str),
    /// Has another node than the first server mount the repository.
    KeepBackupsOn(NodeOrSet),
    /// Boots a destroyed machine with an empty disk.
    Reinstall(NodeOrSet),
    /// Checks that a set runs with the writes of its newest backup, and has started on older data this many times.
    ExpectBackedUp(Set, usize),
    /// Checks the number of volumes in the leader's trash that do not expire.
    ExpectHeldInTrash(usize),
    /// Destroys the server, and runs `stead backup restore --keep-nodes` on its replacement.
    LoseServer,
    /// Restores a second cluster from the repository, which then writes and makes a backup.
    Drill,
    /// Runs `stead protect`, and then visits this many days, evenly spread over a year.
    ProtectForAYear(u32),
    /// The same with `--keep-at-most 30d`.
    ProtectForAYearWithCeiling(u32),
    SaveState,
    /// Runs `stead store restore` with the last saved state.
    RestoreState,
}

/// The input of a run.
#[derive(Clone, Debug, Default)]
pub(crate) struct Script {
    pub(crate) seed: u64,
    pub(crate) events: Vec<Event>,
    pub(crate) bug: Option<Bug>,
    pub(crate) is_verbose: bool,
}

impl Script {
    /// Returns the script of a seed.
    pub(crate) fn random(seed: u64) -> Self {
        let random = Random::seeded(seed);
        if seed >= FIRST_SEED_WITH_CLOCKS {
            return Self { seed, events: with_wrong_clocks(seed, &random), ..Self::default() };
        }
        if seed >= FIRST_SEED_WITH_CHOICES {
            return Self { seed, events: random_history(&random), ..Self::default() };
        }
        let mut events = Set::UNGROUPED.map(|set| Event::Deploy(set, pick(&random, &NODES))).to_vec();
        let has_takeovers = seed >= FIRST_SEED_WITH_TAKEOVERS;
        if !has_takeovers {
            events.extend([Event::BackUp, Event::Snapshot(Set::Db), Event::Settle, Event::SaveState]);
        }
        for _ in 0..6 + random.below(10) {
            if random.below(3) == 0 {
                events.push(Event::Inject(pick(&random, &Fault::OF_PROCESSES), random.below(40)));
            } else if seed >= FIRST_SEED_WITH_DISK_FAULTS && !has_takeovers {
                events.push(random_disk_event(&random));
            }
            events.push(if has_takeovers { random_failover_event(&random) } else { random_event(&random) });
            events.push(Event::Write(pick(&random, &[0, 1, 2, 4, 10, 15, 70])));
        }
        events.push(Event::Return);
        Self { seed, events, ..Self::default() }
    }
}

/// Returns the events of an earlier seed of each kind in turn, with faults of clocks and records in between.
fn with_wrong_clocks(seed: u64, random: &Random) -> Vec<Event> {
    let first = [0, FIRST_SEED_WITH_TAKEOVERS, FIRST_SEED_WITH_CHOICES][(seed % 3) as usize];
    let mut events = Vec::new();
    for event in Script::random(first + seed % FIRST_SEED_WITH_DISK_FAULTS).events {
        events.push(event);
        let node = pick(random, &NODES);
        match random.below(12) {
            _ if !matches!(event, Event::Write(_)) => {}
            0..5 => events.push(Event::SetClock(node, pick(random, &[-72, -8, 0, 0, 2, 8, 72]))),
            5 => events.push(Event::DamageRecord(Set::Db, pick(random, &RECORDS[..2]))),
            6 | 7 => events.extend([
                Event::FailReads(node, pick(random, &RECORDS)),
                Event::Write(40),
                Event::RepairDisks,
            ]),
            _ => {}
        }
    }
    events
}

/// Returns the history of one set, whose operations do not overlap.
fn random_history(random: &Random) -> Vec<Event> {
    let set = Set::Queue;
    let mut events = vec![Event::Deploy(set, pick(random, &NODES))];
    for _ in 0..8 + random.below(8) {
        let event = match random.below(12) {
            0..3 => Event::Snapshot(set),
            3..5 => Event::BackUp,
            5 => Event::RollBack(set),
            6..8 => Event::Move(set, pick(random, &NODES)),
            8 => Event::Recreate(set, pick(random, &NODES)),
            _ => Event::RestoreNewest(set),
        };
        events.extend([Event::Write(2), event, Event::Settle]);
    }
    events.push(Event::RestoreNewest(set));
    events
}

fn random_event(random: &Random) -> Event {
    let set = pick(random, &[Set::Db, Set::Db, Set::Queue]);
    let place = pick(random, &["a", "b", "c", "db"]);
    match random.below(32) {
        0..3 => Event::BackUp,
        3..5 => Event::Prune,
        5..7 => Event::Restore(set),
        7 => Event::Snapshot(set),
        8 => Event::DeleteSnapshot(set),
        9..11 => Event::RollBack(set),
        11 => Event::Undo(set),
        12..15 => Event::Move(set, pick(random, &NODES)),
        15 => Event::CancelMoves,
        16 => Event::Drain(place),
        17 => Event::Promote(Set::Db),
        18 => Event::Remove(place),
        19 => Event::ShutDown(place),
        20 => Event::PowerOff(place),
        21 => Event::Disconnect(place),
        22 => Event::Lose(place),
        23 => Event::DeclareOff,
        24 => Event::LoseServer,
        25 => Event::Drill,
        26 => Event::SaveState,
        27 => Event::RestoreState,
        _ => Event::Return,
    }
}

fn random_failover_event(random: &Random) -> Event {
    let place = pick(random, &["a", "b", "c", "db"]);
    match random.below(16) {
        0..4 => Event::Move(pick(random, &[Set::Db, Set::Db, Set::Queue]), pick(random, &NODES)),
        4 => Event::Drain(place),
        5 => Event::ShutDown(place),
        6..8 => Event::PowerOff(place),
        8 => Event::Disconnect(place),
        9..11 => Event::Boot(pick(random, &NODES)),
        11..14 => Event::TakeOver,
        _ => Event::Return,
    }
}

fn random_disk_event(random: &Random) -> Event {
    let role = pick(random, &[Role::Live, Role::Standby, Role::Snapshot, Role::Snapshot]);
    let harm = pick(random, &Harm::ALL);
    match random.below(8) {
        0..2 => Event::Damage(Set::Db, role, harm),
        2..4 => Event::Inject(Fault::Damage(role, harm), random.below(40)),
        4..6 => Event::Inject(Fault::FullDisk, random.below(40)),
        6 => Event::SaveDisk(pick(random, &NODES)),
        _ => Event::Inject(Fault::RevertedDisk, random.below(40)),
    }
}

fn pick<T: Copy>(random: &Random, items: &[T]) -> T {
    items[random.below(items.len() as u64) as usize]
}
