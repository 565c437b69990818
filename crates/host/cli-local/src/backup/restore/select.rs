//! Reads the backups that [`choice`] selects, and explains its refusals.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::rc::Rc;

use anyhow::{Context, Result, anyhow, bail};
use apimachinery::time::format_seconds;
use cli::data::backup::RestoreArgs;
use restic_repo::{Backup, Contents, Error, Repository};
use serde_json::Value;
use stead_console::advice::quoted;
use storage_controller::ancestry::{listed, recorded_in};
use storage_controller::layout::{
    BackupMetadata, Catalog, FORMAT_VERSION, METADATA_PATH, OBJECTS_PATH, VOLUMES_PATH,
};
use storage_plan::backup::recovery::assembly::Assembly;
use storage_plan::backup::recovery::choice::{self, Alternative, History, Listed, Refusal, Request};

/// The number of namespaces by which a refusal describes a cluster.
const MAX_NAMED: usize = 5;

/// A backup that is open for reading.
pub(super) struct Opened {
    pub(super) backup: Backup,
    pub(super) contents: Contents,
}

/// The contents of the new cluster.
pub(super) struct Selected {
    /// The last backup of the whole cluster.
    pub(super) base: Rc<Opened>,
    pub(super) metadata: BackupMetadata,
    pub(super) assembly: Assembly,
    /// The backup of each volume and snapshot, by its name.
    pub(super) volumes: BTreeMap<String, Rc<Opened>>,
    /// The damaged backups that would have supplied volumes, each with its error.
    pub(super) damaged: Vec<String>,
}

/// Returns the contents of the backup that is named alone, or else the newest that the repository has of each group.
pub(super) fn select(repository: &Repository, args: &RestoreArgs) -> Result<Selected> {
    let named = args.backup.as_deref().map(|id| repository.find(Some(id))).transpose()?;
    if let Some(backup) = &named {
        if let Some(namespace) = backup.origin().namespace {
            bail!(
                "backup {} has only one namespace: start a cluster, then restore it with --only ns/{namespace}",
                backup.id
            );
        }
        if args.cluster_id.is_none() {
            return Reader::new(repository, std::slice::from_ref(backup)).read(&[], &backup.id, &[]);
        }
    }
    let backups = repository.list()?;
    let all: Vec<Listed> = backups.iter().map(listed).collect();
    let last = named.as_ref().map(|backup| &*backup.id);
    let request = Request { cluster: args.cluster_id.as_deref(), at: args.at(), last };
    let mut reader = Reader::new(repository, &backups);
    let read_ancestry = |one: &Listed| {
        let backup = reader.backups[&*one.id];
        recorded_in(repository.cached_contents(backup, &mut reader.cache)?, backup)
    };
    match choice::choose(&all, &request, read_ancestry)? {
        Ok(History { later, base, earlier }) => reader.read(&later, &base.id, &earlier),
        Err(refusal) => Err(reader.explain(&refusal, args)),
    }
}

struct Reader<'r> {
    repository: &'r Repository,
    backups: BTreeMap<&'r str, &'r Backup>,
    catalog: Catalog<'r>,
    cache: Option<Contents>,
    damaged: Vec<String>,
}

impl<'r> Reader<'r> {
    fn new(repository: &'r Repository, backups: &'r [Backup]) -> Self {
        let backups = backups.iter().map(|backup| (&*backup.id, backup)).collect();
        Self { repository, backups, catalog: Catalog::new(repository), cache: None, damaged: Vec::new() }
    }

    fn open(&self, id: &str) -> Result<Rc<Opened>> {
        let backup = self.backups[id].clone();
        Ok(Rc::new(Opened { contents: self.repository.contents(&backup)?, backup }))
    }

    fn read(&mut self, later: &[&Listed], base: &str, earlier: &[&Listed]) -> Result<Selected> {
        let base = self.open(base)?;
        let metadata = read_metadata(&base)?;
        let catalog = self.catalog.volumes_of(&base.backup)?;
        let mut assembly = Assembly::new(read_objects(&base.contents)?, &catalog, metadata.gaps.clone());
        for backup in later {
            self.offer(&mut assembly, backup)?;
        }
        assembly.keep(&catalog);
        for backup in earlier {
            if assembly.is_partial() {
                self.offer(&mut assembly, backup)?;
            }
        }
        let mut names = base.contents.list_dir(VOLUMES_PATH.as_ref())?;
        names.retain(|name| !assembly.dropped.contains(name));
        let mut volumes: BTreeMap<_, _> = names.into_iter().map(|name| (name, Rc::clone(&base))).collect();
        for id in assembly.sources.values().collect::<BTreeSet<_>>() {
            let opened = self.open(id)?;
            let own = assembly.sources.iter().filter(|(_, source)| *source == id);
            volumes.extend(own.map(|(name, _)| (name.clone(), Rc::clone(&opened))));
        }
        Ok(Selected { base, metadata, assembly, volumes, damaged: std::mem::take(&mut self.damaged) })
    }

    /// A damaged backup must not prevent the recovery of the groups that do not need it.
    fn offer(&mut self, assembly: &mut Assembly, backup: &Listed) -> Result<()> {
        match self.try_offer(assembly, self.backups[&*backup.id]) {
            Err(error) if matches!(error.downcast_ref(), Some(Error::Damaged { .. })) => {
                self.damaged.push(format!("backup {} ({error})", backup.id));
                Ok(())
            }
            result => result,
        }
    }

    fn try_offer(&mut self, assembly: &mut Assembly, backup: &Backup) -> Result<()> {
        let catalog = self.catalog.volumes_of(backup)?;
        let wanted = assembly.wanted(&catalog);
        if !wanted.is_empty() {
            let objects = read_objects(self.repository.cached_contents(backup, &mut self.cache)?)?;
            assembly.take(&backup.id, &wanted, &objects);
        }
        if assembly.lacks_unclaimed() && backup.origin().namespace.is_none() {
            let contents = self.repository.cached_contents(backup, &mut self.cache)?;
            assembly.take_unclaimed(
                &backup.id,
                &contents.list_dir(VOLUMES_PATH.as_ref())?,
                &backup.missing(),
            );
        }
        Ok(())
    }

    fn explain(&mut self, refusal: &Refusal<'_>, args: &RestoreArgs) -> anyhow::Error {
        let location = self.repository.location();
        let time = args.at().map(|at| format!(" made by {at}")).unwrap_or_default();
        let (mut text, alternatives) = match refusal {
            Refusal::NoBackup => {
                return anyhow!("{location} has no backup of a whole cluster{time}: see `stead backup ls`");
            }
            Refusal::UnknownCluster(others) => {
                let id = args.cluster_id.as_deref().unwrap_or_default();
                (format!("{location} has no such backup of cluster {id}{time}, but it has these:"), others)
            }
            Refusal::Ambiguous(all) => {
                (format!("{location} has backups of several clusters, or of copies of one; choose one:"), all)
            }
        };
        for alternative in alternatives {
            let command = command(std::env::args().skip(1), args.backup.as_deref(), alternative);
            let _ = write!(text, "\n  {}\n    {command}", self.describe(alternative));
        }
        anyhow!(text)
    }

    fn describe(&mut self, alternative: &Alternative<'_>) -> String {
        let backup = self.backups[&*alternative.backup.id];
        let volumes = self.catalog.volumes_of(backup).unwrap_or_default();
        let namespaces: BTreeSet<&str> = volumes.iter().map(|volume| &*volume.namespace).collect();
        let named = Vec::from_iter(namespaces.into_iter().filter(|name| !name.is_empty()).take(MAX_NAMED));
        format!(
            "backup {} of {}, written by node {} at {}: {}{}{}",
            backup.id,
            if alternative.is_copy { "a restored or cloned cluster" } else { "an original cluster" },
            backup.host,
            format_seconds(backup.started_at),
            backup.description,
            if named.is_empty() { "" } else { ", with data in " },
            named.join(", ")
        )
    }
}

/// Returns the user's command line, changed so that it selects an alternative. `named` is the backup that it names.
fn command(
    mut given: impl Iterator<Item = String>,
    named: Option<&str>,
    alternative: &Alternative<'_>,
) -> String {
    let Alternative { backup, is_selected_by_id, .. } = alternative;
    let mut words = vec!["stead".to_owned()];
    while let Some(word) = given.next() {
        let flag = word.split_once('=').map_or(&*word, |(flag, _)| flag);
        if flag == "--cluster-id" || (flag == "--at" && !is_selected_by_id) {
            if flag == word {
                given.next();
            }
        } else if Some(&*word) != named {
            words.push(quoted(&word));
        }
    }
    words.extend((!is_selected_by_id).then(|| backup.id.clone()));
    words.extend(backup.cluster.iter().map(|cluster| format!("--cluster-id {}", quoted(cluster))));
    words.join(" ")
}

fn read_metadata(Opened { backup, contents }: &Opened) -> Result<BackupMetadata> {
    let metadata: BackupMetadata = serde_json::from_slice(&contents.read(METADATA_PATH.as_ref())?)
        .with_context(|| format!("backup {} was not made by stead", backup.id))?;
    if metadata.format != FORMAT_VERSION {
        bail!(
            "backup {} has format {}, but this version supports format {FORMAT_VERSION}: restore it with \
             stead {}",
            backup.id,
            metadata.format,
            metadata.version
        );
    }
    Ok(metadata)
}

fn read_objects(contents: &Contents) -> Result<Vec<Value>> {
    let lines = contents.read(OBJECTS_PATH.as_ref())?;
    Ok(serde_json::Deserializer::from_slice(&lines).into_iter().collect::<Result<_, _>>()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advised_command_keeps_the_flags_that_do_not_contradict_it() {
        let backup = Listed { id: "b2".to_owned(), cluster: Some("c2".to_owned()), ..Listed::default() };
        for (given, is_selected_by_id, expected) in [
            ("/r --at 1h --keep-nodes", true, "stead /r --at 1h --keep-nodes --cluster-id c2"),
            ("/r --at 1h --cluster-id=c1 --keep-nodes", false, "stead /r --keep-nodes b2 --cluster-id c2"),
            ("/r b1 --cluster-id c1", true, "stead /r --cluster-id c2"),
        ] {
            let alternative = Alternative { backup: &backup, is_selected_by_id, is_copy: false };
            assert_eq!(command(given.split(' ').map(str::to_owned), Some("b1"), &alternative), expected);
        }
    }
}
