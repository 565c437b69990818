//! Runs the output of kompose for the Compose file in the guide, on the volumes of an earlier run.

use std::fs;
use std::path::Path;

use super::Guide;
use crate::harness::{Hosts, Stead, example};

#[test]
#[ignore = "needs root"]
fn converted_application_runs_and_keeps_its_data() {
    let hosts = Hosts::new(1);
    let stead = hosts.up(0, &["busybox", "postgres", "redis"], &[]);
    let guide = Guide::open("apps/compose.md").replace("/var/lib/docker/volumes", "docker");
    let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/e2e/guides/compose");
    let read = |path| fs::read_to_string(path).expect("a file");
    assert!(
        read(example("../docs/apps/compose.md")).contains(&read(fixtures.join("compose.yaml"))),
        "copy the guide's Compose file to {}, and run kompose there",
        fixtures.display()
    );
    fs::copy(fixtures.join("manifests.yaml"), guide.dir(&stead).join("manifests.yaml")).expect("a copy");
    create_docker_volumes(&stead, &guide);
    guide.run_all(&stead);
}

/// Runs the databases once in another namespace, and leaves their files in `docker/`, in Docker's layout.
fn create_docker_volumes(stead: &Stead, guide: &Guide) {
    guide.shell(
        stead,
        "stead create namespace old
        old() { stead -n old \"$@\"; }
        old apply -f manifests.yaml -l 'io.kompose.service in (db,db-data,cache,cache-data)'
        old wait --for=condition=Available deploy/db deploy/cache --timeout=5m
        old exec deploy/db -- psql -U postgres -c 'create table orders as select 41 as id'
        old exec deploy/cache -- redis-cli set visits 7
        old delete deploy/db deploy/cache --cascade=foreground
        for claim in db-data cache-data; do
            volume=$(old get pvc $claim -o jsonpath='{.spec.volumeName}')
            mkdir -p docker/shop_$claim
            cp -aT \"$(stead get pv $volume -o jsonpath='{.spec.local.path}')\" docker/shop_$claim/_data
        done",
    );
}
