//! The images of tests. Each is unpacked once: the steads that run it have links to those files.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use super::stead::succeeded;
use super::{command, root};

/// Where a data directory has what is unpacked.
const LAYERS: &str = "images/layers/sha256";

/// The archive of an image (`postgres`, `busybox`).
pub(crate) fn archive(image: &str) -> PathBuf {
    let images = std::env::var_os("STEAD_IMAGES")
        .expect("STEAD_IMAGES names the folder of the test images: run the tests with `cargo xtask test`");
    PathBuf::from(images).join(format!("{image}.tar"))
}

/// Puts the layers of an image into a data directory, where that is on the same disk: an import finds them there.
pub(super) fn link_layers(image: &str, dir: &Path) {
    let (unpacked, layers) = (unpacked(image), dir.join(LAYERS));
    fs::create_dir_all(&layers).expect("a folder");
    let disk = |path: &Path| fs::metadata(path).expect("a folder").dev();
    if disk(&unpacked) == disk(&layers) {
        let all = fs::read_dir(&unpacked).expect("layers").map(|layer| layer.expect("a layer"));
        for layer in all.filter(|layer| !layers.join(layer.file_name()).exists()) {
            succeeded(&command::run(Command::new("cp").arg("-al").arg(layer.path()).arg(&layers)), "cp");
        }
    }
}

/// The folder with the layers of an image.
fn unpacked(image: &str) -> PathBuf {
    static ALL: Mutex<BTreeMap<String, Arc<OnceLock<()>>>> = Mutex::new(BTreeMap::new());
    let mut all = ALL.lock().unwrap_or_else(PoisonError::into_inner);
    let once = Arc::clone(all.entry(image.to_owned()).or_default());
    drop(all);
    let dir = root().join("unpacked").join(image);
    once.get_or_init(|| unpack(image, &dir));
    dir.join(LAYERS)
}

fn unpack(image: &str, dir: &Path) {
    let mut import = Command::new(env!("CARGO_BIN_EXE_stead"));
    import.env_remove("KUBECONFIG").arg("--data-dir").arg(dir).args(["image", "import"]).arg(archive(image));
    succeeded(&command::run(&mut import), &format!("import of {image}"));
}
