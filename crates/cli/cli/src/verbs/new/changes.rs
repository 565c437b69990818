//! Previews a manifest with dry runs: what it changes, and which of the user's edits it discards.

use apimachinery::meta::ObjectExt;
use apimachinery::yaml;
use serde_json::Value;
use similar::TextDiff;
use stead_api::change::Hazard;
use templates::edits::{self, Original};

use crate::api::Url;
use crate::apply;
use crate::error::Error;
use crate::manifests::ResolvedObject;
use crate::session::Session;
use crate::verbs::apply::CLIENT_SIDE_MANAGER;

/// The changes to a database's objects.
pub(super) struct Changes(Vec<Change>);

struct Change {
    /// `TYPE/NAME`.
    id: String,
    diff: String,
    /// The edits that the change discards.
    discarded: Vec<String>,
    /// Whether it may discard further edits, which cannot be told from the template's changes.
    is_uncertain: bool,
}

impl Changes {
    /// Fails if the server rejects an object. `previous` has the objects for the recorded options.
    pub(super) async fn preview(
        session: &Session,
        objects: &[ResolvedObject],
        previous: &[Value],
    ) -> Result<Self, Error> {
        let mut changes = Vec::new();
        for target in objects {
            let failed = |verb| move |error: Error| error.with_operation(verb, &target.source);
            let live = session.api.find(&target.url()).await.map_err(failed("retrieving"))?;
            let verb = if live.is_some() { "patching" } else { "creating" };
            let updated =
                dry_run(session, target, &target.object, live.as_ref()).await.map_err(failed(verb))?;
            let diff = diff(&target.source, live.as_ref(), &updated);
            let mut change =
                Change { id: target.source.clone(), diff, discarded: Vec::new(), is_uncertain: false };
            if let Some(live) = live.filter(|_| !change.diff.is_empty() && target.resource.kind != "Secret") {
                let regenerated =
                    previous.iter().find(|old| old["kind"] == live["kind"] && old.name() == live.name());
                let original = edits::original(&live, regenerated);
                change.is_uncertain = matches!(original, Original::Unverified(_));
                match original {
                    Original::Edited => change.discarded.push("its manifest was edited".to_owned()),
                    Original::Unverified(None) => {}
                    Original::Verified(original) | Original::Unverified(Some(original)) => {
                        match dry_run(session, target, &original, Some(&live)).await {
                            Ok(original) => change.discarded = edits::discarded(&original, &live, &updated),
                            Err(Error::Server(_)) => change.is_uncertain = true,
                            Err(error) => return Err(error),
                        }
                    }
                }
            }
            changes.push(change);
        }
        Ok(Self(changes))
    }

    /// Returns a unified diff, without the values of Secrets.
    pub(super) fn diff(&self) -> String {
        self.0.iter().map(|change| change.diff.as_str()).collect()
    }

    /// Returns the hazard if the changes discard an edit, or may do so.
    pub(super) fn hazard(&self) -> Option<Hazard> {
        let describe = |change: &Change| match &change.discarded[..] {
            [] => change.is_uncertain.then(|| format!("{} (if you edited its manifest)", change.id)),
            fields => Some(format!("{} ({})", change.id, fields.join(", "))),
        };
        let edited = Vec::from_iter(self.0.iter().filter_map(describe));
        (!edited.is_empty()).then(|| templates::hazards::discarded_edits(&edited.join(" and ")))
    }
}

/// Returns the object that applying `manifest` to `target` would store.
async fn dry_run(
    session: &Session,
    target: &ResolvedObject,
    manifest: &Value,
    live: Option<&Value>,
) -> Result<Value, Error> {
    let (api, desired) = (session.api.quiet(), apply::with_last_applied(manifest));
    let dry = |url: Url| url.with("fieldManager", CLIENT_SIDE_MANAGER).with("dryRun", "All");
    let result = match live {
        None => api.create(&dry(target.resource.collection(Some(&target.namespace))), &desired).await,
        Some(live) => match apply::patch(&desired, live)? {
            (_, patch) if apply::is_empty(&patch) => Ok(live.clone()),
            (form, patch) => api.patch(&dry(target.url()), form, &patch).await,
        },
    };
    match result {
        // A RoleBinding is authorized by the rules of its Role, which a dry run does not create.
        Err(Error::Server(_)) if target.resource.kind == "RoleBinding" => Ok(desired),
        result => result,
    }
}

fn diff(id: &str, live: Option<&Value>, updated: &Value) -> String {
    let text = |object: &Value| {
        let mut content = edits::content(object);
        if object["kind"] == "Secret"
            && let Some(data) = content["data"].as_object_mut()
        {
            for (key, value) in data {
                let earlier = live.and_then(|live| live["data"].get(key));
                let is_changed = earlier.is_some_and(|earlier| *earlier != *value);
                *value = if is_changed { "*** (changed)" } else { "***" }.into();
            }
        }
        yaml::to_string(&content)
    };
    let (old, new) = (live.map(text).unwrap_or_default(), text(updated));
    TextDiff::from_lines(&old, &new)
        .unified_diff()
        .header(&format!("live/{id}"), &format!("new/{id}"))
        .to_string()
}
