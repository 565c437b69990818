//! Turns the written blocks of one device into the histories of its files.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs;
use std::path::PathBuf;
use std::sync::atomic::Ordering::SeqCst;
use std::time::SystemTime;

use fs_tree::{Changes, Mark};

use crate::Untracked;
use crate::extents::{BlockSet, Extent, differences, mask};
use crate::log::Log;
use crate::probe::{Counters, Probe, REGION_WORDS};
use crate::record::Record;
use crate::slots::{Admission, Rank, Slots};

/// The limit for all files of a device. It takes 48 MiB.
pub(crate) const MAX_EXTENTS: usize = 2 << 20;
pub(crate) const TOO_FRAGMENTED: Untracked = Untracked::Feature("more than two million extents");
/// The number of words that are logged at once.
const BATCH_WORDS: usize = 1 << 16;

#[derive(Debug)]
struct History {
    record: Record,
    counters: Counters,
    log: Log,
}

impl History {
    fn rank(&self) -> Rank {
        Rank { is_written: self.log.sequence > 0, size: self.record.size }
    }
}

/// The tracked files of a device, by inode number. A stored history is valid only if the kernel has its counters, so
/// it can be ended even when the disk is not writable.
#[derive(Debug)]
pub(crate) struct Files {
    probe: Probe,
    pub(crate) dir: PathBuf,
    histories: HashMap<u64, History>,
    /// The regions of the bitmap, each with the files that have an extent in it.
    owners: BTreeSet<(u64, u64)>,
    extents: usize,
    slots: Slots,
}

impl Files {
    pub(crate) fn open(probe: Probe, dir: PathBuf, max_files: usize) -> Result<Self, Untracked> {
        let slots = Slots::new(max_files);
        let mut files =
            Self { probe, dir, histories: HashMap::new(), owners: BTreeSet::new(), extents: 0, slots };
        for inode in files.probe.inodes()? {
            let [record, log] = files.paths(inode);
            match Record::load(&record).zip(Log::open(log).ok()) {
                Some(((record, counters), log)) => files.insert(inode, History { record, counters, log }),
                None => files.forget(inode),
            }
        }
        Ok(files)
    }

    fn paths(&self, inode: u64) -> [PathBuf; 2] {
        ["extents", "log"].map(|extension| self.dir.join(format!("{inode}.{extension}")))
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = (u64, &Record)> {
        self.histories.iter().map(|(inode, history)| (*inode, &history.record))
    }

    fn regions<'a>(&self, extents: &'a [Extent]) -> impl Iterator<Item = u64> + use<'a> {
        let count = self.probe.written.words().len() as u64 / REGION_WORDS;
        let words = extents.iter().map(Extent::words);
        words
            .flat_map(|it| it.start / REGION_WORDS..it.end.div_ceil(REGION_WORDS))
            .map(move |region| region % count)
    }

    fn insert(&mut self, inode: u64, history: History) {
        self.owners.extend(self.regions(&history.record.extents).map(|region| (region, inode)));
        self.extents += history.record.extents.len();
        self.slots.set(inode, history.rank());
        self.histories.insert(inode, history);
    }

    fn remove(&mut self, inode: u64) -> Option<History> {
        let history = self.histories.remove(&inode)?;
        for region in self.regions(&history.record.extents) {
            self.owners.remove(&(region, inode));
        }
        self.extents -= history.record.extents.len();
        Some(history)
    }

    /// Ends the history of a file.
    pub(crate) fn forget(&mut self, inode: u64) {
        self.probe.remove(inode);
        self.slots.release(inode);
        self.remove(inode);
        for path in self.paths(inode) {
            let _ = fs::remove_file(path);
        }
    }

    /// Brings a file's history up to date, and returns its changes. After an error, the caller must forget the file.
    pub(crate) fn changes(
        &mut self,
        inode: u64,
        record: Record,
        modified: SystemTime,
        since: Option<Mark>,
        is_live: bool,
    ) -> Result<Changes, Untracked> {
        self.collect(&record.extents);
        self.update(inode, record, modified)?;
        let History { record, counters, log } = self.histories.get_mut(&inode).expect("just updated");
        // The lowest bit records whether the file can change while the copy reads it.
        let mark = Some(Mark {
            history: counters.history ^ log.nonce,
            sequence: u64::from(log.sequence) << 1 | u64::from(is_live),
        });
        let whole = Changes { ranges: None, mark };
        let Some(since) = since else { return Ok(whole) };
        let Ok(position) = u32::try_from(since.sequence >> 1) else { return Ok(whole) };
        let Some(mut changed) = log.since(position, since.history ^ counters.history)? else {
            return Ok(whole);
        };
        // Such a copy may have read a state that was then undone without a write, so that the extents are as before.
        let was_live = since.sequence & 1 == 1;
        if was_live && changed.has(BlockSet::REMAPPED) {
            return Ok(whole);
        }
        if was_live && changed.has(BlockSet::HOLES) {
            let starts = [0].into_iter().chain(record.extents.iter().map(|extent| extent.end));
            let ends = record.extents.iter().map(|extent| extent.start).chain([record.size]);
            changed.add(starts.zip(ends).map(|(start, end)| start..end));
        }
        Ok(Changes { ranges: changed.ranges(record.size), mark })
    }

    pub(crate) fn compact(&mut self, inode: u64) {
        if self.histories.get_mut(&inode).is_some_and(|history| history.log.compact().is_err()) {
            self.forget(inode);
        }
    }

    /// Takes a slot for a file without a history, if necessary from one that needs it less.
    fn take_slot(&mut self, inode: u64, record: &Record, modified: SystemTime) -> Result<(), Untracked> {
        let is_written = self.slots.watch(inode, record.generation, modified);
        let rank = Rank { is_written, size: record.size };
        match self.slots.admit(rank) {
            Admission::Free => {}
            Admission::Displaces(other) => {
                tracing::debug!(
                    inode = other,
                    "a file gives up its tracking slot to {}",
                    record.path.display()
                );
                self.forget(other);
            }
            Admission::Refused => return Err(Untracked::NoSlot { is_written }),
        }
        self.slots.set(inode, rank);
        Ok(())
    }

    /// Logs how a file differs from its previous record, or starts a new history.
    fn update(&mut self, inode: u64, record: Record, modified: SystemTime) -> Result<(), Untracked> {
        let known = self.histories.get(&inode).filter(|old| old.record.generation == record.generation);
        let known = known.and_then(|old| Some((old, self.probe.counters(inode).ok()?)));
        let [record_path, log_path] = self.paths(inode);
        let (counters, log) = match known {
            Some((old, counters)) if old.counters == counters && old.record == record => return Ok(()),
            Some((old, counters)) if old.counters.history == counters.history => {
                let mut changed = BlockSet::default();
                changed.add(differences(&old.record.extents, &record.extents));
                changed.add(Some(old.record.size.min(record.size)..old.record.size.max(record.size)));
                if old.counters.holes != counters.holes {
                    changed.set(BlockSet::FLAGS, BlockSet::HOLES);
                }
                if old.counters.remaps != counters.remaps {
                    changed.set(BlockSet::FLAGS, BlockSet::REMAPPED);
                }
                let mut log = self.remove(inode).expect("just found").log;
                log.append(&changed)?;
                (counters, log)
            }
            _ => {
                if known.is_some() {
                    tracing::info!(
                        "the kernel skipped a write event, so {} is read completely",
                        record.path.display()
                    );
                }
                self.forget(inode);
                self.take_slot(inode, &record, modified)?;
                self.probe.add(inode, fs_tree::nonce())?;
                (self.probe.counters(inode)?, Log::create(log_path)?)
            }
        };
        if self.extents + record.extents.len() > MAX_EXTENTS {
            return Err(TOO_FRAGMENTED);
        }
        record.save(counters, &record_path)?;
        self.insert(inode, History { record, counters, log });
        Ok(())
    }

    /// Moves the bits of some extents from the bitmap to the logs.
    fn collect(&mut self, extents: &[Extent]) {
        let mut written = BTreeMap::new();
        for extent in extents {
            let mut words = extent.words();
            while !words.is_empty() {
                let bitmap = self.probe.written.words();
                let first = words.start as usize % bitmap.len();
                let end = bitmap.len().min(first + BATCH_WORDS.min((words.end - words.start) as usize));
                for word in &bitmap[first..end] {
                    let bits = word.load(SeqCst);
                    if bits != 0
                        && let bits @ 1.. = bits & mask(words.start, &extent.on_device())
                    {
                        *written.entry(words.start % bitmap.len() as u64).or_default() |= bits;
                    }
                    words.start += 1;
                }
                if written.len() >= BATCH_WORDS {
                    self.distribute(&std::mem::take(&mut written));
                }
            }
        }
        self.distribute(&written);
    }

    /// Logs bits for every file whose record has their blocks, and clears them. A block can be shared, or pass to
    /// another file and back.
    fn distribute(&mut self, written: &BTreeMap<u64, u64>) {
        let size = self.probe.written.words().len() as u64;
        let regions: BTreeSet<u64> = written.keys().map(|word| word / REGION_WORDS).collect();
        let owners = regions.into_iter().flat_map(|region| self.owners.range((region, 0)..(region + 1, 0)));
        for inode in owners.map(|(_, inode)| *inode).collect::<BTreeSet<_>>() {
            let history = self.histories.get_mut(&inode).expect("an owner has a history");
            let mut changed = BlockSet::default();
            for extent in &history.record.extents {
                let words = extent.words();
                for base in (words.start / size..words.end.div_ceil(size)).map(|lap| lap * size) {
                    let found = written.range(words.start.saturating_sub(base)..words.end - base);
                    changed.add(found.flat_map(|(word, bits)| extent.in_file(base + word, *bits)));
                }
            }
            if history.log.append(&changed).is_err() {
                self.forget(inode);
            } else {
                self.slots.set(inode, history.rank());
            }
        }
        // This can drop the bit of a second write. A copy still reads that write, because its query returns later.
        for (word, bits) in written {
            self.probe.written.words()[*word as usize].fetch_and(!bits, SeqCst);
        }
    }
}
