//! Tests of sessions between two nodes in this process. They need root.

mod contract;
mod costs;
mod damage;
mod direct;
mod faults;
mod harness;
mod random;
mod standby;
mod syncs;
