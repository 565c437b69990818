//! Metrics of alerts and receivers, computed from the objects on request.

use explain::warnings::AlertName;
use plan_core::World;
use plan_core::objects::{name, namespace};
use planner::alert::AlertState;
use prometheus_client::encoding::text::encode_registry;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

type Gauges<const N: usize> = Family<[(&'static str, String); N], Gauge>;

/// Encodes the metrics as OpenMetrics text, without the `# EOF` marker.
pub fn encode_metrics(world: &World) -> String {
    let (alerts, failing) = (Gauges::<4>::default(), Gauges::<2>::default());
    for alert in world.alerts.iter().filter(|alert| AlertName::parse(&alert.spec.alert_name).is_some()) {
        let state = match alert.status.state {
            AlertState::Pending => "pending",
            AlertState::Firing if alert.status.silenced_until.is_some() => "silenced",
            AlertState::Firing => "firing",
            AlertState::Resolved => continue,
        };
        let labels = [
            ("alertname", alert.spec.alert_name.as_str()),
            ("namespace", namespace(&alert.metadata)),
            ("severity", alert.spec.severity.as_str()),
            ("state", state),
        ];
        alerts.get_or_create(&labels.map(|(label, value)| (label, value.to_owned()))).inc();
    }
    for receiver in world.alert_receivers.iter() {
        let meta = &receiver.metadata;
        let labels = [("namespace", namespace(meta).to_owned()), ("receiver", name(meta).to_owned())];
        failing.get_or_create(&labels).set((!receiver.status.error.is_empty()).into());
    }
    let (mut registry, mut text) = (Registry::default(), String::new());
    registry.register("stead_alerts", "Alerts that are not resolved", alerts);
    registry.register("stead_alert_receiver_failing", "Whether the last delivery failed", failing);
    // Writing to a string does not fail.
    let _ = encode_registry(&mut text, &registry);
    text
}
