//! The Java clients, on which most operators in that language are built.

use std::process::Command;

use super::{clients_dir, successful_stdout};
use crate::harness::{Stead, command};

#[test]
#[ignore = "needs root, Java"]
fn nightly_java_clients_read_the_kubeconfig_upload_files_and_list_events() {
    let stead = Stead::start("client-java", &["busybox"]);
    stead.run("run files --image=busybox --image-pull-policy=Never -- sleep 1d");
    stead.wait_for_pod_ready("files");
    stead.apply(
        "{apiVersion: v1, kind: Event, metadata: {name: old}, reason: Tested, \
         involvedObject: {kind: Pod, name: files, namespace: default}}",
    );
    let run = |client: &str, program: &str| {
        let mut java = Command::new("java");
        java.arg("-cp").arg(clients_dir().join("java").join(client).join("*"));
        java.arg(format!("{}/tests/e2e/clients/{program}.java", env!("CARGO_MANIFEST_DIR"))).arg("default");
        successful_stdout(&command::run(java.env("KUBECONFIG", stead.kubeconfig())))
    };
    for client in ["fabric8-6", "fabric8-7"] {
        assert_eq!(
            run(client, "Fabric8"),
            "phase Running\nuploaded true\ndownloaded 300000\nevents true\n",
            "{client}"
        );
        stead.shell("files", "rm /tmp/uploaded");
    }
    assert_eq!(run("official", "Official"), "phase Running\nevents without a time true\n");
}
