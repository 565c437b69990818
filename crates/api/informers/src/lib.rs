//! The API client of controllers and nodes. [`Informers`] keep a [`plan_core::World`] current, [`Executor`] executes
//! a plan's actions, [`Recorder`] writes and aggregates events, and [`Clients`] selects each component's identity.
//!
//! This crate makes no decisions, and derives paths from `registry::KINDS`. **Invariant: every request goes through a
//! [`kube::Client`]**, so it works both in-process and against a remote cluster.
//!
//! The informers do not use `kube-runtime` because planners read all kinds from one shared cache, not one store per
//! kind.

mod clients;
mod clock_steps;
mod custom;
mod custom_metrics;
mod execute;
mod head;
mod informers;
mod measure;
mod paths;
mod recorder;
mod referenced;
mod request;
mod reservation;
mod witnesses;

pub use clients::Clients;
pub use execute::{ExecuteError, Executor};
pub use informers::Informers;
pub use paths::{Part, collection_in, collection_path, object_path};
pub use recorder::Recorder;
pub use referenced::PodReference;
pub use request::send_json;
pub use witnesses::Witnesses;
