//! Runs `docs/start/tutorial.md`.

use super::pages::{root, run};
use crate::harness::Stead;

#[test]
#[ignore = "needs root, local images, image timescaledb-ha"]
fn nightly_tutorial_matches_command_output() {
    let stead = Stead::start("tutorial", &["busybox", "redis", "curl", "postgres", "timescaledb-ha"]);
    run(&stead, &root().join("docs/start/tutorial.md"));
    assert_eq!(stead.run("get deploy,sts,pvc,backuprepositories -o name"), "", "the tutorial cleans up");
}
