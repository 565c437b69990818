//! `cargo xtask images`: builds container images from the host's Debian packages, conda-forge and Maven, for use
//! without a registry. See images/README.md.

mod conda;
mod debian;
pub(crate) mod extracted;
mod layout;
mod recipe;
mod requirements;
mod root;
mod script;
pub(crate) mod selection;
pub(crate) mod sources;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Mutex;
use std::thread;

use anyhow::{Context, Result, anyhow, bail};

use debian::Essentials;
pub(crate) use debian::bootstrap_system;
use layout::Layout;
use recipe::{Recipe, Root};
pub(crate) use requirements::check_distribution;

use crate::setup::{self, MMDEBSTRAP};
use crate::{conda_forge, host, maven, shell};

/// Increment this when the output for an unchanged recipe changes.
const BUILDER_VERSION: &str = "2";
/// The number of layers or images built concurrently. Each often waits for the network or the disk.
const BUILD_THREADS: usize = 2;

/// The command line of `cargo xtask images`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Images (`postgres:14`) or recipes (`postgres`) to build (default: all but the `on_demand` ones)
    names: Vec<String>,
    /// Output directory for the archives
    #[arg(long, default_value_os_t = crate::target_dir().join("images"))]
    out: PathBuf,
    /// Rebuild existing images with the current packages
    #[arg(long)]
    rebuild: bool,
}

/// Builds missing and outdated images, and prints the paths of the archives.
pub(crate) fn run(args: &Args) -> Result<()> {
    if args.rebuild && args.out.exists() {
        fs::remove_dir_all(&args.out).with_context(|| format!("cannot clear {}", args.out.display()))?;
    }
    let names: Vec<&str> = args.names.iter().map(String::as_str).collect();
    for archive in ensure(&names, &args.out)? {
        println!("{}", archive.display());
    }
    Ok(())
}

/// Ensures that `out` has up-to-date archives of these images, or of all but the `on_demand` ones if none is named.
/// Returns their paths, for `stead image import`.
///
/// # Errors
///
/// Fails with the names of the recipes that are broken, after writing all other images.
pub(crate) fn ensure(names: &[&str], out: &Path) -> Result<Vec<PathBuf>> {
    let (recipes, mut failures) = read_recipes(&crate::root().join("images"), names)?;
    fs::create_dir_all(out).with_context(|| format!("cannot create {}", out.display()))?;
    let wanted = |recipe: &&Recipe| recipe.is_selected(names);
    let wanted = buildable(recipes.iter().filter(wanted), &Origins::detect()?, out)?;
    let outdated: Vec<_> =
        wanted.iter().copied().filter(|recipe| !is_up_to_date(recipe, &recipes, out)).collect();
    let bases = bases(&outdated, &recipes);
    if needs_root(&bases) && !nix::unistd::geteuid().is_root() {
        host::acquire_root("build images").context("only root can build images")?;
        let mut build = host::xtask_as_root(out)?;
        build.args(["images", "--out"]).arg(out).args(names).stdout(Stdio::null());
        shell::run(&mut build).context("not all images were built")?;
    } else {
        ensure_tools(&bases)?;
        failures.extend(build_all(&outdated, &recipes, out)?);
    }
    report(&failures, out)?;
    Ok(wanted.into_iter().map(|recipe| archive(recipe, out)).collect())
}

/// Errors by recipe name.
type Failures = BTreeMap<String, anyhow::Error>;

/// Returns the valid recipes, and the errors of the invalid ones that `names` selects.
fn read_recipes(dir: &Path, names: &[&str]) -> Result<(Vec<Recipe>, Failures)> {
    let mut recipes = Vec::new();
    let mut invalid = Failures::new();
    for (name, recipe) in recipe::read_each(dir)? {
        match recipe {
            Ok(recipe) => recipes.push(recipe),
            Err(error) if names.is_empty() || names.iter().any(|image| recipe_name(image) == name) => {
                invalid.insert(name, error);
            }
            Err(_) => {}
        }
    }
    for name in names.iter().filter(|name| !invalid.contains_key(recipe_name(name))) {
        if !recipes.iter().any(|recipe| recipe.provides(name)) {
            let known: Vec<_> = recipes.iter().flat_map(Recipe::names).collect();
            bail!("there is no recipe for image {name:?}; there are {}", known.join(", "));
        }
    }
    Ok((recipes, invalid))
}

/// Returns `curl` for `curlimages/curl:8`.
fn recipe_name(image: &str) -> &str {
    image.rsplit('/').next().and_then(|name| name.split(':').next()).unwrap_or(image)
}

/// Fails if any recipe has failed, and deletes its outdated archive so that its tests fail too.
fn report(failures: &Failures, out: &Path) -> Result<()> {
    if failures.is_empty() {
        return Ok(());
    }
    let mut message = "these images were not built:".to_owned();
    for (name, error) in failures {
        let _absent_is_fine = fs::remove_file(out.join(format!("{name}.tar")));
        message += &format!("\n  {name}: {error:#}");
    }
    bail!(message)
}

/// The sources of packages that this host can use.
struct Origins {
    /// The reason why conda-forge is unavailable, if it is.
    no_conda: Option<String>,
    has_maven: bool,
    is_debian: bool,
}

impl Origins {
    fn detect() -> Result<Self> {
        Ok(Self {
            no_conda: conda_forge::unavailable(),
            has_maven: maven::is_available(),
            is_debian: sources::is_debian()?,
        })
    }
}

/// Returns the recipes that can be built. If a recipe's packages are unavailable, writes the reason to `NAME.skipped`;
/// the tests report that text.
fn buildable<'a>(
    recipes: impl Iterator<Item = &'a Recipe>,
    origins: &Origins,
    out: &Path,
) -> Result<Vec<&'a Recipe>> {
    let mut buildable = Vec::new();
    for recipe in recipes.filter(|recipe| !recipe.tags.is_empty()) {
        let marker = out.join(format!("{}.skipped", recipe.name));
        let unavailable = match (&recipe.root, &recipe.conda, &origins.no_conda) {
            (Root::Release { name, .. }, ..) if !origins.is_debian => {
                Some((format!("Debian {name}, and this machine does not run Debian"), None))
            }
            (Root::Maven { .. }, ..) if !origins.has_maven => {
                Some(("Maven Central, and `mvn` is not on the PATH".to_owned(), None))
            }
            (_, Some(conda), Some(cause)) => {
                Some((format!("conda-forge, and {cause}"), conda.fallback.as_ref()))
            }
            _ => None,
        };
        if let Some((source, fallback)) = unavailable {
            let reason = format!("the real {} comes from {source}", recipe.name);
            fs::write(&marker, &reason).with_context(|| format!("cannot write {}", marker.display()))?;
            let Some(note) = fallback else {
                eprintln!("not building {}: {reason}", recipe.names().join(", "));
                continue;
            };
            eprintln!("{reason}; using {note}");
        } else if marker.exists() {
            fs::remove_file(&marker).with_context(|| format!("cannot delete {}", marker.display()))?;
        }
        buildable.push(recipe);
    }
    Ok(buildable)
}

/// Returns the recipes that build the base layers of these, each once.
fn bases<'a>(recipes: &[&'a Recipe], all: &'a [Recipe]) -> Vec<&'a Recipe> {
    let is_used = |base: &&Recipe| recipes.iter().any(|it| it.base(all).is_ok_and(|it| it.name == base.name));
    all.iter().filter(is_used).collect()
}

/// Builds the base layers and then the images. A failure affects only the images that depend on it.
fn build_all(recipes: &[&Recipe], all: &[Recipe], out: &Path) -> Result<Failures> {
    let essentials = Essentials::in_dir(out)?;
    let broken = in_parallel(&bases(recipes, all), |base| root::ensure(base, &essentials, out).map(drop));
    Ok(in_parallel(recipes, |recipe| {
        let base = recipe.base(all)?;
        match broken.get(&base.name) {
            Some(error) => Err(anyhow!("cannot build the base layer of {}: {error:#}", base.name)),
            None => build(recipe, base, &root::ensure(base, &essentials, out)?, out),
        }
    }))
}

fn in_parallel(recipes: &[&Recipe], work: impl Fn(&Recipe) -> Result<()> + Sync) -> Failures {
    let queue = Mutex::new(recipes.iter());
    let next = || queue.lock().expect("no worker panics").next();
    let worker = || -> Failures {
        std::iter::from_fn(next)
            .filter_map(|recipe| Some((recipe.name.clone(), work(recipe).err()?)))
            .collect()
    };
    thread::scope(|scope| {
        let workers = [(); BUILD_THREADS].map(|()| scope.spawn(worker));
        workers.into_iter().flat_map(|worker| worker.join().expect("no worker panics")).collect()
    })
}

fn needs_root(bases: &[&Recipe]) -> bool {
    bases.iter().any(|base| matches!(base.root, Root::Debian(_) | Root::Release { .. } | Root::Maven { .. }))
}

/// Returns a recipe's base layer as a tar archive, for callers that need a root file system instead of an image.
pub(crate) fn layer(name: &str, out: &Path) -> Result<PathBuf> {
    let recipes = recipe::read_all(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../images"))?;
    let recipe = recipes.iter().find(|recipe| recipe.name == name);
    let base = recipe.with_context(|| format!("there is no recipe {name}"))?.base(&recipes)?;
    ensure_tools(&[base])?;
    root::ensure(base, &Essentials::in_dir(out)?, out)
}

/// Installs the tools that build the base layers of these recipes.
fn ensure_tools(bases: &[&Recipe]) -> Result<()> {
    if needs_root(bases) {
        setup::require_root("cargo xtask images")?;
        setup::ensure(&[MMDEBSTRAP])?;
        return check_distribution();
    }
    // busybox is only downloaded, which needs apt's package lists.
    if bases.is_empty() { Ok(()) } else { setup::ensure(&[]) }
}

/// Returns the host's package sources, rewritten for another release of its distribution, by file name.
pub(crate) fn sources_of(suite: &str) -> Result<Vec<(&'static str, String)>> {
    let host_suite = sources::suite()?;
    let sources = sources::sources(&host_suite)?.into_iter();
    Ok(sources.map(|(name, text)| (name, text.replace(&host_suite, suite))).collect())
}

fn archive(recipe: &Recipe, out: &Path) -> PathBuf {
    out.join(format!("{}.tar", recipe.name))
}

/// Returns the path of the file that records an archive's build inputs.
fn key_file(recipe: &Recipe, out: &Path) -> PathBuf {
    out.join(format!("{}.key", recipe.name))
}

fn key(recipe: &Recipe, base: &Recipe) -> Result<String> {
    let variant = if recipe.fallback().is_some() { " fallback" } else { "" };
    Ok(format!("{BUILDER_VERSION} {} {} {}{variant}", recipe.key, base.root_key(), sources::suite()?))
}

fn is_up_to_date(recipe: &Recipe, all: &[Recipe], out: &Path) -> bool {
    let Ok(key) = recipe.base(all).and_then(|base| key(recipe, base)) else { return false };
    archive(recipe, out).exists() && fs::read_to_string(key_file(recipe, out)).is_ok_and(|built| built == key)
}

/// Writes a recipe's archive, with the base layer in the file `root`.
fn build(recipe: &Recipe, base: &Recipe, root: &Path, out: &Path) -> Result<()> {
    let archive = archive(recipe, out);
    eprintln!("building image {}", recipe.names().join(", "));
    let programs = match &recipe.conda {
        Some(conda) if recipe.fallback().is_none() => conda.layers(&recipe.name, root, out)?,
        _ => BTreeMap::new(),
    };
    let note = recipe.fallback().unwrap_or(&recipe.note);
    let write = || -> Result<()> {
        let unfinished = out.join(format!("{}.tar.new", recipe.name));
        let mut layout = Layout::create(&unfinished)?;
        for (tag, env) in &recipe.tags {
            let mut layers = vec![layout.layer_file(root)?];
            if let Some(programs) = programs.get(tag.as_str()) {
                layers.push(layout.layer_file(programs)?);
            }
            let removed = recipe.removed(tag);
            if !removed.is_empty() {
                layers.push(layout.layer(layout::whiteouts(&removed)?)?);
            }
            if let Some(rootfs) = recipe.rootfs() {
                layers.push(layout.layer(root::pack(&rootfs)?)?);
            }
            layout.image(&recipe.full_name(tag), &recipe.config(env), note, &layers)?;
        }
        layout.finish()?;
        fs::rename(&unfinished, &archive)?;
        Ok(fs::write(key_file(recipe, out), key(recipe, base)?)?)
    };
    write().with_context(|| format!("cannot write {}", archive.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: Origins = Origins { no_conda: None, has_maven: true, is_debian: true };

    #[test]
    fn broken_recipes_are_named_and_the_others_are_written() {
        let dir = tempfile::tempdir().unwrap();
        let out = dir.path().join("a b");
        for (name, root) in
            [("a-invalid", "["), ("b-orphan", "{from: absent}"), ("good", "{busybox: cached}")]
        {
            fs::create_dir(dir.path().join(name)).unwrap();
            let text = format!("note: x\ntags: {{latest: {{}}}}\nroot: {root}");
            fs::write(dir.path().join(name).join("recipe.yaml"), text).unwrap();
        }
        assert!(read_recipes(dir.path(), &["good:latest"]).unwrap().1.is_empty());
        let (recipes, mut failures) = read_recipes(dir.path(), &[]).unwrap();
        fs::create_dir_all(out.join(root::ROOTS)).unwrap();
        fs::write(root::cached(&recipes[1], &out), "layer").unwrap();
        fs::write(out.join("b-orphan.tar"), "outdated").unwrap();

        failures.extend(build_all(&recipes.iter().collect::<Vec<_>>(), &recipes, &out).unwrap());
        let error = report(&failures, &out).unwrap_err().to_string();
        assert!(error.contains("a-invalid: cannot parse") && error.contains("no recipe absent"), "{error}");
        assert!(is_up_to_date(&recipes[1], &recipes, &out));
        assert!(!out.join("b-orphan.tar").exists());
    }

    #[test]
    fn without_conda_an_image_is_skipped_with_a_reason_until_conda_is_available() {
        let recipes = recipe::read_all(&crate::root().join("images")).unwrap();
        let out = tempfile::tempdir().unwrap();
        let built = |no_conda: Option<&str>| -> Vec<&str> {
            let wanted = recipes.iter().filter(|recipe| ["busybox", "mongo"].contains(&&*recipe.name));
            buildable(wanted, &Origins { no_conda: no_conda.map(str::to_owned), ..ALL }, out.path())
                .unwrap()
                .into_iter()
                .map(|recipe| &*recipe.name)
                .collect()
        };
        assert_eq!(built(Some("micromamba is not installed")), ["busybox"]);
        let marker = out.path().join("mongo.skipped");
        let reason = fs::read_to_string(&marker).unwrap();
        assert_eq!(reason, "the real mongo comes from conda-forge, and micromamba is not installed");
        assert_eq!(built(None), ["busybox", "mongo"]);
        assert!(!marker.exists());
    }

    #[test]
    fn without_maven_only_kafka_is_skipped_with_a_reason() {
        let recipes = recipe::read_all(&crate::root().join("images")).unwrap();
        let out = tempfile::tempdir().unwrap();
        let count =
            |has_maven| buildable(recipes.iter(), &Origins { has_maven, ..ALL }, out.path()).unwrap().len();
        assert_eq!(count(true), count(false) + 1);
        let reason = fs::read_to_string(out.path().join("kafka.skipped")).unwrap();
        assert_eq!(reason, "the real kafka comes from Maven Central, and `mvn` is not on the PATH");
    }

    #[test]
    fn an_on_demand_image_is_built_only_if_it_is_named() {
        let recipes = recipe::read_all(&crate::root().join("images")).unwrap();
        let is_built =
            |image: &str, names: &[&str]| recipes.iter().any(|it| it.name == image && it.is_selected(names));
        assert!(is_built("redis", &[]) && !is_built("argocd", &[]));
        assert!(is_built("argocd", &["argocd"]) && !is_built("redis", &["argocd"]));
    }

    #[test]
    fn an_image_of_another_debian_release_is_built_only_on_debian() {
        let recipes = recipe::read_all(&crate::root().join("images")).unwrap();
        let out = tempfile::tempdir().unwrap();
        let count =
            |is_debian| buildable(recipes.iter(), &Origins { is_debian, ..ALL }, out.path()).unwrap().len();
        let images = ["nats", "timescaledb-ha"];
        assert_eq!(count(true), count(false) + images.len());
        for image in images {
            let reason = fs::read_to_string(out.path().join(format!("{image}.skipped"))).unwrap();
            assert!(reason.ends_with("Debian trixie, and this machine does not run Debian"), "{reason}");
        }
    }
}
