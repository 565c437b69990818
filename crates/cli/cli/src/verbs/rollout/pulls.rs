//! Prints the progress of the image pulls for which a command waits.

use std::collections::BTreeSet;
use std::time::Duration;

use apimachinery::meta::ObjectExt;
use codec::Codec;
use k8s_openapi::api::core::v1::Event;

use crate::error::Error;
use crate::session::Session;

const INTERVAL: Duration = Duration::from_secs(5);
/// The number of pods whose events are read at each interval.
const MAX_PODS: usize = 5;

/// Runs `wait`, and meanwhile reports the pulls of the pods with these labels on stderr.
pub(crate) async fn report_during<T>(
    session: &Session,
    namespace: &str,
    selector: &str,
    wait: impl Future<Output = T>,
) -> T {
    tokio::select! {
        biased;
        result = wait => result,
        never = report_forever(session, namespace, selector) => never,
    }
}

async fn report_forever(session: &Session, namespace: &str, selector: &str) -> ! {
    let mut printed = BTreeSet::new();
    loop {
        tokio::time::sleep(INTERVAL).await;
        // The user may lack access to pods or events, and the wait does not depend on them.
        let lines = current_pulls(session, namespace, selector).await.unwrap_or_default();
        for line in lines.difference(&printed) {
            let _ = session.eprintln(line);
        }
        printed = lines;
    }
}

async fn current_pulls(
    session: &Session,
    namespace: &str,
    selector: &str,
) -> Result<BTreeSet<String>, Error> {
    let pods = session.resource("pods").await?.collection(Some(namespace)).with("labelSelector", selector);
    let pods = session.api.get(&pods.with("fieldSelector", "status.phase=Pending,spec.nodeName!=")).await?;
    let mut lines = BTreeSet::new();
    for pod in pods["items"].as_array().into_iter().flatten().take(MAX_PODS) {
        let url = session.resource("events").await?.collection(Some(namespace));
        let list =
            session.api.get(&url.with("fieldSelector", format!("involvedObject.uid={}", pod.uid()))).await?;
        let items = list["items"].as_array().into_iter().flatten();
        let events: Vec<_> = items.filter_map(|event| Event::read(event.into()).ok()).collect();
        for event in events.iter().filter(|event| explain::is_current_pull(event, &events)) {
            let message = event.message.as_deref().unwrap_or_default().replace(char::is_control, " ");
            lines.insert(format!("pod/{}: {message}", pod.name()));
        }
    }
    Ok(lines)
}
