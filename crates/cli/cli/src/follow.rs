//! Lists and watches objects, relisting and restarting the watch as needed.

use std::ops::ControlFlow;
use std::time::Duration;

use apimachinery::meta::ObjectExt;
use backoff::Backoff;
use serde_json::Value;

use crate::api::{AS_JSON, AS_TABLE, Api, Url, Watch};
use crate::error::Error;

/// The backoff after a failed list or watch.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));

/// An update that [`follow`] passes to its callback.
pub(crate) enum WatchUpdateRef<'a> {
    /// The full list, sent at the start and whenever the resource version has expired.
    List(&'a Value),
    /// A watch event's type (`ADDED`, `MODIFIED`, `DELETED`) and object.
    Change(&'a str, &'a Value),
}

/// The owned form of [`WatchUpdateRef`], returned by [`ListWatcher::next`].
pub(crate) enum WatchUpdate {
    /// See [`WatchUpdateRef::List`].
    List(Value),
    /// See [`WatchUpdateRef::Change`].
    Change(String, Value),
}

/// Lists and watches the objects at `url` until `on_update` returns a value.
///
/// # Errors
///
/// Fails if the server is unreachable or rejects the request, or if `on_update` fails.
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

/// Passes updates from `url` to `on_update` until it breaks or a permanent error occurs. Errors are also passed to
/// `on_update`; transient ones trigger a relist.
pub(crate) async fn follow_with_retry(
    api: &Api,
    url: &Url,
    mut on_update: impl AsyncFnMut(Result<WatchUpdate, Error>) -> ControlFlow<()>,
) {
    let mut backoff = BACKOFF;
    loop {
        let mut watcher = ListWatcher::new(api, url, false);
        let error = loop {
            match watcher.next().await {
                Ok(update) => {
                    backoff.reset();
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
        tokio::time::sleep(backoff.next_delay()).await;
    }
}

/// A pull-based form of [`follow`].
pub(crate) struct ListWatcher<'a> {
    api: &'a Api,
    url: &'a Url,
    as_table: bool,
    /// The last observed resource version, or `None` if a list is needed.
    version: Option<String>,
    watch: Option<Watch<'a>>,
}

impl<'a> ListWatcher<'a> {
    /// Creates a watcher without sending a request.
    pub(crate) fn new(api: &'a Api, url: &'a Url, as_table: bool) -> Self {
        Self { api, url, as_table, version: None, watch: None }
    }

    /// Waits for the next update.
    ///
    /// # Errors
    ///
    /// Fails if the server is unreachable or rejects the request.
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

/// Returns the next watch event, starting the watch if necessary.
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

/// Returns the resource version of an object, or of the object in a table's first row.
fn event_resource_version(object: &Value) -> Option<&str> {
    [object.resource_version(), object["rows"][0]["object"].resource_version()]
        .into_iter()
        .find(|v| !v.is_empty())
}
