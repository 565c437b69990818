//! Adds the paths that a restore leaves alone to the map of a patch, which then finds no difference in their files.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use storage_plan::backup::excluded_paths::contains;
use storage_plan::file_access::databases::FileType;

use super::build::entries::order;
use super::map::{Index, Map, MapWriter};
use super::node::{Kind, Node};
use super::pool::Pool;
use super::runs::{self, BLOCK};
use super::{MAP, damaged};
use crate::Volumes;
use crate::replace::kept::{Survey, is_above};

impl Volumes {
    pub(crate) fn survey_packed(&self, dir: &Path, paths: &[String]) -> io::Result<Survey> {
        let packed = self.open_packed(dir)?;
        survey(&packed.pool, &packed.map, paths)
    }
}

fn survey(pool: &Pool, map: &Map, paths: &[String]) -> io::Result<Survey> {
    let mut survey = Survey::default();
    map.for_each(pool, |node| {
        let blocks: u64 = runs::stored(&node.runs).map(|run| run.end - run.start).sum();
        survey.add(paths, &node.path, FileType::new(node.kind.is_none()), blocks * BLOCK);
        Ok(())
    })?;
    Ok(survey)
}

/// Durably replaces `wanted`, the map in `dir`, with one that has the kept paths of `current`. Both share a pool.
pub(super) fn merge(dir: &Path, wanted: &Map, current: &Map, paths: &[String]) -> io::Result<Map> {
    let pool = &Pool::open_to_write(dir)?;
    let paths = &survey(pool, current, paths)?.select(&survey(pool, wanted, paths)?, paths);
    let mut added = BTreeMap::new();
    let is_added = |path: &[u8]| contains(paths, path) || is_above(paths, path);
    for_each_selected(pool, current, is_added, |node| {
        added.insert(order(&node.path), node);
        Ok(())
    })?;
    let mut added = added.into_iter().peekable();
    let mut writer = MapWriter::new(wanted, wanted.scrubbed_at);
    let remains = |path: &[u8]| !contains(paths, path);
    for_each_selected(pool, wanted, remains, |node| {
        let key = order(&node.path);
        while let Some((_, earlier)) = added.next_if(|(other, _)| *other < key) {
            writer.push(pool, &earlier)?;
        }
        // A directory above a kept path gets its restored metadata.
        added.next_if(|(other, _)| *other == key);
        writer.push(pool, &node)
    })?;
    added.try_for_each(|(_, node)| writer.push(pool, &node))?;
    let merged = Map { has_checksums: wanted.has_checksums && current.has_checksums, ..writer.finish(pool)? };
    pool.sync()?;
    merged.write(&dir.join(MAP)).map(|()| merged)
}

/// Visits some entries of a map. A hard link to one of the others becomes a file of its own.
fn for_each_selected(
    pool: &Pool,
    map: &Map,
    is_selected: impl Fn(&[u8]) -> bool,
    mut visit: impl FnMut(Node) -> io::Result<()>,
) -> io::Result<()> {
    let mut index = Index::new(pool, map.clone())?;
    map.for_each(pool, |node| match &node.kind {
        _ if !is_selected(&node.path) => Ok(()),
        Some(Kind::HardLink(first)) if !is_selected(first) => {
            let mut file = index.find(pool, first)?.ok_or_else(damaged)?;
            file.path = node.path;
            visit(file)
        }
        _ => visit(node),
    })
}
