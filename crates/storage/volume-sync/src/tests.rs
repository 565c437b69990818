//! Tests of sessions between two nodes in this process. They need root.

mod contract;
mod costs;
mod damage;
mod direct;
mod faults;
mod harness;
mod positions;
mod random;
mod records;
mod standby;
mod syncs;
