//! The table of kinds.

use crate::kind::Kind;

mod api_service;
mod cluster_role;
mod cluster_role_binding;
mod config_map;
mod controller_revision;
mod custom_resource_definition;
mod daemon_set;
pub(crate) mod declared;
mod deployment;
mod endpoint_slice;
mod endpoints;
pub(crate) mod event;
mod lease;
mod metrics;
mod namespace;
mod node;
mod persistent_volume;
pub(crate) mod persistent_volume_claim;
mod pod;
mod pod_disruption_budget;
pub(crate) mod priority_class;
mod replica_set;
mod replication_controller;
mod reviews;
mod role;
mod role_binding;
mod scale;
mod secret;
mod service;
mod service_account;
mod stateful_set;
mod stead;
mod storage_class;
mod volume_snapshot;
mod volume_snapshot_class;
mod volume_snapshot_content;

pub use endpoint_slice::KIND as ENDPOINT_SLICE;
pub use metrics::{METRICS_KINDS, MetricsSource};
pub use namespace::KIND as NAMESPACE;
pub use node::KIND as NODE;
pub use persistent_volume_claim::missing_class_phrase;
pub use pod::KIND as POD;
pub use reviews::REVIEW_KINDS;
pub use scale::SCALE;
pub use secret::KIND as SECRET;
pub use service::{Allocations, KIND as SERVICE};
pub use stead::STEAD_GROUP;
pub use stead::volume_move::with_location_of;

/// Every built-in kind that stead stores and serves, in discovery order.
pub static KINDS: &[&Kind] = &[
    &namespace::KIND,
    &node::KIND,
    &pod::KIND,
    &service::KIND,
    &endpoints::KIND,
    &config_map::KIND,
    &secret::KIND,
    &service_account::KIND,
    &persistent_volume_claim::KIND,
    &persistent_volume::KIND,
    &event::KIND,
    &stateful_set::KIND,
    &controller_revision::KIND,
    &lease::KIND,
    &endpoint_slice::KIND,
    &pod_disruption_budget::KIND,
    &storage_class::KIND,
    &volume_snapshot::KIND,
    &volume_snapshot_class::KIND,
    &volume_snapshot_content::KIND,
    &replication_controller::KIND,
    &declared::core::POD_TEMPLATE,
    &declared::core::RESOURCE_QUOTA,
    &declared::core::LIMIT_RANGE,
    &deployment::KIND,
    &replica_set::KIND,
    &daemon_set::KIND,
    &declared::autoscaler::HORIZONTAL_POD_AUTOSCALER,
    &declared::jobs::JOB,
    &declared::jobs::CRON_JOB,
    &declared::nodes::CERTIFICATE_SIGNING_REQUEST,
    &declared::networking::NETWORK_POLICY,
    &declared::networking::INGRESS,
    &declared::networking::INGRESS_CLASS,
    &declared::networking::IP_ADDRESS,
    &declared::networking::SERVICE_CIDR,
    &role::KIND,
    &role_binding::KIND,
    &cluster_role::KIND,
    &cluster_role_binding::KIND,
    &declared::storage::CSI_DRIVER,
    &declared::storage::CSI_NODE,
    &declared::storage::CSI_STORAGE_CAPACITY,
    &declared::storage::VOLUME_ATTACHMENT,
    &declared::storage::VOLUME_ATTRIBUTES_CLASS,
    &declared::admission::MUTATING_ADMISSION_POLICY,
    &declared::admission::MUTATING_ADMISSION_POLICY_BINDING,
    &declared::admission::MUTATING_WEBHOOK_CONFIGURATION,
    &declared::admission::VALIDATING_ADMISSION_POLICY,
    &declared::admission::VALIDATING_ADMISSION_POLICY_BINDING,
    &declared::admission::VALIDATING_WEBHOOK_CONFIGURATION,
    &custom_resource_definition::KIND,
    &api_service::KIND,
    &priority_class::KIND,
    &declared::nodes::RUNTIME_CLASS,
    &declared::admission::FLOW_SCHEMA,
    &declared::admission::PRIORITY_LEVEL_CONFIGURATION,
    &declared::devices::DEVICE_CLASS,
    &declared::devices::RESOURCE_CLAIM,
    &declared::devices::RESOURCE_CLAIM_TEMPLATE,
    &declared::devices::RESOURCE_SLICE,
    &stead::group_snapshot::KIND,
    &stead::snapshot_schedule::KIND,
    &stead::volume_move::KIND,
    &stead::standby_copy::KIND,
    &stead::backup_repository::KIND,
    &stead::backup_schedule::KIND,
    &stead::backup::KIND,
    &stead::restore::KIND,
    &stead::branch::KIND,
    &stead::backup_maintenance::KIND,
    &stead::alerts::ALERT,
    &stead::alerts::RECEIVER,
    &stead::alerts::SILENCE,
];

/// The PodDisruptionBudget kind, used by evictions.
pub(crate) static POD_DISRUPTION_BUDGET: &Kind = &pod_disruption_budget::KIND;
