//! Stores the smaller backups that replace others. The prune that follows removes the originals.

use std::path::{Path, PathBuf};

use restic_repo::{Backup, Contents, Excerpt, Observer, Origin, Repository};
use serde_json::{Value, json};
use storage_plan::backup::gaps::Gap;
use storage_plan::backup::maintenance::remnant::Remnant;
use storage_plan::backup::stored::StoredVolume;

use crate::Result;
use crate::layout::{BackupMetadata, CATALOG_FILE, METADATA_PATH, OBJECTS_PATH, VOLUMES_PATH};

/// Stores a remnant of a backup, after reading all its data back. This function blocks.
pub(super) fn store_remnant(
    repository: &Repository,
    original: &Backup,
    remnant: &Remnant,
    observer: Observer<'_>,
) -> Result<Backup> {
    let contents = repository.contents(original)?;
    let mut lines = Vec::new();
    let mut count = 0;
    for line in contents.read(OBJECTS_PATH.as_ref())?.split_inclusive(|byte| *byte == b'\n') {
        if remnant.has_object(&serde_json::from_slice::<Value>(line)?) {
            lines.extend_from_slice(line);
            count += 1;
        }
    }
    let mut metadata = read_metadata(&contents)?;
    metadata.gaps.retain(|gap| remnant.has_name(&gap.name));
    metadata.gaps.extend_from_slice(&remnant.gaps);
    // With the uid, it could be taken for the result of that Backup object.
    let origin = Origin { uid: None, namespace: Some(remnant.scope().to_owned()), ..original.origin() };
    let mut tags = original.remnant_tags(&origin, |name| remnant.has_name(name));
    tags.extend(remnant.gaps.iter().map(Gap::tag));
    let mut files = describe(&metadata, &remnant.volumes);
    files.push((OBJECTS_PATH.into(), lines));
    let excerpt = Excerpt {
        paths: remnant.volumes.iter().map(|copy| Path::new(VOLUMES_PATH).join(&copy.volume)).collect(),
        files,
        description: format!(
            "{}, {count} objects of namespace {}",
            volumes(remnant.volumes.len()),
            remnant.scope()
        ),
        tags,
        catalog: json!(remnant.volumes),
        reads_data: true,
    };
    Ok(repository.store_excerpt(original, excerpt, observer)?)
}

/// Stores a backup without the volumes that `gaps` name. This function blocks.
pub(super) fn trim(
    repository: &Repository,
    original: &Backup,
    catalog: &[StoredVolume],
    gaps: &[Gap],
    observer: Observer<'_>,
) -> Result<Backup> {
    let contents = repository.contents(original)?;
    let stays = |volume: &str| gaps.iter().all(|gap| gap.volume != volume);
    let catalog = Vec::from_iter(catalog.iter().filter(|copy| stays(&copy.volume)).cloned());
    let mut metadata = read_metadata(&contents)?;
    metadata.gaps.extend_from_slice(gaps);
    let mut names = contents.list_dir(VOLUMES_PATH.as_ref())?;
    names.retain(|name| stays(name));
    let root = Path::new("/");
    let rewritten = [VOLUMES_PATH, METADATA_PATH, CATALOG_FILE].map(|path| root.join(path));
    let mut paths = Vec::from_iter(contents.list_dir(root)?.iter().map(|name| root.join(name)));
    paths.retain(|path| !rewritten.contains(path));
    paths.extend(names.iter().map(|name| Path::new(VOLUMES_PATH).join(name)));
    let objects = original.description.split_once(", ").map(|(_, objects)| format!(", {objects}"));
    let mut tags = original.replacement_tags();
    tags.extend(gaps.iter().map(Gap::tag));
    let excerpt = Excerpt {
        paths,
        files: describe(&metadata, &catalog),
        description: volumes(names.len()) + &objects.unwrap_or_default(),
        tags,
        catalog: json!(catalog),
        // That would download the whole cluster, for a backup that is not the last of anything.
        reads_data: false,
    };
    Ok(repository.store_excerpt(original, excerpt, observer)?)
}

fn read_metadata(contents: &Contents) -> Result<BackupMetadata> {
    Ok(serde_json::from_slice(&contents.read(METADATA_PATH.as_ref())?)?)
}

fn describe(metadata: &BackupMetadata, catalog: &[StoredVolume]) -> Vec<(PathBuf, Vec<u8>)> {
    vec![
        (METADATA_PATH.into(), format!("{:#}", json!(metadata)).into()),
        (CATALOG_FILE.into(), json!(catalog).to_string().into()),
    ]
}

/// Describes a number of volumes.
pub(super) fn volumes(count: usize) -> String {
    format!("{count} volume{}", if count == 1 { "" } else { "s" })
}
