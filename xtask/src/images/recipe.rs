//! Image recipes: one directory under images/ per image.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use serde::Deserialize;
use sha2::{Digest, Sha256};

use super::conda::Conda;
use crate::conda_forge;

/// `recipe.yaml` and its directory.
#[derive(Clone, Debug)]
pub(crate) struct Recipe {
    /// The directory's name, which is also the last component of the repository.
    pub(crate) name: String,
    /// The repository that manifests use: `postgres`, `rancher/mirrored-coreos-etcd`.
    repository: String,
    /// A cache key over the directory's content.
    pub(crate) key: String,
    /// A description of the image's actual content.
    pub(crate) note: String,
    /// Whether the image is built only if it is named.
    pub(crate) on_demand: bool,
    /// The source of the base layer.
    pub(crate) root: Root,
    /// Tags, each with environment variables of its own.
    pub(crate) tags: BTreeMap<String, BTreeMap<String, String>>,
    /// Programs from conda-forge, in a layer above the big one.
    pub(crate) conda: Option<Conda>,
    /// Paths to delete because the official image does not have them.
    remove: Vec<PathBuf>,
    /// Exceptions to `remove`, by tag.
    keep: BTreeMap<String, Vec<PathBuf>>,
    config: Config,
    /// The directory with `recipe.yaml`.
    pub(super) dir: PathBuf,
}

/// The source of an image's base layer.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Root {
    /// Debian's essential packages, plus the listed ones.
    Debian(Debian),
    /// The same from the named Debian release instead of the host's.
    Release { name: String, debian: Debian },
    /// The same with jars from Maven, which the scripts install.
    Maven { artifacts: Vec<String>, debian: Debian },
    /// A package with a static busybox.
    Busybox(String),
    /// The base layer of another recipe.
    From(String),
}

/// Options for mmdebstrap.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Debian {
    /// The packages to install, with dependencies but without recommendations.
    pub(crate) packages: Vec<String>,
    /// Files that are left out (dpkg's patterns).
    #[serde(default)]
    pub(crate) exclude: Vec<String>,
    /// A shell script, run before the packages are installed; `$1` is the root.
    #[serde(default)]
    pub(crate) before: String,
    /// A shell script that runs after the packages are installed.
    #[serde(default)]
    pub(crate) after: String,
}

/// The OCI image configuration.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Config {
    /// The start of the command line.
    pub(crate) entrypoint: Vec<String>,
    /// The default arguments.
    pub(crate) cmd: Vec<String>,
    /// Environment variables.
    pub(crate) env: BTreeMap<String, String>,
    /// Paths that should be volumes.
    pub(crate) volumes: Vec<String>,
    /// The exposed ports, such as `5432/tcp`.
    pub(crate) ports: Vec<String>,
    /// The default user.
    pub(crate) user: Option<String>,
    /// The signal to stop it with.
    pub(crate) stop_signal: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    note: String,
    /// The repository, if it differs from the directory's name.
    repository: Option<String>,
    #[serde(default)]
    on_demand: bool,
    root: Root,
    tags: BTreeMap<String, BTreeMap<String, String>>,
    #[serde(default)]
    config: Config,
    conda: Option<Conda>,
    #[serde(default)]
    remove: Vec<PathBuf>,
    #[serde(default)]
    keep: BTreeMap<String, Vec<PathBuf>>,
}

impl File {
    fn validate(&self) -> Result<()> {
        if self.conda.as_ref().is_some_and(|conda| !conda.packages.keys().eq(self.tags.keys())) {
            bail!("conda.packages must have one entry for each of the tags {:?}", self.tags.keys());
        }
        if let Some(tag) = self.keep.keys().find(|tag| !self.tags.contains_key(*tag)) {
            bail!("keep: {tag:?} must be one of the tags {:?}", self.tags.keys());
        }
        // These are symbolic links, which a whiteout's parent directory would replace.
        let is_linked = |path: &Path| ["/bin", "/sbin", "/lib"].iter().any(|link| path.starts_with(link));
        if let Some(path) = self.remove.iter().find(|path| path.is_relative() || is_linked(path)) {
            bail!(
                "remove: {} must be an absolute path without symbolic links, such as /usr/bin/ps",
                path.display()
            );
        }
        Ok(())
    }
}

/// All recipes, by name.
pub(crate) fn read_all(dir: &Path) -> Result<Vec<Recipe>> {
    read_each(dir)?.into_values().collect()
}

/// Returns each recipe, or the error that makes it invalid, by name.
pub(super) fn read_each(dir: &Path) -> Result<BTreeMap<String, Result<Recipe>>> {
    let dirs = sorted(dir).with_context(|| format!("cannot read {}", dir.display()))?;
    let dirs = dirs.into_iter().filter(|dir| dir.join("recipe.yaml").exists());
    Ok(dirs
        .map(|dir| (dir.file_name().unwrap_or_default().to_string_lossy().into_owned(), read(dir)))
        .collect())
}

fn read(dir: PathBuf) -> Result<Recipe> {
    let path = dir.join("recipe.yaml");
    let text = fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
    let file: File =
        serde_saphyr::from_str(&text).with_context(|| format!("cannot parse {}", path.display()))?;
    file.validate().with_context(|| format!("{} is invalid", path.display()))?;
    let mut hash = Sha256::new();
    hash_dir(&dir, &mut hash).with_context(|| format!("cannot read {}", dir.display()))?;
    let File { note, repository, on_demand, root, tags, config, conda, remove, keep } = file;
    let name = dir.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let repository = repository.unwrap_or_else(|| name.clone());
    if repository.rsplit('/').next() != Some(&name) {
        bail!("{}: repository {repository} must end in the folder's name, {name}", path.display());
    }
    Ok(Recipe {
        name,
        repository,
        key: hex::encode(hash.finalize()),
        note,
        on_demand,
        root,
        tags,
        conda,
        remove,
        keep,
        config,
        dir,
    })
}

fn hash_dir(dir: &Path, hash: &mut Sha256) -> Result<()> {
    for path in sorted(dir)? {
        let meta = fs::symlink_metadata(&path)?;
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        hash.update(format!("{name} {:o} {}\n", meta.permissions().mode(), meta.len()));
        if meta.is_dir() {
            hash_dir(&path, hash)?;
        } else {
            hash.update(fs::read(&path)?);
        }
    }
    Ok(())
}

/// Returns a directory's entries, sorted by name.
pub(crate) fn sorted(dir: &Path) -> Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(dir)? {
        paths.push(entry?.path());
    }
    paths.sort();
    Ok(paths)
}

impl Recipe {
    /// Returns the tagged names, such as `postgres:14`.
    pub(crate) fn names(&self) -> Vec<String> {
        self.tags.keys().map(|tag| format!("{}:{tag}", self.repository)).collect()
    }

    /// Returns whether `name` is this recipe or one of its images.
    pub(crate) fn provides(&self, name: &str) -> bool {
        self.name == name || self.names().iter().any(|own| own == name)
    }

    /// Returns whether to build this recipe for a list of names. An empty list selects the usual images.
    pub(crate) fn is_selected(&self, names: &[&str]) -> bool {
        (names.is_empty() && !self.on_demand) || names.iter().any(|name| self.provides(name))
    }

    /// Returns the fully qualified name, as Docker normalizes it.
    pub(crate) fn full_name(&self, tag: &str) -> String {
        let registry = match self.repository.split_once('/') {
            None => "docker.io/library/",
            Some((host, _)) if host.contains('.') => "",
            Some(_) => "docker.io/",
        };
        format!("{registry}{}:{tag}", self.repository)
    }

    /// Returns the recipe that builds the base layer.
    pub(crate) fn base<'a>(&'a self, all: &'a [Self]) -> Result<&'a Self> {
        let Root::From(name) = &self.root else { return Ok(self) };
        match all.iter().find(|recipe| recipe.name == *name) {
            Some(base) if !matches!(base.root, Root::From(_)) => Ok(base),
            Some(_) => bail!("recipe {}: {name} has no layer of its own to share", self.name),
            None => bail!("recipe {}: there is no recipe {name}", self.name),
        }
    }

    /// Returns the cache key of the base layer.
    pub(crate) fn root_key(&self) -> String {
        match self.root {
            // Its scripts can read all files of the recipe.
            Root::Maven { .. } => self.key.clone(),
            _ => hex::encode(Sha256::digest(format!("{:?}", self.root))),
        }
    }

    /// Returns the image's note if it is built without its conda-forge layer on this machine.
    pub(crate) fn fallback(&self) -> Option<&str> {
        let note = self.conda.as_ref()?.fallback.as_deref()?;
        (!conda_forge::is_available()).then_some(note)
    }

    /// Returns the paths to delete from the image with this tag.
    pub(crate) fn removed(&self, tag: &str) -> Vec<&Path> {
        let is_kept = |path| self.keep.get(tag).is_some_and(|kept| kept.contains(path));
        self.remove.iter().filter(|path| !is_kept(*path)).map(PathBuf::as_path).collect()
    }

    /// Returns the directory with the top layer's files, if it exists.
    pub(crate) fn rootfs(&self) -> Option<PathBuf> {
        Some(self.dir.join("rootfs")).filter(|rootfs| rootfs.is_dir())
    }

    /// The configuration of one tag.
    pub(crate) fn config(&self, env: &BTreeMap<String, String>) -> Config {
        let mut config = self.config.clone();
        config.env.extend(env.clone());
        config
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inconsistent_recipes_are_rejected() {
        for (field, expected) in [
            ("conda: {packages: {b: [x]}, programs: []}", "conda.packages must have one entry"),
            ("keep: {b: [/usr/bin/ps]}", "keep: \"b\" must be one of the tags [\"a\"]"),
            ("remove: [/bin/ps]", "remove: /bin/ps must be"),
            ("remove: [ps]", "remove: ps must be"),
        ] {
            let text = format!("note: x\nroot: {{from: debian}}\ntags: {{a: {{}}}}\n{field}");
            let error = serde_saphyr::from_str::<File>(&text).unwrap().validate().unwrap_err();
            assert!(error.to_string().starts_with(expected), "{error}");
        }
    }

    #[test]
    fn names_are_completed_as_docker_does() {
        let recipes = read_all(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../images")).unwrap();
        let full_name = |name: &str| {
            let recipe = recipes.iter().find(|recipe| recipe.name == name).unwrap();
            recipe.full_name("1")
        };
        assert_eq!(full_name("redis"), "docker.io/library/redis:1");
        assert_eq!(full_name("curl"), "docker.io/curlimages/curl:1");
        let elsewhere = Recipe { repository: "ghcr.io/example/app".to_owned(), ..recipes[0].clone() };
        assert_eq!(elsewhere.full_name("1"), "ghcr.io/example/app:1");
    }
}
