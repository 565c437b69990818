//! A folder repository that is reached over a stream.

use std::ops::ControlFlow;
use std::sync::{Arc, Mutex};

use restic_repo::folder::{self, Connect, Stream};
use restic_repo::{Backup, Error, Repository, RepositoryLocation};
use tokio::task::JoinSet;

use super::{TestEnv, part, random_bytes};

#[test]
#[ignore = "needs root, restic"]
fn remote_folder_is_written_and_pruned_across_broken_streams() {
    let world = TestEnv::new();
    let servers = Arc::new(Mutex::new(JoinSet::new()));
    let spawner = Arc::clone(&servers);
    let connect: Connect = Arc::new(move || {
        let (client, server) = tokio::io::duplex(64 << 10);
        spawner.lock().unwrap().spawn(folder::serve(server));
        Box::pin(async { Ok(Box::new(client) as Box<dyn Stream>) })
    });
    let path = world.path("repository").display().to_string();
    let open = |create| {
        RepositoryLocation::remote_folder(&path, create, Arc::clone(&connect), world.runtime.handle())
    };
    assert!(matches!(open(false), Err(Error::Missing { .. })));
    let remote = Repository::create(&open(true).unwrap(), "secret").unwrap();
    for seed in [1, 2] {
        let tree = world.tree(&[("file", &random_bytes(1 << 20, seed))]);
        remote.store("node", "", [part("/data", &tree)]).unwrap();
        servers.lock().unwrap().abort_all();
    }
    let partial = world.path(&format!("repository/data/00/{}#1", "0".repeat(64)));
    std::fs::create_dir_all(partial.parent().unwrap()).unwrap();
    std::fs::write(&partial, "left by a killed writer").unwrap();
    let oldest = |all: Vec<Backup>| Ok::<_, Error>(all[..1].to_vec());
    let pruned = remote.prune(oldest, false, &|_, _| ControlFlow::Continue(())).unwrap();
    assert!(pruned.bytes_freed > 1 << 20 && !partial.exists(), "{pruned:?}");
    let contents = remote.contents(&remote.find(None).unwrap()).unwrap();
    assert!(contents.read("/data/file".as_ref()).unwrap() == random_bytes(1 << 20, 2));
    super::restic::works(&world, &["check", "--read-data"]);
}
