//! End-to-end tests with the real binary, containers and clients. Each test starts its own stead with a separate data
//! directory, port, address ranges and node name, and cleans up afterwards. The tests in `stateful_sets`,
//! `deployments`, `access`, `clients`, `garbage_collection`, `kubectl`, `browser`, `streams`, `pod_environment` and
//! `ui` share one instance, with a namespace each.
//!
//! `cargo xtask test` builds the test images and passes their directory in `STEAD_IMAGES`.

mod access;
mod addresses;
mod advice;
mod alerts;
mod autoscaling;
mod backups;
mod browser;
mod certificates;
mod chaos;
mod check;
mod clients;
mod completion;
mod crash_recovery;
mod daemon_sets;
mod deployments;
mod editing;
mod encryption;
mod error_messages;
mod escapes;
mod examples;
mod fencing;
mod garbage_collection;
mod guides;
mod harness;
mod history;
mod images;
mod jobs;
mod joining;
mod kubeconfigs;
mod kubectl;
mod kubelet;
mod leaks;
mod lifecycle;
mod logs;
mod metrics;
mod moves;
mod network_and_dns;
mod network_policies;
mod node_tunnel;
mod nodes;
mod operators;
mod overlay;
mod pod_environment;
mod pods;
mod pressure;
mod quotas;
mod reboot;
mod recovery;
mod resize;
mod runbook;
mod scheduling;
mod seccomp;
mod servers;
mod services;
mod serving_certs;
mod settings;
mod sign_on;
mod soak;
mod stateful_sets;
mod stopping;
mod store_migration;
mod streams;
mod templates;
mod ui;
mod upgrades;
mod uptime;
mod users;
mod virtual_machine;
mod volumes;
mod walkthrough;
mod webhooks;
