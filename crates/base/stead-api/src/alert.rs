//! The Alert and AlertSilence kinds.

mod receiver;

use std::fmt;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use receiver::{
    AlertReceiver, AlertReceiverSpec, AlertReceiverStatus, CA_KEY, ReceiverFormat, TEST_ANNOTATION, URL_KEY,
};

/// One occurrence of a problem. stead creates, updates and deletes these objects.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Alert {
    /// Standard object metadata.
    #[schemars(with = "crate::upstream::ObjectMeta")]
    pub metadata: ObjectMeta,
    /// The problem.
    pub spec: AlertSpec,
    /// The state of the alert and of its notifications.
    pub status: AlertStatus,
}

/// A problem and its explanation.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct AlertSpec {
    /// The type of the problem.
    pub alert_name: String,
    /// The identity of the problem, which all its occurrences share.
    pub key: String,
    /// `critical` or `warning`.
    pub severity: Severity,
    /// The object that has the problem.
    pub subject: AlertSubject,
    /// The problem in one line.
    pub summary: String,
    /// The explanation, as `stead why` prints it.
    pub description: String,
    /// The command that the explanation advises.
    pub command: String,
    /// Whether nothing is broken yet, as with a distant forecast. `stead status` lists such an alert as advice.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub advisory: bool,
}

/// The urgency of an alert. The most urgent sorts first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// A service or its data is affected.
    Critical,
    /// The problem needs attention before it affects a service.
    #[default]
    #[serde(other)]
    Warning,
}

impl Severity {
    /// Returns the serialized name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Critical => "critical",
            Self::Warning => "warning",
        }
    }
}

/// An object in the same namespace, or a cluster-scoped one.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AlertSubject {
    /// The kind, such as `StatefulSet`.
    pub kind: String,
    /// The name.
    pub name: String,
}

impl fmt::Display for AlertSubject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.kind.to_lowercase(), self.name)
    }
}

/// The state of an alert and of its notifications.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct AlertStatus {
    /// `Pending`, `Firing` or `Resolved`.
    pub state: AlertState,
    /// The time at which the problem was first observed.
    #[schemars(with = "Option<crate::upstream::Time>")]
    pub since: Option<Time>,
    /// Whether the problem is currently absent. The alert resolves unless it returns soon.
    pub recovering: bool,
    /// The time at which the alert was resolved.
    #[schemars(with = "Option<crate::upstream::Time>")]
    pub resolved_at: Option<Time>,
    /// The end of the last silence that covers the alert.
    #[schemars(with = "Option<crate::upstream::Time>")]
    pub silenced_until: Option<Time>,
    /// The notifications for each receiver.
    pub deliveries: Vec<AlertDelivery>,
}

/// The states of an alert, in their order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub enum AlertState {
    /// The problem has not lasted long enough for a notification.
    #[default]
    #[serde(alias = "")]
    Pending,
    /// The problem persists.
    Firing,
    /// The problem has ended. If it returns, it gets a new Alert.
    #[serde(other)]
    Resolved,
}

/// The notifications of one alert for one receiver.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AlertDelivery {
    /// `NAMESPACE/NAME` of the AlertReceiver.
    pub receiver: String,
    /// The uid of the AlertReceiver.
    pub uid: String,
    /// The last state that the receiver has accepted; `Pending` until the first notification is delivered.
    pub sent: AlertState,
}

/// Suppresses notifications for its namespace or, in kube-system, for the cluster. It is deleted when it ends.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AlertSilence {
    /// Standard object metadata.
    #[schemars(with = "crate::upstream::ObjectMeta")]
    pub metadata: ObjectMeta,
    /// The silenced alerts and the end time.
    pub spec: AlertSilenceSpec,
}

/// The scope and the end of a silence.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct AlertSilenceSpec {
    /// Silences only the alerts with this name.
    pub alert_name: String,
    /// Silences only the alerts about this object and its pods and volumes.
    pub subject: Option<AlertSubject>,
    /// The time at which the silence ends. Required.
    #[schemars(with = "Option<crate::upstream::Time>")]
    pub ends_at: Option<Time>,
    /// The reason for the silence.
    pub comment: String,
}

crate::resource!(Alert, NamespaceResourceScope, "alerts");
crate::resource!(AlertSilence, NamespaceResourceScope, "alertsilences");
