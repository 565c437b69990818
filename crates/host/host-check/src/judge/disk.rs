//! File systems, free space and fsync times.

use std::path::{Path, PathBuf};
use std::time::Duration;

use apimachinery::size::format_bytes;
use node_plan::node_pressure::Resource;
use volumes::{TrackingMethod, UNTRACKED_REMEDY, UntrackedFile};

use super::or_ok;
use crate::facts::{Disk, Facts, NEEDS_ROOT, Writes};
use crate::report::{Finding, Status};

/// The median above which commits are noticeably slow.
const SLOW_MEDIAN: Duration = Duration::from_millis(10);
/// A single fsync of this length takes half of the default election timeout.
const STALL: Duration = Duration::from_secs(1);
/// The file systems that cannot be the upper layer of overlayfs.
const NO_UPPER_LAYER: [&str; 8] = ["overlay", "nfs", "nfs4", "cifs", "smb3", "vfat", "exfat", "ecryptfs"];

pub(super) fn judge(facts: &Facts, dir: &Path, disk: Option<&Disk>) -> Vec<Finding> {
    let path = dir.display();
    let is_volume_path = !dir.starts_with(&facts.data_dir);
    // stead runs without a volume path: only the volumes on it wait.
    let (unusable, flag) =
        if is_volume_path { (Status::Warning, "--volume-path") } else { (Status::Failed, "--data-dir") };
    let problem = |status: Status, text: &str| status.of("disk", format!("{path} {text}"));
    let Some(disk) = disk else {
        return vec![problem(unusable, "does not respond").fix("look for I/O errors in the output of dmesg")];
    };
    if let Some(mount) = &disk.missing_mount {
        return vec![
            problem(unusable, "is on a disk that is not mounted").fix(format!("mount {}", mount.display())),
        ];
    }
    if is_volume_path && !disk.exists {
        return vec![problem(unusable, "does not exist").fix("mount the disk, or create the directory")];
    }
    let fs_type = disk.fs_type.as_str();
    let free = format_bytes(disk.space.disk.available);
    let elsewhere = format!("choose a directory on a writable ext4, XFS or btrfs disk with {flag}");
    let mut problems = Vec::new();
    match &disk.writes {
        Writes::Failed(error) => {
            return vec![problem(unusable, &format!("is not writable: {error}")).fix(elsewhere)];
        }
        Writes::Full => return vec![problem(unusable, "is full").fix("delete files, or enlarge the disk")],
        Writes::Synced { .. } | Writes::NeedsRoot => {}
    }
    if facts.has_node && dir == facts.data_dir {
        if NO_UPPER_LAYER.contains(&fs_type) {
            problems.push(
                problem(
                    Status::Failed,
                    &format!("is on {fs_type}, which cannot hold the writable layers of containers"),
                )
                .fix(&elsewhere),
            );
        }
        problems.extend(facts.thresholds.met(&disk.space).iter().map(|met| {
            let left = if met.resource == Resource::Inodes {
                format!("{} inodes", disk.space.inodes.available)
            } else {
                free.clone()
            };
            problem(Status::Warning, &format!("has only {left} free, so pods are evicted"))
                .fix("delete files, enlarge the disk, or lower --eviction-hard")
        }));
    }
    if matches!(fs_type, "tmpfs" | "ramfs") {
        problems.push(
            problem(Status::Warning, &format!("is on {fs_type}, so a reboot deletes its data"))
                .fix(elsewhere),
        );
    }
    if facts.has_node && disk.is_noexec {
        problems.push(
            problem(Status::Warning, "is mounted with noexec, so programs stored there may not run")
                .fix("remove noexec from the mount options"),
        );
    }
    let capacity = format_bytes(disk.space.disk.capacity);
    let mut findings = or_ok(problems, "disk", format!("{path}: {fs_type}, {free} of {capacity} free"));
    findings.push(match disk.writes {
        Writes::Synced { median, slowest } => fsync(dir, median, slowest),
        _ => Status::Skipped.of("fsync", format!("{path}: {NEEDS_ROOT}")),
    });
    findings
}

/// Reports how copies find the changes to the volumes in a directory, if it can have any.
pub(super) fn change_tracking(facts: &Facts, dir: &Path, disk: &Disk) -> Option<Finding> {
    let separate = facts.data_dir.join("volumes");
    let default =
        if facts.disks.iter().any(|(dir, _)| *dir == separate) { &separate } else { &facts.data_dir };
    let has_volumes = dir == default || disk.exists && !dir.starts_with(&facts.data_dir);
    let finding =
        |status: Status, text: &str| status.of("change-tracking", format!("{}: {text}", dir.display()));
    (facts.has_node && has_volumes && disk.missing_mount.is_none()).then(|| match &disk.tracking {
        None => finding(Status::Skipped, NEEDS_ROOT),
        Some(TrackingMethod::WriteTracking) => write_tracking(dir, disk.untracked.as_ref()),
        Some(TrackingMethod::Btrfs) => finding(Status::Ok, "btrfs extents"),
        Some(TrackingMethod::FullScan(reason)) => finding(
            Status::Info,
            &format!("copies reread changed files while pods are frozen, because {reason}"),
        )
        .fix("keep large databases on ext4, XFS or btrfs with default options, and use a current kernel"),
    })
}

/// Names no file, because the report is part of support bundles.
fn write_tracking(dir: &Path, untracked: Option<&(PathBuf, UntrackedFile)>) -> Finding {
    let finding = |status: Status, detail: &str| {
        status.of("change-tracking", format!("{}: write tracking{detail}", dir.display()))
    };
    let Some((data, file)) = untracked else { return finding(Status::Ok, "") };
    let UntrackedFile { bytes, reason, .. } = file;
    let data = data.display();
    if !file.is_changing {
        return finding(
            Status::Info,
            &format!(", but some idle files in {data} are not tracked, because {reason}"),
        );
    }
    let status = if file.is_costly() { Status::Warning } else { Status::Info };
    let size = format_bytes(*bytes);
    finding(
        status,
        &format!(", but copies reread a file of {size} in {data} while pods are frozen, because {reason}"),
    )
    .fix(UNTRACKED_REMEDY)
}

fn fsync(dir: &Path, median: Duration, slowest: Duration) -> Finding {
    let millis = |time: Duration| format!("{:.1} ms", time.as_secs_f64() * 1e3);
    let times = format!("{}: median {}, slowest {}", dir.display(), millis(median), millis(slowest));
    if median <= SLOW_MEDIAN && slowest < STALL {
        return Status::Ok.of("fsync", times);
    }
    Status::Warning
        .of("fsync", format!("{times}; every commit waits for an fsync"))
        .fix("use an SSD, or reduce other writes to this disk")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusal_of_a_large_file_that_changes_is_a_warning() {
        assert_eq!(write_tracking(Path::new("/d"), None).status, Status::Ok);
        for (is_changing, bytes, status) in
            [(false, 1 << 30, Status::Info), (true, 1 << 20, Status::Info), (true, 1 << 30, Status::Warning)]
        {
            let file = UntrackedFile { file: "private".into(), bytes, is_changing, reason: "no slot".into() };
            let finding = write_tracking(Path::new("/d"), Some(&("/d/pv".into(), file)));
            let text = format!("{finding:?}");
            assert!(
                finding.status == status && text.contains("no slot") && !text.contains("private"),
                "{text}"
            );
        }
    }

    #[test]
    fn slow_median_or_one_stall_is_a_warning() {
        for (median, slowest, status) in
            [(10, 900, Status::Ok), (11, 11, Status::Warning), (1, 1000, Status::Warning)]
        {
            let finding =
                fsync(Path::new("/d"), Duration::from_millis(median), Duration::from_millis(slowest));
            assert_eq!(finding.status, status, "{finding:?}");
        }
    }
}
