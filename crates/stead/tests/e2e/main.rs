//! stead end to end: the real binary, real containers, real clients. Every test has a stead of its own, with its own
//! data directory, port, address ranges and node name, and leaves nothing behind; those of `stateful_sets`,
//! `deployments`, `access`, `clients`, `garbage`, `kubectl`, `page`, `streams`, `surroundings` and `ui` share one, and
//! have a namespace each.
//!
//! `cargo xtask test` makes the images that these tests run and names their folder in `STEAD_IMAGES`.

mod access;
mod advice;
mod autoscaling;
mod backups;
mod chaos;
mod clients;
mod completion;
mod daemon_sets;
mod deployments;
mod encryption;
mod escapes;
mod examples;
mod fencing;
mod figures;
mod garbage;
mod harness;
mod images;
mod jobs;
mod joining;
mod kubeconfigs;
mod kubectl;
mod leaks;
mod lifecycle;
mod links;
mod machines;
mod moves;
mod network_and_dns;
mod network_policies;
mod nodes;
mod operators;
mod page;
mod pods;
mod pressure;
mod quotas;
mod reaching;
mod reboot;
mod recovery;
mod refusals;
mod resize;
mod scheduling;
mod seccomp;
mod seed_walkthrough;
mod servers;
mod services;
mod settings;
mod soak;
mod state;
mod stateful_sets;
mod stopping;
mod streams;
mod surroundings;
mod survival;
mod ui;
mod upgrades;
mod uptime;
mod volumes;
mod webhooks;
