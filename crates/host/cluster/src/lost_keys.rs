//! Detects keys that are missing from `DIR/pki`, before a start would generate new ones.

use anyhow::{Context, Result, bail};
use datadir::{Instance, Role, files};

/// A file that cannot be regenerated without consequences.
struct RequiredFile {
    file: &'static str,
    /// Files that are written after it, and so prove that it has existed.
    evidence: &'static [&'static str],
    /// The effect of regenerating it.
    effect: &'static str,
}

const REQUIRED: [RequiredFile; 5] = [
    RequiredFile {
        file: "pki/ca.key",
        evidence: &["pki/ca.crt", "pki/admin.crt", "kubeconfig"],
        effect: "every copied kubeconfig stops working and every node must join again",
    },
    RequiredFile {
        file: "pki/ca.crt",
        evidence: &["pki/admin.crt", "kubeconfig"],
        effect: "join tokens may stop working",
    },
    RequiredFile {
        file: "pki/sa.key",
        evidence: &["pki/admin.crt", "kubeconfig"],
        effect: "every service account token stops working",
    },
    RequiredFile {
        file: "pki/front-proxy-ca.key",
        evidence: &["pki/front-proxy-ca.crt", "pki/front-proxy-client.crt"],
        effect: RELOAD,
    },
    RequiredFile {
        file: "pki/front-proxy-ca.crt",
        evidence: &["pki/front-proxy-client.crt"],
        effect: RELOAD,
    },
];
const RELOAD: &str = "aggregated API servers must reload the front-proxy CA";

/// Fails if a key has been lost. With `regenerate`, prepares its replacement instead and returns a warning.
pub fn check(instance: &Instance, regenerate: bool) -> Result<Option<String>> {
    let exists = |file: &&str| files::may_exist(&instance.dir.join(file));
    let is_lost = |required: &&RequiredFile| !exists(&required.file) && required.evidence.iter().any(exists);
    let lost: Vec<&RequiredFile> = REQUIRED.iter().filter(is_lost).collect();
    // A joined node has a kubeconfig and no keys.
    if lost.is_empty() || instance.role().is_agent() {
        return Ok(None);
    }
    let files = lost.iter().map(|required| required.file).collect::<Vec<_>>().join(", ");
    let mut effects: Vec<&str> = lost.iter().map(|required| required.effect).collect();
    effects.dedup();
    let dir = instance.dir.display();
    let effects = effects.join(", and ");
    if instance.role() == Role::Server {
        bail!("{dir} is missing {files}: copy the missing files from another server or a backup");
    }
    if !regenerate {
        bail!(
            "{dir} is missing {files}: copy the missing files from a backup, or run `{}`, after which {effects}",
            instance.command("up --regenerate-missing-keys")
        );
    }
    // The certificate of a lost key blocks the creation of a new pair.
    for certificate in lost.iter().map(|required| instance.dir.join(required.file).with_extension("crt")) {
        if certificate.exists() {
            std::fs::rename(&certificate, certificate.with_added_extension("old"))
                .with_context(|| format!("cannot move {} away", certificate.display()))?;
        }
    }
    Ok(Some(format!("regenerating {files}: {effects}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unreadable_key_is_not_regenerated() {
        let dir = tempfile::tempdir().unwrap();
        let instance = Instance::open(dir.path()).unwrap();
        let [key, certificate] = ["pki/ca.key", "pki/ca.crt"].map(|file| instance.dir.join(file));
        std::fs::write(&certificate, "certificate").unwrap();
        std::os::unix::fs::symlink(&key, &key).unwrap();
        assert_eq!(check(&instance, true).unwrap(), None);
        assert!(certificate.exists());
        apiserver::pki::Pki::load_or_create(&instance.dir.join("pki"), &[]).err().unwrap();
    }
}
