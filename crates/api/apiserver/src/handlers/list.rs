//! Lists a collection at one revision, optionally paginated. `resourceVersion` semantics follow upstream's "Kubernetes
//! API Concepts".

use apimachinery::status::Status;
use http::StatusCode;
use store::{Error, Revision};

use crate::api::ApiServer;
use crate::endpoints::continue_token::{Continue, Token};
use crate::endpoints::deletion_wait;
use crate::endpoints::list_options::{ListOptions, ReadPoint};
use crate::endpoints::negotiate::ResponseShape;
use crate::endpoints::request::Request;
use crate::endpoints::respond::{self, ApiResponse};
use crate::endpoints::route::Target;
use crate::endpoints::table::ListMeta;
use crate::objects::codec::Stored;
use crate::objects::selection::Selection;
use crate::objects::{finished_snapshots, storage};

/// The minimum number of objects read per batch when a selector filters a page.
const SCAN_BATCH_SIZE: usize = 500;
/// Upstream: `inconsistentContinue` in apiserver/pkg/storage/etcd3/errors.go.
const EXPIRED_CONTINUE_MESSAGE: &str = "The provided continue parameter is too old to display a consistent list result. You can \
     start a new list without the continue parameter, or use the continue token in this response to retrieve the \
     remainder of the results. Continuing with the provided token results in an inconsistent list - objects that were \
     created, modified, or deleted between the time the first chunk was returned and now may show up in the list.";
/// Upstream: `expired` in apiserver/pkg/storage/etcd3/errors.go.
const EXPIRED_LIST_MESSAGE: &str = "The resourceVersion for the provided list is too old.";

pub(crate) async fn list(api: &ApiServer, request: &Request, target: &Target) -> Result<ApiResponse, Status> {
    let renderer = super::renderer(request, target, ResponseShape::List)?;
    let mut options = ListOptions::from_query(&request.query)?;
    let selection = Selection::from_request(request, target)?;
    if options.read_point == ReadPoint::Newest(None) {
        options.read_point =
            deletion_wait::take_read_point(request, target, &selection).unwrap_or(options.read_point);
    }
    let (mut items, meta) = select(api, &options, target, &selection).await?;
    if request.query.flag("omitFinished") {
        finished_snapshots::omit(target.kind, &mut items);
    }
    Ok(respond::json_bytes(StatusCode::OK, renderer.list(&items, &meta)?))
}

/// Returns the matching objects and the list metadata.
pub(crate) async fn select(
    api: &ApiServer,
    options: &ListOptions,
    target: &Target,
    selection: &Selection,
) -> Result<(Vec<Stored>, ListMeta), Status> {
    let requested = revision(api, options)?;
    if let Some(name) = selection.name()
        && target.is_fully_scoped()
        && options.continued().is_none()
    {
        return select_one(api, options, target, selection, name, requested).await;
    }
    let prefix = target.prefix();
    let batch_size = match options.limit {
        0 => 0,
        limit if selection.is_everything() => limit,
        limit => limit.max(SCAN_BATCH_SIZE),
    };
    let mut items: Vec<Stored> = Vec::new();
    let mut after = match &options.read_point {
        ReadPoint::Continued(token) => Some(format!("{prefix}{}", token.start)),
        ReadPoint::Newest(_) | ReadPoint::Exactly(_) => None,
    };
    let mut revision = requested;
    loop {
        let page = api.store().list(&prefix, after.as_deref(), batch_size, revision).await;
        let page = page.map_err(|error| error_status(target, options, error))?;
        revision = Some(page.revision);
        let mut unscanned = page.items.len() as u64 + page.remaining;
        let keys: Vec<_> = page.items.iter().map(|item| item.key.clone()).collect();
        let mut found: Vec<Stored> = page.items.into_iter().map(Stored::from).collect();
        if !options.as_stored {
            api.storage().all_as_served(target.kind, &mut found).await?;
        }
        for (key, item) in keys.into_iter().zip(found) {
            unscanned -= 1;
            if selection.matches(&item.bytes)? {
                items.push(item);
            }
            if options.limit > 0 && items.len() == options.limit && unscanned > 0 {
                let start = key[prefix.len()..].to_owned();
                let issued = match &options.read_point {
                    ReadPoint::Continued(Token { issued: Some(issued), .. }) => *issued,
                    _ => api.clock().now().as_second(),
                };
                let token = Token { snapshot: Continue::At(page.revision), start, issued: Some(issued) };
                let remaining = selection.is_everything().then_some(unscanned);
                let continue_token = Some(token.encode());
                return Ok((items, ListMeta { revision: page.revision, continue_token, remaining }));
            }
            after = Some(key.to_string());
        }
        if unscanned == 0 || batch_size == 0 {
            return Ok((items, ListMeta { revision: page.revision, ..ListMeta::default() }));
        }
    }
}

async fn select_one(
    api: &ApiServer,
    options: &ListOptions,
    target: &Target,
    selection: &Selection,
    name: &str,
    requested: Option<Revision>,
) -> Result<(Vec<Stored>, ListMeta), Status> {
    let key = registry::key(target.kind, &target.namespace, name);
    let found = match requested {
        None => api.store().get(&key).await,
        // A key sorts first among all keys that have it as a prefix.
        Some(_) => api
            .store()
            .list(&key, None, 1, requested)
            .await
            .map(|page| (page.items.into_iter().find(|item| *item.key == key), page.revision)),
    };
    let (found, revision) = found.map_err(|error| error_status(target, options, error))?;
    let mut items = Vec::new();
    if let Some(found) = found {
        let found = api.storage().as_served(target.kind, found.into()).await?;
        items.extend(selection.matches(&found.bytes)?.then_some(found));
    }
    Ok((items, ListMeta { revision, ..ListMeta::default() }))
}

/// Returns the revision to read at, or `None` for the latest.
fn revision(api: &ApiServer, options: &ListOptions) -> Result<Option<Revision>, Status> {
    match &options.read_point {
        ReadPoint::Newest(Some(requested)) => {
            api.storage().check_revision_reached(*requested)?;
            Ok(None)
        }
        ReadPoint::Newest(None) => Ok(None),
        ReadPoint::Exactly(requested) => Ok(Some(*requested)),
        ReadPoint::Continued(token) if token.is_expired(api.clock().now()) => Err(expired(token)),
        ReadPoint::Continued(Token { snapshot: Continue::At(revision), .. }) => Ok(Some(*revision)),
        ReadPoint::Continued(Token { snapshot: Continue::Newest, .. }) => Ok(None),
    }
}

/// Converts a store error to a status. A compacted revision yields 410, with a new continue token if the list was
/// paginated.
fn error_status(target: &Target, options: &ListOptions, error: Error) -> Status {
    match (error, &options.read_point) {
        (Error::Compacted { .. }, ReadPoint::Continued(token)) => expired(token),
        (Error::Compacted { .. }, _) => Status::expired(EXPIRED_LIST_MESSAGE),
        (other, _) => storage::error_status(target, other),
    }
}

/// Returns a 410 with a token that continues from the same key at the newest revision.
fn expired(token: &Token) -> Status {
    let next = Token { snapshot: Continue::Newest, start: token.start.clone(), issued: None };
    Status { continue_token: next.encode(), ..Status::expired(EXPIRED_CONTINUE_MESSAGE) }
}
