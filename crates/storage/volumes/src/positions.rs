//! Stores [`Position`]s in the directory of a volume or a replica.
//!
//! The link `head` has the [`Point`] of a volume's last capture. Without it, the volume has the position in its record.
//! `branch.ID` is a file with the ancestors of a branch. On a full disk it is a link to the branch's parent instead.
//! A branch without an intact entry has no known ancestors, so damage can only make a copy cover fewer others.

use std::path::{Path, PathBuf};

use storage_plan::copies::{Point, Position};

use crate::VolumeError;
use crate::files::{entries, sync};
use crate::stored::{self, Stored};

const HEAD: &str = "head";
const BRANCH_PREFIX: &str = "branch.";
/// The number of links that are followed, which is more than a position has ancestors.
const MAX_LINKS: usize = 128;

fn branch_path(dir: &Path, branch: u64) -> PathBuf {
    dir.join(format!("{BRANCH_PREFIX}{branch:x}"))
}

fn read_point(link: &Path) -> Result<Stored<Point>, VolumeError> {
    stored::read_link(link, |target| target.parse().ok())
}

/// Returns the target of the link `head`.
pub(crate) fn head(dir: &Path) -> Result<Option<Point>, VolumeError> {
    Ok(read_point(&dir.join(HEAD))?.intact())
}

/// Returns the last capture of a volume whose record has the position `base`.
pub(crate) fn read(dir: &Path, base: Option<&Position>) -> Result<Option<Position>, VolumeError> {
    match head(dir)? {
        Some(point) => resolve(dir, point, base).map(Some),
        None => Ok(base.cloned()),
    }
}

/// Follows the links from a point. Returns the points that have one, newest first, and the first that has none.
fn follow_links(dir: &Path, mut point: Point) -> Result<(Vec<Point>, Point), VolumeError> {
    let mut linked = Vec::new();
    while linked.len() < MAX_LINKS
        && let Stored::Intact(parent) = read_point(&branch_path(dir, point.branch))?
    {
        linked.push(std::mem::replace(&mut point, parent));
    }
    Ok((linked, point))
}

/// Completes a point with the ancestors of its branch.
pub(crate) fn resolve(dir: &Path, point: Point, base: Option<&Position>) -> Result<Position, VolumeError> {
    let (linked, oldest) = follow_links(dir, point)?;
    let recorded: Option<Position> = stored::read_json(&branch_path(dir, oldest.branch))?.intact();
    let branch = recorded.into_iter().chain(base.cloned()).find(|known| known.point.branch == oldest.branch);
    let oldest = Position { point: oldest, ..branch.unwrap_or_else(|| Position::root(oldest.branch)) };
    Ok(linked.iter().rfold(oldest, |parent, point| parent.child(point.branch).at(point.sequence)))
}

/// Returns the IDs of the branches that have an entry.
pub(crate) fn branches(dir: &Path) -> Result<Vec<u64>, VolumeError> {
    let parse = |name: &String| u64::from_str_radix(name.strip_prefix(BRANCH_PREFIX)?, 16).ok();
    Ok(entries(dir)?.iter().filter_map(parse).collect())
}

/// Durably stores the ancestors of a position, and removes the entries that the `current` point does not need.
pub(crate) fn add_branch(dir: &Path, position: &Position, current: Option<Point>) -> Result<(), VolumeError> {
    let mut needed = Vec::new();
    if let Some(current) = current {
        let (linked, oldest) = follow_links(dir, current)?;
        needed.extend(linked.iter().chain([&oldest]).map(|point| point.branch));
    }
    if needed.first() == Some(&position.point.branch) {
        return Ok(());
    }
    for branch in branches(dir)?.into_iter().filter(|branch| !needed.contains(branch)) {
        stored::remove(&branch_path(dir, branch))?;
    }
    let path = branch_path(dir, position.point.branch);
    let write = || atomic_file::write(&path, &serde_json::to_vec(position)?, 0o644);
    if write().is_err()
        && let Some(parent) = position.ancestors.first()
    {
        stored::write_link(&path, &parent.to_string())?;
        sync(dir)?;
    }
    Ok(())
}

/// Durably makes a position that of the volume's last capture.
pub(crate) fn write(dir: &Path, position: &Position) -> Result<(), VolumeError> {
    add_branch(dir, position, head(dir)?)?;
    set_head(dir, Some(position.point))
}

/// Durably replaces or removes the link `head`.
pub(crate) fn set_head(dir: &Path, point: Option<Point>) -> Result<(), VolumeError> {
    match point {
        Some(point) => stored::write_link(&dir.join(HEAD), &point.to_string())?,
        None => drop(stored::remove(&dir.join(HEAD))?),
    }
    sync(dir)
}
