use std::fs;
use std::os::unix::fs::{FileExt, MetadataExt, symlink};
use std::path::Path;

use anyhow::Result;
use node_rpc::files::reuse::{Query, Same};
use node_rpc::files::{self, Change, Entry, Kind, MAX_DATA_BYTES, Message, Outcome};
use plan_core::World;
use plan_core::workload::Workload;
use serde_json::{Value, json};
use stead_console::Out;

use super::location::normalize;
use super::stream::{self, Progress};
use super::undo::FileRestore;
use super::{download, mounts, upload};

fn progress() -> Progress {
    Progress::new(&Out::null(), String::new())
}

fn entry(path: &str, kind: Kind) -> Message {
    Message::Entry(Entry { path: path.into(), kind, mode: 0o755, ..Entry::default() })
}

/// Extracts a directory with these messages in it.
async fn extract(messages: &[Message], to: &Path) -> Result<Outcome> {
    let mut bytes = Vec::new();
    for message in messages {
        files::send(&mut bytes, message).await.unwrap();
    }
    let mut stream = tokio::io::join(&bytes[..], tokio::io::sink());
    download::extract(&mut stream, Entry { mode: 0o755, ..Entry::default() }, to, &mut progress()).await
}

#[tokio::test]
async fn an_uploaded_tree_is_extracted_as_it_was() {
    let dir = tempfile::tempdir().unwrap();
    let from = dir.path().join("from");
    let to = dir.path().join("to");
    fs::create_dir_all(from.join("sub")).unwrap();
    let sparse = fs::File::create(from.join("sub/sparse")).unwrap();
    sparse.write_all_at(b"middle", 1 << 20).unwrap();
    sparse.set_len(4 << 20).unwrap();
    fs::hard_link(from.join("sub/sparse"), from.join("same")).unwrap();
    symlink("sub", from.join("link")).unwrap();
    let _socket = std::os::unix::net::UnixListener::bind(from.join("socket")).unwrap();

    let (client, mut server) = tokio::io::duplex(1024);
    let serve = async {
        let root = stream::next_entry(&mut server).await.unwrap().unwrap();
        let outcome = download::extract(&mut server, root, &to, &mut progress()).await.unwrap();
        files::send(&mut server, &Message::Done(Ok(outcome))).await.unwrap();
    };
    let tree = upload::Tree::scan(&from).unwrap();
    let mut progress = progress();
    let (outcome, ()) = tokio::join!(tree.upload(client, &mut progress), serve);
    assert_eq!(outcome.unwrap().warnings, ["skipped the devices, FIFOs and sockets: \"/socket\""]);
    assert_eq!(progress.done, progress.total);
    assert!(fs::read(to.join("same")).unwrap() == fs::read(from.join("same")).unwrap());
    let copy = fs::metadata(to.join("sub/sparse")).unwrap();
    assert!(copy.nlink() == 2 && copy.blocks() * 512 < 1 << 20, "{copy:?}");
    assert_eq!(copy.modified().unwrap(), sparse.metadata().unwrap().modified().unwrap());
    assert_eq!(fs::read_link(to.join("link")).unwrap(), Path::new("sub"));
    assert!(!to.join("socket").exists());
}

#[tokio::test]
async fn a_second_upload_sends_only_the_parts_that_differ() {
    let [from, to] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    for (dir, last) in [(&from, 1), (&to, 2)] {
        fs::write(dir.path().join("same"), [1; 1000]).unwrap();
        let large = dir.path().join("large");
        fs::write(&large, [vec![1; MAX_DATA_BYTES + 499], vec![last]].concat()).unwrap();
        fs::File::open(large).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
    }
    fs::write(from.path().join("new"), [1; 300]).unwrap();
    let (mut client, mut server) = tokio::io::duplex(1024);
    let serve = async {
        let mut received = 0;
        loop {
            match stream::next(&mut server).await.unwrap() {
                Message::Query(query) => {
                    let open =
                        |path: &[u8]| fs::File::open(to.path().join(str::from_utf8(path).unwrap())).ok();
                    files::send(&mut server, &Message::Digests(query.answer(open))).await.unwrap();
                }
                Message::Data(data) => received += data.len(),
                done @ Message::Done(_) => {
                    files::send(&mut server, &done).await.unwrap();
                    return received;
                }
                _ => {}
            }
        }
    };
    let upload = async {
        let mut tree = upload::Tree::scan(from.path()).unwrap();
        tree.request_digests(&mut client).await.unwrap();
        tree.upload(client, &mut progress()).await.unwrap();
    };
    assert_eq!(tokio::join!(serve, upload).0, 500 + 300);
}

#[tokio::test]
async fn a_download_uses_local_content_only_if_it_has_the_digest_and_is_not_behind_a_link() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("file");
    fs::write(&path, [1; 500]).unwrap();
    symlink("file", dir.path().join("link")).unwrap();
    symlink(".", dir.path().join("dir")).unwrap();
    let mut query = Query::default();
    for name in ["file", "link", "dir/file", "missing/file"] {
        query.add(name.as_bytes(), 0, 500);
    }
    let done = Message::Done(Ok(Outcome::default()));
    let mut request = Vec::new();
    for message in [Message::Query(query), done.clone()] {
        files::send(&mut request, &message).await.unwrap();
    }
    let mut response = Vec::new();
    let mut stream = tokio::io::join(&request[..], &mut response);
    download::extract(&mut stream, Entry::default(), dir.path(), &mut progress()).await.unwrap();
    let Message::Digests(digests) = files::receive(&mut &response[..]).await.unwrap() else { panic!() };
    let [Some(digest), None, None, None] = digests[..] else { panic!("{digests:?}") };
    assert!(!dir.path().join("missing").exists());

    let same = Message::Same(Same::new(&[1; 500], digest).unwrap());
    let messages = [entry("file", Kind::File(501)), same, Message::Data(vec![2]), done];
    extract(&messages, dir.path()).await.unwrap();
    assert_eq!(fs::read(&path).unwrap(), [&[1; 500][..], &[2]].concat());
    let inode = fs::metadata(&path).unwrap().ino();
    extract(&messages, dir.path()).await.unwrap();
    assert_eq!(fs::metadata(&path).unwrap().ino(), inode, "the same file stays in place");
    let mut other_end = messages.clone();
    other_end[2] = Message::Data(vec![4]);
    extract(&other_end, dir.path()).await.unwrap();
    assert_eq!(fs::read(&path).unwrap(), [&[1; 500][..], &[4]].concat());
    fs::write(&path, [3; 500]).unwrap();
    let error = extract(&messages, dir.path()).await.unwrap_err();
    assert!(error.to_string().contains("changed during the download"), "{error}");
    assert_eq!(fs::read(&path).unwrap(), [3; 500]);
}

#[tokio::test]
async fn an_upload_reads_no_file_that_was_swapped_in() {
    let dir = tempfile::tempdir().unwrap();
    for name in ["from/sub", "private"] {
        fs::create_dir_all(dir.path().join(name)).unwrap();
        fs::write(dir.path().join(name).join("key"), name).unwrap();
    }
    let tree = upload::Tree::scan(&dir.path().join("from")).unwrap();
    fs::rename(dir.path().join("from/sub"), dir.path().join("old")).unwrap();
    symlink("../private", dir.path().join("from/sub")).unwrap();
    let (client, _server) = tokio::io::duplex(1 << 20);
    let error = tree.upload(client, &mut progress()).await.unwrap_err();
    assert!(error.to_string().contains("changed while it was copied"), "{error}");
}

#[tokio::test]
async fn an_upload_fails_if_its_database_changes() {
    let dir = tempfile::tempdir().unwrap();
    let [_, data] = ["PG_VERSION", "data"].map(|name| fs::File::create(dir.path().join(name)).unwrap());
    let tree = upload::Tree::scan(dir.path()).unwrap();
    data.set_modified(std::time::UNIX_EPOCH).unwrap();
    let (client, _server) = tokio::io::duplex(1 << 20);
    let error = tree.upload(client, &mut progress()).await.unwrap_err();
    assert!(error.to_string().contains("stop its database"), "{error}");
}

#[tokio::test]
async fn a_malformed_or_incomplete_download_fails_and_leaves_no_file() {
    let done = || Message::Done(Ok(Outcome::default()));
    let data = |text: &str| Message::Data(text.into());
    for (messages, expected) in [
        (vec![entry("file", Kind::File(2)), data("a")], "connection to the server was lost"),
        (vec![entry("file", Kind::File(2)), data("a"), done()], "incomplete file"),
        (vec![entry("file", Kind::File(2)), data("abc"), done()], "unexpected message"),
        (
            vec![entry("file", Kind::File(2)), Message::Done(Err("damaged\x1b".to_owned().into()))],
            "damaged\\u{1b}",
        ),
        (vec![entry("empty", Kind::Directory)], "connection to the server was lost"),
        (vec![entry("../file", Kind::File(0)), done()], "leaves the destination"),
        (vec![entry("up", Kind::Symlink("..".into())), entry("up/file", Kind::File(0)), done()], "is a link"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let error = extract(&messages, &dir.path().join("to")).await.unwrap_err();
        assert!(error.to_string().contains(expected), "{expected}: {error}");
        for place in [dir.path().to_owned(), dir.path().join("to")] {
            assert!(fs::read_dir(place).unwrap().all(|found| !found.unwrap().path().is_file()), "{expected}");
        }
    }
}

/// Returns a world with the StatefulSet `db`, which has the PVCs of three replicas.
fn world_with(replicas: i64, containers: &Value) -> World {
    let volumes = json!([{"name": "shared", "persistentVolumeClaim": {"claimName": "shared"}},
        {"name": "config", "configMap": {"name": "config"}}]);
    let set = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db", "namespace": "shop"},
        "spec": {"replicas": replicas, "selector": {}, "volumeClaimTemplates": [{"metadata": {"name": "data"}}],
            "template": {"spec": {"containers": containers, "volumes": volumes}}}});
    let mut world = World::default();
    world.apply(("apps/v1", "StatefulSet"), set).unwrap();
    for name in ["data-db-0", "data-db-1", "data-db-2", "shared"] {
        let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name, "namespace": "shop"}});
        world.apply(("v1", "PersistentVolumeClaim"), claim).unwrap();
    }
    world
}

#[test]
fn a_path_in_a_container_is_found_in_the_volumes_of_all_replicas() {
    let containers = json!([
        {"name": "main", "env": [
            {"name": "POD", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}},
            {"name": "NODE", "valueFrom": {"fieldRef": {"fieldPath": "spec.nodeName"}}},
            {"name": "DIR", "value": "logs/$(POD)"},
        ], "volumeMounts": [
            {"name": "shared", "mountPath": "/srv/data/uploads/", "subPath": "public"},
            {"name": "data", "mountPath": "/srv/data"},
            {"name": "config", "mountPath": "/srv/data/conf"},
            {"name": "shared", "mountPath": "/log", "subPathExpr": "$(DIR)"},
            {"name": "shared", "mountPath": "/node", "subPathExpr": "$(NODE)"},
            {"name": "data", "mountPath": "/both"},
        ]},
        {"name": "side", "volumeMounts": [{"name": "shared", "mountPath": "/both"}, {"name": "shared", "mountPath": "/side"}]},
    ]);
    let locate = |replicas, container, path| {
        let world = world_with(replicas, &containers);
        let workload = Workload::all(&world).next().unwrap();
        match mounts::locate(&world, workload, container, &normalize(path).unwrap()) {
            Ok(found) => Vec::from_iter(found.iter().map(ToString::to_string)).join(" "),
            Err(error) => error.to_string(),
        }
    };
    for (replicas, container, path, expected) in [
        (2, None, "/srv/data/a/b", "data-db-0:/a/b data-db-1:/a/b"),
        (0, None, "/srv/data/a", "data-db-0:/a data-db-1:/a data-db-2:/a"),
        (2, None, "/srv/data/uploads/a", "shared:/public/a"),
        (1, None, "/srv/data/uploads2", "data-db-0:/uploads2"),
        (1, None, "/srv", "data-db-0:/ shared:/public"),
        (2, None, "/log/a", "shared:/logs/db-0/a shared:/logs/db-1/a"),
        (1, None, "/side/a", "shared:/a"),
        (1, Some("side"), "/both/a", "shared:/a"),
    ] {
        assert_eq!(locate(replicas, container, path), expected, "{path}");
    }
    for (container, path, expected) in [
        (None, "/both/a", "containers main and side have different files"),
        (None, "/srv/data/conf/a", "is not in a PVC of sts/db, which has them at /both, /log"),
        (None, "/node/a", "write pvc/shared"),
        (Some("other"), "/both", "has no container \"other\""),
    ] {
        let error = locate(1, container, path);
        assert!(error.contains(expected), "{path}: {error}");
    }
}

#[test]
fn an_undo_covers_the_last_command_and_completes_a_partial_undo() {
    let selected = |changes: &[(&str, i64, bool)]| {
        let changes = changes.iter().map(|&(id, time, is_undone)| {
            (
                String::new(),
                Change { id: id.to_owned(), time, is_undone, is_complete: true, ..Change::default() },
            )
        });
        let last = FileRestore::last(changes.collect()).unwrap();
        Vec::from_iter(last.changes.into_iter().map(|(_, change)| change.id))
    };
    assert_eq!(selected(&[("a-0", 1, false), ("b-0", 2, false), ("b-1", 3, false)]), ["b-0", "b-1"]);
    assert_eq!(selected(&[("b-0", 4, true), ("b-1", 3, false)]), ["b-1"]);
    assert_eq!(selected(&[("a-0", 1, false), ("b-0", 4, true), ("b-1", 5, true)]), ["b-0", "b-1"]);
}
