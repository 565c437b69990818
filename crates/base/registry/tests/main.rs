//! Data-driven tests of the registry. They share one binary, so it is built and linked once.

mod admission;
mod common;
mod defaults;
mod eviction;
mod examples;
mod rbac;
mod refusals;
mod rows;
mod scenarios;
mod table;
