//! Test images. Each layer is unpacked once and symlinked into the data directories that use it.

use std::fs;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use super::stead::{assert_success, root};
use super::{command, stead_binary};

/// The path of the unpacked layers within a data directory.
const LAYERS_DIR: &str = "images/layers/sha256";

/// The archive of an image (`postgres`, `busybox`).
pub(crate) fn archive(image: &str) -> PathBuf {
    let images = std::env::var_os("STEAD_IMAGES")
        .expect("STEAD_IMAGES names the folder of the test images: run the tests with `cargo xtask test`");
    PathBuf::from(images).join(format!("{image}.tar"))
}

/// Symlinks an image's layers into a data directory on the same file system, so that an import reuses them.
pub(crate) fn link_layers(image: &str, dir: &Path) {
    let archive = archive(image);
    let (unpacked, layers) = (root().join("unpacked-images"), dir.join(LAYERS_DIR));
    // Serialize the imports of all test processes, so that a layer is not unpacked twice.
    let guard = fs::File::create(unpacked.with_extension("lock")).expect("a lock file");
    guard.lock().expect("a lock");
    let mut import = Command::new(stead_binary());
    run(import
        .env_remove("KUBECONFIG")
        .arg("--data-dir")
        .arg(&unpacked)
        .args(["image", "import"])
        .arg(&archive));
    drop(guard);
    fs::create_dir_all(&layers).expect("a folder");
    let device = |path: &Path| fs::metadata(path).expect("a folder").dev();
    if device(&unpacked) != device(&layers) {
        return;
    }
    // Layers in these archives are uncompressed, so their blob digests equal their diff IDs.
    let files = run(Command::new("tar").arg("-tf").arg(&archive));
    for digest in files.lines().filter_map(|file| file.strip_prefix("blobs/sha256/")) {
        let layer = unpacked.join(LAYERS_DIR).join(digest);
        if layer.is_dir() && !layers.join(digest).exists() {
            symlink(layer, layers.join(digest)).expect("a link");
        }
    }
}

fn run(program: &mut Command) -> String {
    let output = command::run(program);
    assert_success(&output, &format!("{program:?}"));
    String::from_utf8_lossy(&output.stdout).into_owned()
}
