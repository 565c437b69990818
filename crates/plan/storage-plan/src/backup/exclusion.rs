//! Decides whether backups may exclude the paths that a PVC names, and reports the result on the PVC.
//!
//! **Invariant: no file of a database is excluded.** The node checks the very listing that it stores, and excludes
//! either all of the paths or none.

use std::collections::HashMap;

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use plan_core::Action;
use plan_core::identity::object_ref;
use plan_core::objects::{annotation, uid};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::excluded_paths::{self, ANNOTATION, is_within, list};
use crate::file_access::databases::{Databases, FileType};

/// The annotation of a PVC with its [`Problem`] as JSON. The users of a namespace cannot read the cluster's Backups.
const PROBLEM: &str = "stead.dev/excluded-paths-problem";

/// The outcome of a capture with excluded paths: those that do not exist, or the reason why it has excluded none.
pub type Outcome = Result<Vec<String>, String>;

/// The reason why the last backup did not exclude what the user meant.
#[derive(Debug, Serialize, Deserialize)]
struct Problem {
    /// The paths that were requested then.
    paths: Vec<String>,
    message: String,
}

/// Returns the paths that a PVC names. Of an invalid value, which an earlier release may have stored, none count.
pub fn requested(claim: &PersistentVolumeClaim) -> Vec<String> {
    excluded_paths::parse(annotation(&claim.metadata, ANNOTATION).unwrap_or_default()).unwrap_or_default()
}

/// Returns the reason why backups do not exclude the paths that a PVC names, if one is known.
pub fn problem(claim: &PersistentVolumeClaim) -> Option<String> {
    let paths = match excluded_paths::parse(annotation(&claim.metadata, ANNOTATION)?) {
        Ok(paths) => paths,
        Err(rule) => {
            return Some(format!("backups have all its files, because {ANNOTATION} is invalid: {rule}"));
        }
    };
    let problem: Problem = serde_json::from_str(annotation(&claim.metadata, PROBLEM)?).ok()?;
    (problem.paths == paths).then_some(problem.message)
}

/// Returns the write that records the outcome of excluding `paths`, unless the PVC has that record.
pub fn record(claim: &PersistentVolumeClaim, paths: &[String], outcome: &Outcome) -> Option<Action> {
    let message = match outcome {
        Ok(absent) if absent.is_empty() => None,
        Ok(absent) => Some(format!(
            "the last backup found no {} to exclude: paths start at the root of the volume, not of the container",
            list(absent)
        )),
        Err(reason) => {
            Some(format!("backups do not exclude {}, and have all its files: {reason}", list(paths)))
        }
    };
    let value = message.map(|message| json!(Problem { paths: paths.to_vec(), message }).to_string());
    if annotation(&claim.metadata, PROBLEM) == value.as_deref() {
        return None;
    }
    let patch = json!({"metadata": {"uid": uid(&claim.metadata), "annotations": {PROBLEM: value}}});
    Some(Action::Patch { target: object_ref(claim), patch })
}

/// Returns the reason for not separating `path` from the rest of its volume, if the entries of `dir` give one. Call it
/// for each directory above the path, and for each within it.
pub fn conflict(path: &str, dir: &[u8], entries: &HashMap<&[u8], FileType>) -> Option<String> {
    let databases = Databases::in_directory(dir, entries);
    let overlaps = |root: &Vec<u8>| is_within(root, path.as_bytes()) || is_within(path.as_bytes(), root);
    if let Some(database) = databases.all().into_iter().find(|database| database.roots().iter().any(overlaps))
    {
        return Some(format!("/{path} has files of {database}"));
    }
    let engine = entries.keys().find_map(|name| engine_of_outlying(name))?;
    Some(format!("/{path} has logs or tables of a {engine} database"))
}

/// Returns the engine if an entry marks logs or tables that are kept outside their database's directory, which may be
/// in another volume.
fn engine_of_outlying(name: &[u8]) -> Option<&'static str> {
    match name {
        b"archive_status" => Some("PostgreSQL"),
        // A tablespace has a directory such as PG_17_202406281.
        [b'P', b'G', b'_', b'0'..=b'9', rest @ ..]
            if rest.contains(&b'_') && rest.iter().all(|byte| b"0123456789._".contains(byte)) =>
        {
            Some("PostgreSQL")
        }
        b"#innodb_redo" | b"ib_logfile0" | b"undo_001" | b"binlog.index" => Some("MySQL or MariaDB"),
        _ if name.ends_with(b".ibd") || name.ends_with(b"-bin.index") => Some("MySQL or MariaDB"),
        _ if name.starts_with(b"WiredTigerLog.") => Some("MongoDB"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    fn annotated(claim: &Value, key: &str, value: &Value) -> Value {
        let mut claim = claim.clone();
        apimachinery::patch::merge::apply(&mut claim, &json!({"metadata": {"annotations": {key: value}}}));
        claim
    }

    fn typed(claim: &Value) -> PersistentVolumeClaim {
        PersistentVolumeClaim::deserialize(claim).unwrap()
    }

    #[test]
    fn problem_is_recorded_once_and_lasts_until_the_paths_or_the_outcome_change() {
        let claim = annotated(&json!({"metadata": {"name": "data"}}), ANNOTATION, &json!("pg/base"));
        let paths = requested(&typed(&claim));
        assert_eq!(record(&typed(&claim), &paths, &Ok(Vec::new())), None);
        let refused = Err("a reason".to_owned());
        let Some(Action::Patch { patch, .. }) = record(&typed(&claim), &paths, &refused) else {
            panic!("no patch")
        };
        let claim = annotated(&claim, PROBLEM, &patch["metadata"]["annotations"][PROBLEM]);
        let expected = "backups do not exclude /pg/base, and have all its files: a reason";
        assert_eq!(problem(&typed(&claim)).unwrap(), expected);
        assert_eq!(record(&typed(&claim), &paths, &refused), None);
        assert!(record(&typed(&claim), &paths, &Ok(Vec::new())).is_some());
        for value in [json!("cache"), Value::Null] {
            assert_eq!(problem(&typed(&annotated(&claim, ANNOTATION, &value))), None);
        }
    }

    #[test]
    fn invalid_value_of_an_earlier_release_excludes_nothing() {
        let claim = typed(&annotated(&json!({"metadata": {}}), ANNOTATION, &json!("cache,..")));
        assert!(requested(&claim).is_empty() && problem(&claim).unwrap().contains("is invalid"));
    }
}
