//! `cargo xtask images`: container images from the machine's own Debian packages, for when no registry is in
//! reach. See images/README.md.

mod debian;
mod layout;
mod recipe;
mod root;
mod sources;

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::thread;

use anyhow::{Context, Result, bail};

use debian::Essentials;
pub(crate) use debian::machine;
use layout::Layout;
use recipe::{Recipe, Root};

use crate::setup::{self, MMDEBSTRAP};

/// Raised when what is built from an unchanged recipe changes.
const BUILDER: &str = "2";
/// So many big layers are made at the same time: each waits for the network and the disk now and then.
const LANES: usize = 2;

/// The command line of `cargo xtask images`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Images (`postgres:14`) or recipes (`postgres`); all of them when none is named
    names: Vec<String>,
    /// Where the archives go
    #[arg(long, default_value = "target/images")]
    out: PathBuf,
    /// Build again what is there, with today's packages
    #[arg(long)]
    rebuild: bool,
}

/// Builds what is missing or out of date, and prints the archives.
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

/// Sees to it that the archives with these images (all images when none is named) are in a folder and up to
/// date; returns their paths, each fit for `stead image import`.
pub(crate) fn ensure(names: &[&str], out: &Path) -> Result<Vec<PathBuf>> {
    let recipes = recipe::read_all(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../images"))?;
    for name in names {
        if !recipes.iter().any(|recipe| recipe.makes(name)) {
            let known: Vec<_> = recipes.iter().flat_map(Recipe::names).collect();
            bail!("there is no recipe for image {name:?}; there are {}", known.join(", "));
        }
    }
    fs::create_dir_all(out).with_context(|| format!("cannot make {}", out.display()))?;
    let wanted = |recipe: &&Recipe| names.is_empty() || names.iter().any(|name| recipe.makes(name));
    let wanted: Vec<_> = recipes.iter().filter(wanted).collect();
    let essentials = Essentials::beside(out)?;
    ensure_roots(&wanted, &recipes, &essentials, out)?;
    wanted.into_iter().map(|recipe| build(recipe, &recipes, &essentials, out)).collect()
}

/// Makes the big layers that these recipes lack. What several share is made once.
fn ensure_roots(wanted: &[&Recipe], all: &[Recipe], essentials: &Essentials, out: &Path) -> Result<()> {
    let mut bases = Vec::<&Recipe>::new();
    for recipe in wanted {
        let base = recipe.base(all)?;
        if !is_up_to_date(recipe, base, out)? && !bases.iter().any(|other| other.name == base.name) {
            bases.push(base);
        }
    }
    ensure_tools(&bases)?;
    let bases = Mutex::new(bases.into_iter());
    let next = || bases.lock().expect("no lane panics").next();
    let lane = || -> Result<()> {
        while let Some(base) = next() {
            root::ensure(base, essentials, out)
                .with_context(|| format!("cannot make the layer of {}", base.name))?;
        }
        Ok(())
    };
    thread::scope(|scope| {
        let lanes = [(); LANES].map(|()| scope.spawn(lane));
        lanes.into_iter().try_for_each(|lane| lane.join().expect("making images does not panic"))
    })
}

/// The big layer of a recipe as a tar archive, for who needs a root folder and no image.
pub(crate) fn layer(name: &str, out: &Path) -> Result<PathBuf> {
    let recipes = recipe::read_all(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../images"))?;
    let recipe = recipes.iter().find(|recipe| recipe.name == name);
    let base = recipe.with_context(|| format!("there is no recipe {name}"))?.base(&recipes)?;
    ensure_tools(&[base])?;
    root::ensure(base, &Essentials::beside(out)?, out)
}

/// Installs what the big layers of these recipes are made with.
fn ensure_tools(bases: &[&Recipe]) -> Result<()> {
    if bases.iter().any(|base| matches!(base.root, Root::Debian(_))) {
        setup::need_root("cargo xtask images")?;
        return setup::ensure(&[MMDEBSTRAP]);
    }
    // busybox is only downloaded, for which apt must know its packages.
    if bases.is_empty() { Ok(()) } else { setup::ensure(&[]) }
}

/// This machine's package sources as they would be on another release of its distribution, by file name.
pub(crate) fn sources_of(suite: &str) -> Result<Vec<(&'static str, String)>> {
    let own = sources::suite()?;
    let sources = sources::sources(&own)?.into_iter();
    Ok(sources.map(|(name, text)| (name, text.replace(&own, suite))).collect())
}

fn archive(recipe: &Recipe, out: &Path) -> PathBuf {
    out.join(format!("{}.tar", recipe.name))
}

/// Says what an archive was built from.
fn key_file(recipe: &Recipe, out: &Path) -> PathBuf {
    out.join(format!("{}.key", recipe.name))
}

fn key(recipe: &Recipe, base: &Recipe) -> Result<String> {
    Ok(format!("{BUILDER} {} {} {}", recipe.key, base.root_key(), sources::suite()?))
}

fn is_up_to_date(recipe: &Recipe, base: &Recipe, out: &Path) -> Result<bool> {
    let key = key(recipe, base)?;
    let built = fs::read_to_string(key_file(recipe, out));
    Ok(archive(recipe, out).exists() && built.is_ok_and(|built| built == key))
}

fn build(recipe: &Recipe, all: &[Recipe], essentials: &Essentials, out: &Path) -> Result<PathBuf> {
    let archive = archive(recipe, out);
    let base = recipe.base(all)?;
    if is_up_to_date(recipe, base, out)? {
        return Ok(archive);
    }
    eprintln!("building image {}", recipe.names().join(", "));
    let root =
        root::ensure(base, essentials, out).with_context(|| format!("cannot build image {}", recipe.name))?;
    let write = || -> Result<()> {
        let unfinished = out.join(format!("{}.tar.new", recipe.name));
        let mut layout = Layout::create(&unfinished)?;
        let mut layers = vec![layout.layer(fs::File::open(&root)?)?];
        if let Some(rootfs) = recipe.rootfs() {
            let files = root::pack(&rootfs)?;
            layers.push(layout.layer(files)?);
        }
        for (tag, env) in &recipe.tags {
            layout.image(&recipe.full_name(tag), &recipe.config(env), &recipe.note, &layers)?;
        }
        layout.finish()?;
        fs::rename(&unfinished, &archive)?;
        Ok(fs::write(key_file(recipe, out), key(recipe, base)?)?)
    };
    write().with_context(|| format!("cannot write {}", archive.display()))?;
    Ok(archive)
}
