//! Recognises the files of a database, which are only consistent together.
//!
//! Only names decide, because the content of the files may be what is damaged. Paths are normal, and relative to the
//! root of a volume.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;

/// An engine that keeps its data in one directory.
#[derive(Debug, PartialEq, Eq)]
struct Engine {
    name: &'static str,
    /// The entries that together identify the directory.
    markers: &'static [&'static str],
    /// The entries with data, if other applications commonly share the directory. Otherwise all have data.
    members: &'static [&'static str],
    /// The entries that are, or directly contain, the symbolic links to data in another place.
    links: &'static [&'static str],
}

const fn engine(name: &'static str, markers: &'static [&'static str]) -> Engine {
    Engine { name, markers, members: &[], links: &[] }
}

const REDIS: &[&str] = &["dump.rdb", "appendonly.aof", "appendonlydir"];
const ENGINES: &[Engine] = &[
    Engine { links: &["pg_wal", "pg_xlog", "pg_tblspc"], ..engine("PostgreSQL", &["PG_VERSION"]) },
    engine("MySQL or MariaDB", &["ibdata1"]),
    engine("MongoDB", &["WiredTiger"]),
    Engine { members: REDIS, ..engine("Redis", &["dump.rdb"]) },
    Engine { members: REDIS, ..engine("Redis", &["appendonly.aof"]) },
    Engine { members: REDIS, ..engine("Redis", &["appendonlydir"]) },
    engine("etcd", &["snap", "wal"]),
    engine("Prometheus", &["chunks_head", "wal"]),
    engine("Kafka", &["meta.properties", "recovery-point-offset-checkpoint"]),
    engine("Elasticsearch or OpenSearch", &["_state", "node.lock"]),
    engine("ClickHouse", &["metadata", "store", "uuid"]),
    engine("Cassandra", &["commitlog", "data"]),
    engine("RabbitMQ", &["msg_stores"]),
    engine("NATS JetStream", &["meta.inf", "msgs"]),
    engine("RocksDB or LevelDB", &["CURRENT", "LOCK"]),
    engine("Badger", &["KEYREGISTRY", "MANIFEST"]),
];

/// The engines that keep their data in one file, by the suffixes of the logs beside it.
const COMPANIONS: [(&str, &str); 4] =
    [("-wal", "SQLite"), ("-shm", "SQLite"), ("-journal", "SQLite"), (".wal", "DuckDB")];

/// The ends of the names of settings, dumps and the like, which are no data if they are directly in its directory.
const INDEPENDENT: [&str; 20] = [
    ".conf",
    ".cnf",
    ".signal",
    ".crt",
    ".key",
    ".pem",
    ".sh",
    ".sql",
    ".dump",
    ".tar",
    ".gz",
    ".tgz",
    ".bz2",
    ".xz",
    ".zst",
    ".lz4",
    ".zip",
    ".7z",
    ".csv",
    "lost+found",
];

/// The type of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileType {
    /// A directory.
    Directory,
    /// Any other entry.
    File,
}

impl FileType {
    /// Returns the type of an entry that is or is not a directory.
    pub fn new(is_directory: bool) -> Self {
        if is_directory { Self::Directory } else { Self::File }
    }
}

/// Returns the type of the entry at a path, if there is one.
pub type Lookup<'a> = &'a dyn Fn(&[u8]) -> Option<FileType>;

/// The files of one database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Database {
    /// Its directory, or its main file.
    pub path: Vec<u8>,
    layout: Layout,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Layout {
    Directory(&'static Engine),
    /// One file with its companions, and the name of its engine.
    File(&'static str),
}

/// Returns the paths at which a database in the file `path` would keep its logs.
pub fn companions(path: &str) -> Vec<String> {
    let suffixes = COMPANIONS.iter().filter(|_| !path.is_empty());
    suffixes.map(|(suffix, _)| format!("{path}{suffix}")).collect()
}

impl Database {
    /// Returns the database of which `path` is the directory, the main file or a companion.
    fn at(path: &[u8], lookup: Lookup<'_>) -> Option<Self> {
        if lookup(path)? == FileType::Directory {
            let has = |name: &&str| lookup(&child(path, name)).is_some();
            let engine = ENGINES.iter().find(|engine| engine.markers.iter().all(has))?;
            return Some(Self { path: path.to_vec(), layout: Layout::Directory(engine) });
        }
        let is_file = |path: &[u8]| lookup(path) == Some(FileType::File);
        COMPANIONS.iter().find_map(|(suffix, engine)| {
            let main = path.strip_suffix(suffix.as_bytes()).unwrap_or(path);
            let exists = is_file(&[main, suffix.as_bytes()].concat()) && is_file(main);
            exists.then(|| Self { path: main.to_vec(), layout: Layout::File(engine) })
        })
    }

    /// Returns the paths at and below which it has data.
    pub fn roots(&self) -> Vec<Vec<u8>> {
        match self.layout {
            Layout::Directory(Engine { members: [], .. }) => vec![self.path.clone()],
            Layout::Directory(engine) => engine.members.iter().map(|name| child(&self.path, name)).collect(),
            Layout::File(_) => {
                let suffixes = COMPANIONS.iter().map(|(suffix, _)| *suffix).chain([""]);
                suffixes.map(|suffix| [&self.path[..], suffix.as_bytes()].concat()).collect()
            }
        }
    }

    /// Returns whether a tree for the path `selected` is a whole state of the database. `sent` finds the entries of
    /// that tree, and `existing` all that are known.
    pub fn is_whole_in(&self, selected: &[u8], sent: Lookup<'_>, existing: Lookup<'_>) -> bool {
        let is_selected = |path: &[u8]| prefixes(path).any(|prefix| prefix == selected);
        match self.layout {
            Layout::Directory(Engine { members: [], markers, .. }) => {
                is_selected(&self.path) && markers.iter().all(|name| sent(&child(&self.path, name)).is_some())
            }
            Layout::Directory(_) => {
                self.roots().iter().all(|root| is_selected(root) || existing(root).is_none())
            }
            Layout::File(_) => sent(&self.path).is_some(),
        }
    }

    /// Returns whether a symbolic link at `path` leads to more of its data.
    pub fn is_link_to_data(&self, path: &[u8]) -> bool {
        let Layout::Directory(engine) = self.layout else { return false };
        let mut links = engine.links.iter().map(|name| child(&self.path, name));
        links.any(|link| prefixes(path).any(|prefix| prefix == link))
    }

    /// Returns the reason for refusing a part of its data.
    pub fn refuse_part(&self, part: &[u8]) -> String {
        format!(
            "{} is only a part of {self}, whose files are consistent only together: use all of {}",
            display(part),
            display(&self.path)
        )
    }

    /// Returns the reason for refusing a database that has data outside its own files, at `path`.
    pub fn refuse_split(&self, path: &[u8]) -> String {
        format!(
            "{self} has data in another place, at {}: restore whole volumes, with `stead restore` and no --path",
            display(path)
        )
    }
}

impl fmt::Display for Database {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Layout::Directory(&Engine { name, .. }) | Layout::File(name)) = self.layout;
        write!(f, "the {name} database {}", display(&self.path))
    }
}

/// The databases in a tree. One that is within another counts as a part of that.
#[derive(Debug, Default)]
pub struct Databases {
    /// Each database, under each of its roots.
    by_root: BTreeMap<Vec<u8>, Database>,
}

impl Databases {
    /// Finds the databases at these paths, which include the directories that lead to them.
    pub fn find<'p>(paths: impl IntoIterator<Item = &'p [u8]>, lookup: Lookup<'_>) -> Self {
        let mut found = Self::default();
        // A directory sorts before its entries.
        for path in BTreeSet::from_iter(paths) {
            if found.of(path).is_none()
                && let Some(database) = Database::at(path, lookup)
            {
                // A directory that has the name of a companion is unrelated.
                let is_own = |root: &Vec<u8>| {
                    matches!(database.layout, Layout::Directory(_))
                        || lookup(root) != Some(FileType::Directory)
                };
                let roots = database.roots().into_iter().filter(is_own);
                found.by_root.extend(roots.map(|root| (root, database.clone())));
            }
        }
        found
    }

    /// Finds the databases that the entries of one directory reveal: the directory itself, or files in it.
    pub fn in_directory(dir: &[u8], entries: &HashMap<&[u8], FileType>) -> Self {
        let lookup = |path: &[u8]| match path.strip_prefix(dir)? {
            [] => Some(FileType::Directory),
            rest => entries.get(if dir.is_empty() { rest } else { rest.strip_prefix(b"/")? }).copied(),
        };
        let is_log = |name: &[u8]| COMPANIONS.iter().any(|(suffix, _)| name.ends_with(suffix.as_bytes()));
        let logs = entries.keys().filter(|name| is_log(name));
        let logs = Vec::from_iter(
            logs.map(|name| if dir.is_empty() { name.to_vec() } else { [dir, name].join(&b'/') }),
        );
        Self::find(logs.iter().map(Vec::as_slice).chain([dir]), &lookup)
    }

    /// Returns the database whose data includes a path.
    pub fn of(&self, path: &[u8]) -> Option<&Database> {
        let (root, database) = prefixes(path).find_map(|prefix| self.by_root.get_key_value(prefix))?;
        let rest = &path[root.len()..];
        let name = rest.strip_prefix(b"/").unwrap_or(rest);
        let is_independent = *root == database.path
            && !name.contains(&b'/')
            && INDEPENDENT.iter().any(|end| name.ends_with(end.as_bytes()));
        (!is_independent).then_some(database)
    }

    /// Keeps only the databases whose data includes one of these paths.
    pub fn retain_with<'p>(&mut self, paths: impl IntoIterator<Item = &'p [u8]>) {
        let kept =
            BTreeSet::from_iter(paths.into_iter().filter_map(|path| Some(self.of(path)?.path.clone())));
        self.by_root.retain(|_, database| kept.contains(&database.path));
    }

    /// Returns each database once.
    pub fn all(&self) -> Vec<&Database> {
        let by_path = BTreeMap::from_iter(self.by_root.values().map(|database| (&database.path, database)));
        by_path.into_values().collect()
    }

    /// Returns the paths at and below which they have data.
    pub fn roots(&self) -> impl Iterator<Item = &[u8]> {
        self.by_root.keys().map(Vec::as_slice)
    }

    /// Returns whether there is no database.
    pub fn is_empty(&self) -> bool {
        self.by_root.is_empty()
    }
}

fn child(dir: &[u8], name: &str) -> Vec<u8> {
    if dir.is_empty() { name.into() } else { [dir, name.as_bytes()].join(&b'/') }
}

/// Returns the directories that lead to a path, from the root on, and then the path.
fn prefixes(path: &[u8]) -> impl Iterator<Item = &[u8]> {
    let ends = (0..=path.len()).filter(|end| *end == 0 || path.get(*end).is_none_or(|byte| *byte == b'/'));
    ends.map(|end| &path[..end])
}

fn display(path: &[u8]) -> String {
    format!("{:?}", format!("/{}", String::from_utf8_lossy(path)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the database of `path` in a tree with these files, and whether the path is all of it.
    fn check(files: &str, path: &str) -> Option<(String, bool)> {
        let mut types = BTreeMap::new();
        for file in files.split(' ').map(str::as_bytes) {
            types.extend(prefixes(file).map(|prefix| (prefix, FileType::new(prefix != file))));
        }
        let lookup = |path: &[u8]| types.get(path).copied();
        let sent = |other: &[u8]| lookup(other).filter(|_| prefixes(other).any(|one| one == path.as_bytes()));
        let databases = Databases::find(types.keys().copied(), &lookup);
        let database = databases.of(path.as_bytes())?;
        Some((database.to_string(), database.is_whole_in(path.as_bytes(), &sent, &lookup)))
    }

    #[test]
    fn data_is_told_from_other_files_and_the_whole_from_a_part() {
        let postgres = "pg/PG_VERSION pg/base/5/PG_VERSION pg/pg_hba.conf pg/base/x.conf pg2/a";
        for (files, path, expected) in [
            (postgres, "pg", Some(("PostgreSQL database \"/pg\"", true))),
            (postgres, "pg/base/5", Some(("PostgreSQL database \"/pg\"", false))),
            (postgres, "pg/base/x.conf", Some(("PostgreSQL database \"/pg\"", false))),
            (postgres, "pg/pg_hba.conf", None),
            (postgres, "pg2/a", None),
            ("ibdata1 shop/a.ibd", "", Some(("MySQL or MariaDB database \"/\"", true))),
            ("ibdata1 shop/a.ibd", "shop", Some(("MySQL or MariaDB database \"/\"", false))),
            ("ibdata1 dump.sql", "dump.sql", None),
            ("ibdata1 dump.sql.zst", "dump.sql.zst", None),
            ("ibdata1 rows.csv", "rows.csv", None),
            ("ibdata1 shop/log.CSV", "shop/log.CSV", Some(("MySQL or MariaDB database \"/\"", false))),
            ("a.db a.db-wal", "a.db", Some(("SQLite database \"/a.db\"", true))),
            ("a.db a.db-wal", "a.db-wal", Some(("SQLite database \"/a.db\"", false))),
            ("a.db a.db-wal a.db-journal/x", "a.db-journal/x", None),
            ("work/a work-journal", "work-journal", None),
            ("dump.rdb photo", "dump.rdb", Some(("Redis database \"/\"", true))),
            ("dump.rdb appendonlydir/1.aof", "dump.rdb", Some(("Redis database \"/\"", false))),
            ("dump.rdb photo", "photo", None),
            ("data/a wal/b", "data/a", None),
        ] {
            let expected = expected.map(|(name, is_whole)| (format!("the {name}"), is_whole));
            assert_eq!(check(files, path), expected, "{path} in {files}");
        }
    }
}
