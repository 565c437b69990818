//! Loads the programs of `bpf/tracking.c` for one device, and reads their maps.

use std::error::Error;
use std::fs;
use std::os::fd::{AsFd, AsRawFd};
use std::path::Path;

use aya::maps::{HashMap, Map, MapData};
use aya::programs::links::{FdLink, PinnedLink};
use aya::programs::{ProgramError, ProgramFd, ProgramInfo, RawTracePoint};
use aya::{EbpfLoader, include_bytes_aligned};

use crate::device::{Device, Kind, Layout};
use crate::sys::SharedWords;
use crate::{BLOCK, Untracked};

pub(crate) static OBJECT: &[u8] = include_bytes_aligned!("../bpf/tracking.o");
/// The size of the bitmap is a multiple of this, which covers 16 MiB.
pub(crate) const REGION_WORDS: u64 = 64;
/// 32 MiB. Blocks that are 1 TiB apart share a bit, which can only cause additional reads.
const MAX_WORDS: u64 = 4 << 20;
const PROGRAMS: [&str; 3] = ["stead_write", "stead_hole", "stead_remap"];
/// This tracepoint and its ioctl are new in Linux 6.10.
const EXCHANGE_RANGE: &str = "xfs_exchrange_before";

/// Returns the tracepoints of each program.
fn tracepoints(kind: Kind) -> [&'static [&'static str]; 3] {
    let (holes, remaps): (&[&str], &[&str]) = match kind {
        Kind::Raw => (&[], &[]),
        Kind::Ext4 => (
            &["ext4_punch_hole", "ext4_zero_range", "ext4_truncate_enter"],
            &["ext4_collapse_range", "ext4_insert_range"],
        ),
        Kind::Xfs => (
            &["xfs_free_file_space", "xfs_zero_file_space", "xfs_itruncate_extents_start"],
            &[
                "xfs_collapse_file_space",
                "xfs_insert_file_space",
                "xfs_reflink_remap_extent_dest",
                "xfs_swap_extent_before",
                EXCHANGE_RANGE,
            ],
        ),
    };
    [&["block_bio_queue"], holes, remaps]
}

/// The kernel's counters for one file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Counters {
    /// Changes when the kernel skips the program that records writes.
    pub(crate) history: u64,
    /// The operations that may have replaced data with a hole.
    pub(crate) holes: u64,
    /// The operations that may have moved data without writing it.
    pub(crate) remaps: u64,
}

/// Attached programs. Dropping detaches them, unless they are pinned.
#[derive(Debug)]
pub(crate) struct Probe {
    pub(crate) written: SharedWords,
    files: HashMap<MapData, u64, [u64; 3]>,
    programs: Vec<ProgramFd>,
    _links: Vec<FdLink>,
}

impl Probe {
    /// Attaches new programs, and pins them if there is a directory.
    pub(crate) fn attach(device: Device, layout: Layout, pins: Option<&Path>) -> Result<Self, Untracked> {
        let words =
            layout.sectors.div_ceil(64 * BLOCK / 512).clamp(1, MAX_WORDS).next_multiple_of(REGION_WORDS);
        let mut object = EbpfLoader::new()
            .override_global("DEVICE", &device.number, true)
            .override_global("DISK", &layout.disk, true)
            .override_global("FIRST_SECTOR", &layout.first_sector, true)
            .override_global("END_SECTOR", &(layout.first_sector + layout.sectors), true)
            .override_global("WORDS", &words, true)
            .map_max_entries("written", words as u32)
            .load(OBJECT)
            .map_err(bpf)?;
        let mut programs = Vec::new();
        let mut links = Vec::new();
        for (name, tracepoints) in PROGRAMS.into_iter().zip(tracepoints(device.kind)) {
            let program: &mut RawTracePoint =
                object.program_mut(name).expect("in the object").try_into().map_err(bpf)?;
            program.load().map_err(bpf)?;
            programs.push(program.fd().map_err(bpf)?.try_clone()?);
            pins.map(|dir| program.pin(dir.join(name))).transpose().map_err(bpf)?;
            for tracepoint in tracepoints {
                let id = match program.attach(tracepoint) {
                    Err(ProgramError::SyscallError(error))
                        if *tracepoint == EXCHANGE_RANGE
                            && error.io_error.raw_os_error() == Some(libc::ENOENT) =>
                    {
                        continue;
                    }
                    id => id.map_err(bpf)?,
                };
                let link = FdLink::from(program.take_link(id).map_err(bpf)?);
                links.push(match pins {
                    Some(dir) => link.pin(dir.join(tracepoint)).map_err(bpf)?.into(),
                    None => link,
                });
            }
        }
        Self::new(programs, links, |name| {
            let map = object.take_map(name).expect("in the object");
            pins.map(|dir| map.pin(dir.join(name))).transpose().map_err(bpf)?;
            Ok(map)
        })
    }

    /// Opens pinned programs. It holds their links, so that removing a pin does not detach them unnoticed.
    pub(crate) fn open(kind: Kind, pins: &Path) -> Result<Self, Untracked> {
        let programs = PROGRAMS.iter().map(|name| ProgramInfo::from_pin(pins.join(name))?.fd());
        let names = tracepoints(kind)
            .concat()
            .into_iter()
            .filter(|name| *name != EXCHANGE_RANGE || pins.join(name).exists());
        let links = names.map(|name| PinnedLink::from_pin(pins.join(name)).map(FdLink::from));
        Self::new(
            programs.collect::<Result<_, _>>().map_err(bpf)?,
            links.collect::<Result<_, _>>().map_err(bpf)?,
            |name| MapData::from_pin(pins.join(name)).and_then(Map::from_map_data).map_err(bpf),
        )
    }

    fn new(
        programs: Vec<ProgramFd>,
        links: Vec<FdLink>,
        mut map: impl FnMut(&str) -> Result<Map, Untracked>,
    ) -> Result<Self, Untracked> {
        let Map::Array(array) = map("written")? else {
            return Err(Untracked::Bpf("the bitmap is not an array".into()));
        };
        let written =
            SharedWords::map(array.fd().as_fd(), array.info().map_err(bpf)?.max_entries() as usize)?;
        Ok(Self { written, files: map("files")?.try_into().map_err(bpf)?, programs, _links: links })
    }

    /// Starts to count the operations on a file.
    pub(crate) fn add(&mut self, inode: u64, history: u64) -> Result<(), Untracked> {
        self.files.insert(&inode, &[history, 0, 0], 0).map_err(bpf)
    }

    pub(crate) fn remove(&mut self, inode: u64) {
        let _ = self.files.remove(&inode);
    }

    pub(crate) fn inodes(&self) -> Result<Vec<u64>, Untracked> {
        self.files.keys().collect::<Result<_, _>>().map_err(bpf)
    }

    /// Returns a file's counters. A skipped run of a program counts for every file.
    pub(crate) fn counters(&self, inode: u64) -> Result<Counters, Untracked> {
        let mut counters = self.files.get(&inode, 0).map_err(bpf)?;
        for (counter, program) in counters.iter_mut().zip(&self.programs) {
            let info = fs::read_to_string(format!("/proc/self/fdinfo/{}", program.as_fd().as_raw_fd()))?;
            let skipped = info.lines().find_map(|line| line.strip_prefix("recursion_misses:"));
            *counter = counter.wrapping_add(skipped.unwrap_or_default().trim().parse().map_err(bpf)?);
        }
        let [history, holes, remaps] = counters;
        Ok(Counters { history, holes, remaps })
    }
}

/// Keeps the root cause, because the other messages can contain the whole log of the verifier.
fn bpf(error: impl Error + 'static) -> Untracked {
    tracing::debug!(%error, "a BPF operation failed");
    let causes = std::iter::successors(Some(&error as &dyn Error), |error| (*error).source());
    Untracked::Bpf(causes.last().map(ToString::to_string).unwrap_or_default())
}
