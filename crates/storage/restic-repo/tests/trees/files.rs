//! Reads single files of a backup.

use node_rpc::files::node::{Extent, Selection};
use node_rpc::files::{Failure, Kind, Message};
use restic_repo::Contents;

use super::*;

/// Returns the kind and the content of each entry.
fn read(
    contents: &Contents,
    path: &str,
    extent: Extent,
) -> Result<BTreeMap<String, (Kind, Vec<u8>)>, Failure> {
    let mut entries: Vec<(String, (Kind, Vec<u8>))> = Vec::new();
    let companions = ["-wal", "-shm"].map(|suffix| format!("{path}{suffix}"));
    let selection = Selection { path: path.as_bytes(), extent, companions: &companions };
    contents.send_files("/data".as_ref(), selection, &mut |message| {
        match (message, entries.last_mut()) {
            (Message::Entry(entry), _) => {
                entries.push((String::from_utf8(entry.path).unwrap(), (entry.kind, Vec::new())));
            }
            (Message::Data(data), Some((_, (_, content)))) => content.extend(data),
            (Message::Hole(length), Some((_, (_, content)))) => {
                content.resize(content.len() + length as usize, 0);
            }
            (message, last) => assert!(matches!(message, Message::Start(_)) && last.is_none()),
        }
        Ok(())
    })?;
    Ok(entries.into_iter().collect())
}

#[test]
fn file_needs_only_its_own_chunks_and_they_are_verified() {
    let world = TestEnv::new();
    let large = random_bytes(3 << 20, 1);
    let tree = world.tree(&[("a/small", b"small"), ("a/sub/zero", &[0; 1 << 20]), ("large", &large)]);
    fs::hard_link(tree.join("a/small"), tree.join("a/twin")).unwrap();
    for name in ["db", "db-wal", "a-wal"] {
        fs::write(tree.join(name), name).unwrap();
    }
    symlink("a", tree.join("link")).unwrap();
    let repository = Repository::create(&world.location(), "secret").unwrap();
    let backup = repository.store("node", "", [part("/data", &tree)]).unwrap();
    let contents = repository.contents(&backup).unwrap();
    let all = read(&contents, "", Extent::Tree).unwrap();
    assert!(all["large"].1 == large && all["a/sub/zero"].1 == [0; 1 << 20]);
    assert_eq!(
        (&all["a/twin"].0, &all["link"].0),
        (&Kind::HardLink(b"a/small".to_vec()), &Kind::Symlink(b"a".to_vec()))
    );
    let database = read(&contents, "db", Extent::Tree).unwrap();
    assert_eq!(
        Vec::from_iter(database.values().map(|(_, content)| &content[..])),
        [&b""[..], b"db", b"db-wal"]
    );
    let listing = read(&contents, "a", Extent::Listing).unwrap();
    assert_eq!(Vec::from_iter(listing.keys()), ["", "a", "a/small", "a/sub", "a/twin"]);
    assert_eq!(listing["a/twin"], (Kind::File(5), Vec::new()));
    assert!(read(&contents, "a/none/x", Extent::Tree).unwrap_err().is_path_missing);
    assert!(read(&contents, "link/small", Extent::Tree).unwrap_err().message.contains("is not a directory"));

    let dirs = fs::read_dir(world.path("repository/data")).unwrap().map(|dir| dir.unwrap().path());
    let packs = dirs.flat_map(|dir| fs::read_dir(dir).unwrap()).map(|pack| pack.unwrap().path());
    let largest = packs.max_by_key(|pack| pack.metadata().unwrap().len()).unwrap();
    let mut bytes = fs::read(&largest).unwrap();
    bytes[1 << 10] ^= 1;
    fs::set_permissions(&largest, Permissions::from_mode(0o600)).unwrap();
    fs::write(&largest, bytes).unwrap();
    assert_eq!(read(&contents, "a/twin", Extent::Tree).unwrap()["a/twin"].1, b"small");
    let message = read(&contents, "large", Extent::Tree).unwrap_err().message;
    assert!(message.contains("/data/large"), "{message}");
}
