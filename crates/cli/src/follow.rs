//! Lists, then watches, and does both again as long as needed.

use std::ops::ControlFlow;
use std::time::Duration;

use apimachinery::meta::ObjectExt;
use serde_json::Value;

use crate::api::{AS_JSON, AS_TABLE, Api, Url, Watch};
use crate::error::Error;

/// The first pause after a list or watch has failed; it doubles up to [`MAX_BACKOFF`].
const INITIAL_BACKOFF: Duration = Duration::from_millis(100);
/// The longest pause between tries.
const MAX_BACKOFF: Duration = Duration::from_secs(5);

/// What [`follow`] shows.
pub(crate) enum WatchUpdateRef<'a> {
    /// Everything as it is: at the start, and again when the server has forgotten what happened since.
    List(&'a Value),
    /// What happened (`ADDED`, `MODIFIED`, `DELETED`), and to which object.
    Change(&'a str, &'a Value),
}

/// What [`ListWatcher::next`] brings: the same, to keep.
pub(crate) enum WatchUpdate {
    /// See [`WatchUpdateRef::List`].
    List(Value),
    /// See [`WatchUpdateRef::Change`].
    Change(String, Value),
}

/// Shows the objects at `url` and all that happens to them, until `on_update` answers with something.
///
/// # Errors
/// When the server cannot be reached or refuses, and what `on_update` fails with.
pub(crate) async fn follow<T>(
    api: &Api,
    url: &Url,
    as_table: bool,
    mut on_update: impl FnMut(WatchUpdateRef<'_>) -> Result<Option<T>, Error>,
) -> Result<T, Error> {
    let mut watcher = ListWatcher::new(api, url, as_table);
    loop {
        let outcome = match &watcher.next().await? {
            WatchUpdate::List(list) => on_update(WatchUpdateRef::List(list))?,
            WatchUpdate::Change(change, object) => on_update(WatchUpdateRef::Change(change, object))?,
        };
        if let Some(result) = outcome {
            return Ok(result);
        }
    }
}

/// Tells what happens at `url` until `on_update` breaks off, over failures, too: each is told, and then everything is
/// listed anew. Ends as well when the server will always refuse.
pub(crate) async fn follow_with_retry(
    api: &Api,
    url: &Url,
    mut on_update: impl AsyncFnMut(Result<WatchUpdate, Error>) -> ControlFlow<()>,
) {
    let mut backoff = INITIAL_BACKOFF;
    loop {
        let mut watcher = ListWatcher::new(api, url, false);
        let error = loop {
            match watcher.next().await {
                Ok(update) => {
                    backoff = INITIAL_BACKOFF;
                    if on_update(Ok(update)).await.is_break() {
                        return;
                    }
                }
                Err(error) => break error,
            }
        };
        let is_permanent = error.is_permanent();
        if on_update(Err(error)).await.is_break() || is_permanent {
            return;
        }
        tokio::time::sleep(backoff).await;
        backoff = (backoff * 2).min(MAX_BACKOFF);
    }
}

/// [`follow`] for whoever takes one thing after the other.
pub(crate) struct ListWatcher<'a> {
    api: &'a Api,
    url: &'a Url,
    as_table: bool,
    /// How far it has come; `None` when everything must be listed.
    version: Option<String>,
    watch: Option<Watch<'a>>,
}

impl<'a> ListWatcher<'a> {
    /// Nothing is asked yet.
    pub(crate) fn new(api: &'a Api, url: &'a Url, as_table: bool) -> Self {
        Self { api, url, as_table, version: None, watch: None }
    }

    /// Waits for the next thing to see.
    ///
    /// # Errors
    /// When the server cannot be reached or refuses.
    pub(crate) async fn next(&mut self) -> Result<WatchUpdate, Error> {
        loop {
            let Some(version) = &mut self.version else {
                let accept = if self.as_table { AS_TABLE } else { AS_JSON };
                let list = self.api.get_as(self.url, accept).await?;
                self.version = Some(list.resource_version().to_owned());
                return Ok(WatchUpdate::List(list));
            };
            match next_event(self.api, self.url, self.as_table, version, &mut self.watch).await {
                Ok(Some(mut event)) => {
                    let object = event["object"].take();
                    if let Some(newer) = event_resource_version(&object) {
                        newer.clone_into(version);
                    }
                    match event["type"].as_str().unwrap_or_default() {
                        "BOOKMARK" => {}
                        change => return Ok(WatchUpdate::Change(change.to_owned(), object)),
                    }
                }
                Ok(None) => self.watch = None,
                Err(error) if error.is_expired() => (self.version, self.watch) = (None, None),
                Err(error) => return Err(error),
            }
        }
    }
}

/// The next event of the watch, which is begun where there is none.
async fn next_event<'a>(
    api: &'a Api,
    url: &Url,
    as_table: bool,
    version: &str,
    watch: &mut Option<Watch<'a>>,
) -> Result<Option<Value>, Error> {
    let watch = match watch {
        Some(watch) => watch,
        none => {
            let url = url.clone().with("resourceVersion", version).flag("allowWatchBookmarks", true);
            none.insert(api.watch(&url, as_table).await?)
        }
    };
    watch.next().await
}

/// The version of an object, or of the one in a table's row.
fn event_resource_version(object: &Value) -> Option<&str> {
    [object.resource_version(), object["rows"][0]["object"].resource_version()]
        .into_iter()
        .find(|v| !v.is_empty())
}
