//! A patch downloads nothing before the leader knows how much the node lacks.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;

use fs_tree::TreeBuilder;
use fs_tree::entry::{Entry, EntryKind};
use parking_lot::Mutex;

use super::*;

const FILE_BYTES: usize = 100 << 10;

/// Builds a tree in memory, from the files in a directory.
pub(super) struct MemoryBuilder {
    dir: PathBuf,
    budget: u64,
    files: Mutex<BTreeMap<Vec<u8>, Vec<u8>>>,
    written: Mutex<usize>,
}

impl MemoryBuilder {
    fn put(&self, path: &[u8], offset: u64, data: &[u8]) {
        self.files.lock().get_mut(path).unwrap()[offset as usize..][..data.len()].copy_from_slice(data);
    }
}

impl TreeBuilder for MemoryBuilder {
    fn budget(&self) -> u64 {
        self.budget
    }

    fn add(&self, entries: Vec<Entry>) -> io::Result<()> {
        for Entry { path, kind, .. } in entries {
            if let EntryKind::File(size) = kind {
                assert!(self.files.lock().insert(path, vec![0; size as usize]).is_none());
            }
        }
        Ok(())
    }

    fn reuse(
        &self,
        parts: &[(&[u8], Range<u64>)],
        is_wanted: &dyn Fn(usize, &[u8]) -> bool,
    ) -> io::Result<Vec<bool>> {
        let reuse = |(index, (path, range)): (usize, &(&[u8], Range<u64>))| {
            let file = fs::read(self.dir.join(str::from_utf8(path).unwrap())).unwrap_or_default();
            let data =
                file.get(range.start as usize..range.end as usize).filter(|data| is_wanted(index, data));
            data.inspect(|data| self.put(path, range.start, data)).is_some()
        };
        Ok(parts.iter().enumerate().map(reuse).collect())
    }

    fn write(&self, path: &[u8], offset: u64, data: &[u8]) -> io::Result<()> {
        *self.written.lock() += data.len();
        self.put(path, offset, data);
        Ok(())
    }
}

#[test]
#[ignore = "needs root"]
fn missing_chunks_are_sent_only_if_they_are_within_the_budget() {
    let fixture = Fixture::new("tmpfs");
    let names = Vec::from_iter((0..9).map(|number| number.to_string()));
    let mut saved =
        BTreeMap::from_iter(names.iter().map(|name| (name.clone().into_bytes(), noise(FILE_BYTES))));
    saved.insert(b"table".into(), noise(1 << 20));
    saved.iter().for_each(|(name, data)| drop(fixture.create(str::from_utf8(name).unwrap(), data)));
    let contents = fixture.repository.contents(&fixture.back_up().0).unwrap();
    shell(&fixture.path(""), "rm 1; printf damage | dd of=table conv=notrunc");
    let missing = FILE_BYTES + (64 << 10);
    for budget in [None, Some(missing - 1), Some(missing)] {
        let builder = budget.map(|budget| {
            let dir = fixture.path("");
            Arc::new(MemoryBuilder {
                dir,
                budget: budget as u64,
                files: Mutex::default(),
                written: Mutex::default(),
            })
        });
        let storage = DirectoryNode { builder: builder.clone(), ..fixture.node() };
        let [leader, node] = fixture.connection_pair();
        let served = std::thread::spawn(move || serve(&node, &storage));
        let patch = Patch { spec: Value::Null, volume: String::new(), related: None };
        let progress = Progress::default();
        let is_staged = contents.patch_on_node(&leader, "/data".as_ref(), patch, &progress).unwrap().is_ok();
        drop(leader);
        served.join().unwrap();
        assert_eq!(is_staged, budget == Some(missing));
        let total = if is_staged { saved.values().map(|data| data.len() as u64).sum() } else { 0 };
        assert_eq!((progress.done(), progress.total()), (total, total));
        if let Some(builder) = builder {
            assert_eq!(*builder.written.lock(), if is_staged { missing } else { 0 });
            assert_eq!(*builder.files.lock() == saved, is_staged);
        }
    }
}
