//! Tests of sessions between two nodes in this process. They need root.

mod faults;
mod harness;
mod random;
mod syncs;
