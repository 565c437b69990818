//! `docs/security/users.md`.

use super::Guide;
use crate::harness::Stead;

#[test]
#[ignore = "needs root"]
fn colleague_has_access_until_removed() {
    let stead = Stead::start("guide-users", &[]);
    stead.run("create namespace shop");
    let guide = Guide::open("security/users.md");
    let output = guide.run_all(&stead);
    assert!(output.contains("No resources found in shop"), "{output}");
    let output = guide.shell(&stead, "! stead --kubeconfig ann.kubeconfig get pods");
    assert!(output.contains("Unauthorized"), "{output}");
}
