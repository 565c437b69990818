//! Builds the image of a case.

use std::sync::{Arc, LazyLock};

use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use tar::{EntryType, Header};

use super::case::Case;

pub(super) const MANIFEST_TYPE: &str = "application/vnd.oci.image.manifest.v1+json";
const APPLETS: &str = "sh cat echo grep id ls mkdir mv readlink sleep stat touch tr";
const BASE_FILES: [&str; 3] = [
    "etc/",
    "etc/passwd = root:x:0:0::/root:/bin/sh\nweb:x:1000:1001::/home/web:/bin/sh",
    "etc/group = root:x:0:\nweb:x:1001:\nstaff:x:50:web",
];

/// The bottom layer of every image.
static BUSYBOX: LazyLock<Arc<Blob>> = LazyLock::new(|| {
    let mut tar = tar::Builder::new(Vec::new());
    append_entry(&mut tar, "bin/");
    let program = std::fs::read("/bin/busybox").expect("busybox-static is installed");
    append(&mut tar, EntryType::Regular, "bin/busybox", &program);
    for applet in APPLETS.split(' ') {
        append_entry(&mut tar, &format!("bin/{applet} -> busybox"));
    }
    for entry in BASE_FILES {
        append_entry(&mut tar, entry);
    }
    Blob::new(tar.into_inner().expect("an archive"))
});

pub(super) struct Blob {
    pub(super) digest: String,
    pub(super) bytes: Vec<u8>,
}

impl Blob {
    fn new(bytes: Vec<u8>) -> Arc<Self> {
        Arc::new(Self { digest: format!("sha256:{}", hex::encode(Sha256::digest(&bytes))), bytes })
    }

    fn descriptor(&self, media_type: &str) -> Value {
        json!({"mediaType": media_type, "digest": self.digest, "size": self.bytes.len()})
    }
}

pub(super) struct Image {
    pub(super) manifest: Arc<Blob>,
    /// The layers and the configuration.
    pub(super) blobs: Vec<Arc<Blob>>,
}

pub(super) fn build(case: &Case) -> Image {
    let document = |text: String| {
        Blob::new(case.replace.iter().fold(text, |text, (old, new)| text.replace(old, new)).into_bytes())
    };
    let mut blobs = vec![Arc::clone(&BUSYBOX)];
    blobs.extend(case.layers.iter().map(|entries| layer(entries)));
    let diff_ids: Value = blobs.iter().map(|layer| layer.digest.as_str()).collect();
    let architecture = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };
    let config = document(format!(
        r#"{{"architecture":"{architecture}","os":"linux","config":{},"rootfs":{}}}"#,
        case.config.as_deref().unwrap_or("{}"),
        json!({"type": "layers", "diff_ids": diff_ids}),
    ));
    let layers: Value =
        blobs.iter().map(|it| it.descriptor("application/vnd.oci.image.layer.v1.tar")).collect();
    let manifest = json!({
        "schemaVersion": 2, "mediaType": MANIFEST_TYPE, "layers": layers,
        "config": config.descriptor("application/vnd.oci.image.config.v1+json"),
    });
    blobs.push(config);
    Image { manifest: document(manifest.to_string()), blobs }
}

fn layer(entries: &[String]) -> Arc<Blob> {
    let mut tar = tar::Builder::new(Vec::new());
    for entry in entries {
        append_entry(&mut tar, entry);
    }
    Blob::new(tar.into_inner().expect("an archive"))
}

fn append_entry(tar: &mut tar::Builder<Vec<u8>>, entry: &str) {
    match entry.splitn(3, ' ').collect::<Vec<_>>()[..] {
        [path] if path.ends_with('/') => append(tar, EntryType::Directory, path, b""),
        [path] => append(tar, EntryType::Regular, path, b""),
        [path, "=", text] => append(tar, EntryType::Regular, path, format!("{text}\n").as_bytes()),
        [path, "->", target] => append(tar, EntryType::Symlink, path, target.as_bytes()),
        [path, "=>", target] => append(tar, EntryType::Link, path, target.as_bytes()),
        _ => panic!("{entry:?} is not an entry of a layer"),
    }
}

/// Appends an entry with its content or its link's target. The names are written as they are, even if absolute.
fn append(tar: &mut tar::Builder<Vec<u8>>, kind: EntryType, path: &str, mut content: &[u8]) {
    let mut header = Header::new_ustar();
    header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
    if kind.is_symlink() || kind.is_hard_link() {
        header.as_old_mut().linkname[..content.len()].copy_from_slice(content);
        content = b"";
    }
    header.set_entry_type(kind);
    header.set_size(content.len() as u64);
    header.set_mode(0o755);
    header.set_uid(0);
    header.set_gid(0);
    header.set_cksum();
    tar.append(&header, content).expect("an entry");
}
