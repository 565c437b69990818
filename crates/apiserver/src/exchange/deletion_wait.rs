//! How `kubectl delete` waits for an object to go, and why the server helps it.
//!
//! It gets the object, and where that is still the one that it deleted, it lists the name and watches for a deletion.
//! From 1.25 to 1.35 it does not look whose name that is by then (kubernetes/kubernetes#135562): a pod of a set that is
//! replaced between the two requests is waited for without end. On a cluster a pod takes too long to go for that to
//! happen often; here it takes about as long as kubectl does. So the list shows the moment of the get, and the watch
//! that follows tells of the deletion.

use store::Revision;

use crate::api::{ApiServer, Request};
use crate::exchange::list_options::Moment;
use crate::exchange::origin::{Connection, Origin};
use crate::exchange::route::Target;
use crate::objects::selection::Selection;

/// Names the command that a request is of (KEP-859).
const COMMAND: &str = "kubectl-command";

/// What a client has got last. kubectl waits for one object after the other.
pub(crate) struct Got {
    key: String,
    revision: Revision,
}

/// Notes a get that is about to be answered.
pub(crate) fn note(api: &ApiServer, request: &Request, target: &Target) {
    if let Some(connection) = of_deletion(request) {
        *connection.got() = Some(Got { key: target.key(), revision: api.store().revision() });
    }
}

/// The moment that a list, or the beginning of a watch, is to show in place of the newest. Only once: who asks again
/// has lost the thread.
pub(crate) fn moment(request: &Request, target: &Target, selection: &Selection) -> Option<Moment> {
    let got = of_deletion(request)?.got().take()?;
    let key = registry::key(target.kind, &target.namespace, selection.name()?);
    (got.key == key).then_some(Moment::Exactly(got.revision))
}

/// The connection of a request of `kubectl delete`, under whatever name kubectl runs.
fn of_deletion(request: &Request) -> Option<&Connection> {
    let Origin::Connection(connection) = &request.origin else { return None };
    request.headers.get(COMMAND)?.as_bytes().ends_with(b" delete").then_some(connection)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;
    use http_body_util::{BodyExt, Full};
    use serde_json::{Value, json};
    use tower::Service;

    use super::*;
    use crate::connections::serve::tests::{api_over, ask};
    use crate::service::ApiService;
    use crate::user::UserInfo;

    const MAPS: &str = "/api/v1/namespaces/default/configmaps";
    const NAMED: &str = "?fieldSelector=metadata.name%3Da";

    /// All that a GET says, value by value.
    async fn get(client: &mut ApiService, command: &str, rest: &str) -> Vec<Value> {
        let request = http::Request::get(format!("{MAPS}{rest}")).header(COMMAND, command);
        let Ok(answer) = client.call(request.body(Full::<Bytes>::default()).expect("a request")).await;
        let body = answer.into_body().collect().await.expect("a body").to_bytes();
        serde_json::Deserializer::from_slice(&body).into_iter().map(|value| value.expect("JSON")).collect()
    }

    /// A client that has got the `old` object, which was then replaced by a `new` one.
    async fn overtaken(command: &str) -> ApiService {
        let api = api_over(Arc::new(store::Memory::new())).await;
        let other = || api.service(UserInfo::internal("controller"));
        let make = |name: &str, which: &str| {
            let object = json!({"metadata": {"name": name}, "data": {"which": which}});
            ask(other(), "POST", MAPS, object.to_string())
        };
        make("a", "old").await;
        make("ab", "beside").await;
        let (_, mut client) = api.connection(UserInfo::internal("kubectl"));
        assert_eq!(get(&mut client, command, "/a").await[0]["data"]["which"], "old");
        ask(other(), "DELETE", &format!("{MAPS}/a"), String::new()).await;
        make("a", "new").await;
        client
    }

    fn told(events: &[Value]) -> Vec<String> {
        let word = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let told =
            |event: &Value| format!("{} {}", word(&event["type"]), word(&event["object"]["data"]["which"]));
        events.iter().map(told).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn kubectl_delete_hears_of_a_deletion_between_its_get_and_its_list() {
        let (command, listing) = ("kubectl delete", format!("{NAMED}&limit=500&resourceVersion=0"));
        let mut client = overtaken(command).await;
        let list = get(&mut client, command, &listing).await.remove(0);
        assert_eq!(list["items"].as_array().map(Vec::len), Some(1));
        let from = list["metadata"]["resourceVersion"].as_str().expect("a version");
        let watch = format!("{NAMED}&watch=true&timeoutSeconds=1&resourceVersion={from}");
        assert_eq!(told(&get(&mut client, command, &watch).await), ["DELETED old", "ADDED new"]);
        assert_eq!(get(&mut client, command, &listing).await[0]["items"][0]["data"]["which"], "new");
    }

    #[tokio::test(start_paused = true)]
    async fn so_does_one_whose_watch_begins_with_the_list() {
        let mut client = overtaken("kubectl delete").await;
        let watch = format!(
            "{NAMED}&watch=true&timeoutSeconds=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan"
        );
        let events = get(&mut client, "kubectl delete", &watch).await;
        assert_eq!(told(&events), ["ADDED old", "DELETED old", "ADDED new"]);
    }

    #[tokio::test]
    async fn other_commands_and_other_lists_see_the_newest_state() {
        for (command, rest) in [("kubectl get", NAMED), ("kubectl delete", "")] {
            let list = get(&mut overtaken(command).await, command, rest).await.remove(0);
            assert_eq!(list["items"][0]["data"]["which"], "new", "{command} {rest}");
        }
    }
}
