//! The kubelet equivalent: runs the pods that are bound to this node.
//!
//! Each pod has a worker that observes the pod, runtime, volumes and probes, gets its next actions from
//! `node_plan::pod_actions`, writes the status and performs the actions. This crate does not schedule pods or manage
//! StatefulSets. **Invariant: a pod name is reused only after the runtime has confirmed that the previous pod's
//! processes have exited, and PVC data is never deleted with a pod.**
//!
//! # Design choices
//!
//! - A probe is retried within milliseconds until its first success; failures are counted per period, as upstream.
//! - A container gets its stop signal only after its pod has stopped receiving new connections (`services`).
//! - A controller replaces a rejected pod immediately, so repeated rejections are delayed, from 50 ms to 10 s.

mod admission;
mod agent;
mod annotations;
mod async_fd;
mod backup_data;
mod claims;
mod clock;
mod container_command;
mod container_config;
mod cpu_shares;
mod csi;
mod downward;
mod env;
mod env_file;
mod error;
mod etc_files;
mod exec;
mod expansion;
mod fence;
mod final_sync;
mod firewall_repairs;
mod floating;
mod health_checks;
mod hooks;
mod host;
mod host_network;
mod image_service;
mod image_sharing;
mod inotify;
mod ipv6;
mod kubelet_port;
mod lease;
mod log_history;
mod log_selection;
mod logs;
mod manager;
mod metrics;
mod offline_termination;
mod overlay;
mod pod_files;
mod pod_handle;
mod pod_images;
mod pod_volumes;
mod policies;
mod prefetched_images;
mod pressure;
mod probes;
mod provisioning;
mod pull_secrets;
mod records;
mod references;
mod registration;
mod required_images;
mod resolver;
mod resources;
mod runtime_handlers;
mod sandbox_trial;
mod security;
mod services;
mod sessions;
pub mod shutdown;
mod snapshot_hooks;
mod space;
mod startup;
mod state_restore;
mod stop_signal;
mod storage;
mod streaming;
mod sub_path;
pub mod tls;
mod tokens;
mod tty;
mod var_log;
mod volume_plan;
mod volume_plugin;
mod volume_stops;
mod work;
mod worker;

pub use network::{Arrivals, ProbeRound, ProbeTarget};
pub use runtime::OciRuntime;
pub use runtime::metrics::Stall;

pub use agent::{ContainerName, Node};
pub use error::Error;
pub use exec::{Exec, Input, Output, Streams};
pub use host::{Config, Dependencies};
pub use kubelet_port::KubeletListener;
pub use logs::{LogQuery, LogStream};
pub use metrics::UsageMetrics;
pub use metrics::usage_report::{
    ClaimReport, DiskReport, PodReport, ResourceCounters, SpaceReport, UsageReport,
};
pub use pressure::state::PressureConfig;
pub use references::referenced_config_objects;
pub use registration::wait_for_pod_cidr;
pub use security::isolation::host_enforces_selinux;
