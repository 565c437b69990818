//! The StatefulSets of `examples/` refuse replica counts at which their applications would break.

use std::fs;
use std::path::{Path, PathBuf};

use apimachinery::meta::ObjectExt;
use serde_json::Value;

use crate::common::kind;

/// The examples whose pods are independent, or replicate one primary without a quorum.
const WORK_AT_ANY_SIZE: [&str; 7] =
    ["mysql", "mysql-replicated", "postgres", "postgres-replicated", "prometheus", "redis", "web"];
/// The examples in which additional pods join the cluster.
const CAN_GROW: [&str; 2] = ["etcd", "nats"];

fn entries(dir: &Path) -> impl Iterator<Item = PathBuf> {
    fs::read_dir(dir).expect("a directory").map(|entry| entry.expect("an entry").path())
}

fn stateful_sets(example: &Path) -> Vec<Value> {
    let manifests = entries(example).filter(|path| path.extension().is_some_and(|it| it == "yaml"));
    let objects = manifests.flat_map(|path| {
        apimachinery::yaml::parse(&fs::read_to_string(path).expect("a file")).expect("YAML")
    });
    objects.filter(|object| object["kind"] == "StatefulSet").collect()
}

fn can_scale(set: &Value, from: i64, to: i64) -> bool {
    let with_replicas = |replicas: i64| {
        let mut set = set.clone();
        set["spec"]["replicas"] = replicas.into();
        set
    };
    kind("statefulsets").strategy.validate_update(&with_replicas(to), &with_replicas(from)).is_empty()
}

#[test]
fn examples_with_fixed_members_scale_only_to_zero_and_back() {
    let examples = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../examples");
    let mut checked = 0;
    for dir in entries(&examples).filter(|path| path.is_dir()) {
        let example = dir.file_name().and_then(|name| name.to_str()).expect("a name");
        let is_free = WORK_AT_ANY_SIZE.contains(&example);
        for set in stateful_sets(&dir) {
            let title = format!("sts/{} of examples/{example}", set.name());
            let replicas = set["spec"]["replicas"].as_i64().unwrap_or(1);
            assert!(can_scale(&set, replicas, 0) && can_scale(&set, 0, replicas), "{title}");
            let can_grow = is_free || CAN_GROW.contains(&example);
            assert_eq!(can_scale(&set, replicas, replicas + 1), can_grow, "{title}: check stead.dev/members");
            for fewer in 1..replicas {
                assert_eq!(can_scale(&set, replicas, fewer), is_free, "{title}: check stead.dev/members");
                assert_eq!(can_scale(&set, 0, fewer), is_free, "{title}: check stead.dev/members");
            }
            checked += 1;
        }
    }
    assert!(checked > WORK_AT_ANY_SIZE.len() + CAN_GROW.len());
}
