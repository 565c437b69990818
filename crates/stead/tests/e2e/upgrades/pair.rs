//! A server and a worker of release 0.5.0, with a volume, its standby copy, a snapshot and a backup.

use super::samples::{Sample, expect_value, run_on};
use crate::harness::{Hosts, Stead, until};

const VOLUME: &str = "pvc-e302dd0e-cad4-4945-b768-9e47d8317825";
const BACKUP: &str = "ab8681ca";

fn install() -> Hosts {
    let (sample, hosts) = (Sample::unpack("pair-9aeb7813"), Hosts::new(2));
    for (host, name, address) in [(0, "h1", "10.77.0.1/24"), (1, "h2", "10.77.0.2/24")] {
        sample.install(name, &hosts[host]);
        run_on(&hosts[host], &["ip", "addr", "add", address, "dev", "eth0"]);
    }
    hosts
}

fn start(hosts: &Hosts, host: usize) -> Stead {
    hosts.start(host, "stead up", &["busybox"])
}

/// Writes to the volume, and waits until the standby copy on `standby` has that.
fn assert_syncs(server: &Stead, standby: &Stead) {
    server.shell("db-0", "echo later > /d/v");
    let file = standby.dir().join(format!("volumes/.replicas/{VOLUME}/data/v"));
    until("the standby copy has the write", || std::fs::read(&file).is_ok_and(|value| value == b"later\n"));
}

#[test]
#[ignore = "needs root"]
fn volume_is_synced_and_restored_from_its_snapshot_and_its_backup() {
    let hosts = install();
    let server = start(&hosts, 0);
    let _worker = start(&hosts, 1);
    expect_value(&server, "db-0", "newest");
    assert_eq!(server.field("pod/db-0", ".spec.nodeName"), "h2");
    let checksums = server.shell("db-0", "md5sum /d/big /d/id");
    assert_syncs(&server, &server);
    for (source, value) in [("kept", "snapshot"), (BACKUP, "backup")] {
        // The sample was written by another build of the image.
        server.run(&format!("restore db --from {source} --accept OtherVersion --yes"));
        expect_value(&server, "db-0", value);
        assert_eq!(server.shell("db-0", "md5sum /d/big /d/id"), checksums);
    }
}

#[test]
#[ignore = "needs root"]
fn standby_copy_is_promoted_and_then_synced_to_the_former_owner() {
    let hosts = install();
    let server = start(&hosts, 0);
    server.run("node off h2");
    server.run("volume promote d-db-0 --yes");
    expect_value(&server, "db-0", "newest");
    assert_eq!(server.field("pod/db-0", ".spec.nodeName"), "h1");
    let worker = start(&hosts, 1);
    assert_syncs(&server, &worker);
}
