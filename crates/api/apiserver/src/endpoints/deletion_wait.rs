//! Works around a race in the way `kubectl delete` waits for deletion.
//!
//! kubectl gets the object and, if it is still the deleted one, lists by name and watches for a deletion. Versions 1.25
//! to 1.35 do not check that the listed object is the same one (kubernetes/kubernetes#135562), so they wait forever for
//! a StatefulSet pod that is replaced between the two requests. Upstream terminates pods too slowly to hit this often,
//! but stead is about as fast as kubectl. The list is therefore served at the revision of the get, and the following
//! watch reports the deletion.

use store::Store;

use crate::endpoints::list_options::ReadPoint;
use crate::endpoints::origin::{Connection, LastGet, Origin};
use crate::endpoints::request::Request;
use crate::endpoints::route::Target;
use crate::objects::selection::Selection;

/// The header that names the kubectl command that sent a request (KEP-859).
const COMMAND_HEADER: &str = "kubectl-command";

/// Records the key and revision of a GET from `kubectl delete`.
pub(crate) fn record_get(store: &dyn Store, request: &Request, target: &Target) {
    if let Some(connection) = kubectl_delete_connection(request) {
        *connection.last_get() = Some(LastGet { key: target.key(), revision: store.revision() });
    }
}

/// Returns the revision that a list or a watch's initial events should use instead of the latest. Applies only once, so
/// a relist sees the latest state.
pub(crate) fn take_read_point(
    request: &Request,
    target: &Target,
    selection: &Selection,
) -> Option<ReadPoint> {
    let last_get = kubectl_delete_connection(request)?.last_get().take()?;
    let key = registry::key(target.kind, &target.namespace, selection.name()?);
    (last_get.key == key).then_some(ReadPoint::Exactly(last_get.revision))
}

/// Returns the connection if the request is from `kubectl delete`, whatever the binary is called.
fn kubectl_delete_connection(request: &Request) -> Option<&Connection> {
    let Origin::Connection(connection) = &request.origin else { return None };
    request.headers.get(COMMAND_HEADER)?.as_bytes().ends_with(b" delete").then_some(connection)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;
    use http_body_util::{BodyExt, Full};
    use serde_json::{Value, json};
    use tower::Service;

    use super::*;
    use crate::connections::serve::tests::{api_with_store, send_request};
    use crate::service::ApiService;
    use crate::user::UserInfo;

    const MAPS: &str = "/api/v1/namespaces/default/configmaps";
    const NAME_SELECTOR: &str = "?fieldSelector=metadata.name%3Da";

    /// Sends a GET and returns all JSON values in the response.
    async fn get(client: &mut ApiService, command: &str, rest: &str) -> Vec<Value> {
        let request = http::Request::get(format!("{MAPS}{rest}")).header(COMMAND_HEADER, command);
        let Ok(response) = client.call(request.body(Full::<Bytes>::default()).expect("a request")).await;
        let body = response.into_body().collect().await.expect("a body").to_bytes();
        serde_json::Deserializer::from_slice(&body).into_iter().map(|value| value.expect("JSON")).collect()
    }

    /// Returns a client that read the `old` object before it was replaced by the `new` one.
    async fn client_after_replacement(command: &str) -> ApiService {
        let api = api_with_store(Arc::new(store::Memory::new())).await;
        let other = || api.service(UserInfo::internal("controller"));
        let create = |name: &str, label: &str| {
            let object = json!({"metadata": {"name": name}, "data": {"which": label}});
            send_request(other(), "POST", MAPS, object.to_string())
        };
        create("a", "old").await;
        create("ab", "beside").await;
        let (_, mut client) = api.connection(UserInfo::internal("kubectl"));
        assert_eq!(get(&mut client, command, "/a").await[0]["data"]["which"], "old");
        send_request(other(), "DELETE", &format!("{MAPS}/a"), String::new()).await;
        create("a", "new").await;
        client
    }

    fn summarize(events: &[Value]) -> Vec<String> {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let describe =
            |event: &Value| format!("{} {}", text(&event["type"]), text(&event["object"]["data"]["which"]));
        events.iter().map(describe).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn kubectl_delete_observes_deletion_between_get_and_list() {
        let (command, listing) = ("kubectl delete", format!("{NAME_SELECTOR}&limit=500&resourceVersion=0"));
        let mut client = client_after_replacement(command).await;
        let list = get(&mut client, command, &listing).await.remove(0);
        assert_eq!(list["items"].as_array().map(Vec::len), Some(1));
        let from = list["metadata"]["resourceVersion"].as_str().expect("a version");
        let watch = format!("{NAME_SELECTOR}&watch=true&timeoutSeconds=1&resourceVersion={from}");
        assert_eq!(summarize(&get(&mut client, command, &watch).await), ["DELETED old", "ADDED new"]);
        assert_eq!(get(&mut client, command, &listing).await[0]["items"][0]["data"]["which"], "new");
    }

    #[tokio::test(start_paused = true)]
    async fn kubectl_delete_observes_deletion_with_watch_list() {
        let mut client = client_after_replacement("kubectl delete").await;
        let watch = format!(
            "{NAME_SELECTOR}&watch=true&timeoutSeconds=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan"
        );
        let events = get(&mut client, "kubectl delete", &watch).await;
        assert_eq!(summarize(&events), ["ADDED old", "DELETED old", "ADDED new"]);
    }

    #[tokio::test]
    async fn other_commands_and_other_lists_see_the_newest_state() {
        for (command, rest) in [("kubectl get", NAME_SELECTOR), ("kubectl delete", "")] {
            let list = get(&mut client_after_replacement(command).await, command, rest).await.remove(0);
            assert_eq!(list["items"][0]["data"]["which"], "new", "{command} {rest}");
        }
    }
}
