//! Cluster membership and the location of the state.
//!
//! [`state`] opens and migrates the store, and supervises the managed etcd. [`join`] obtains a new node's credentials,
//! and [`admission`] accepts new servers. [`listener`] serves connections on the leader and forwards them elsewhere,
//! [`keys`] distributes encryption keys, and [`settings`] holds a node's configuration. [`witness`] runs a member
//! that only votes. This crate starts no controllers and no node agent; the binary does.
//!
//! **Invariant: after an interruption at any step, the data directory's record names a store with the complete state.**

pub mod addresses;
pub mod admission;
pub mod advertise;
pub mod catch_up;
pub mod certificates;
pub mod clock;
pub mod dual_stack;
pub mod fencing;
pub mod join;
pub mod keys;
pub mod kubeconfig;
pub mod kubelet;
pub mod listener;
pub mod lost_keys;
pub mod node_network;
pub mod presence;
pub mod settings;
pub mod silent_nodes;
pub mod state;
pub mod step_down;
pub mod store_discovery;
pub mod tasks;
#[cfg(test)]
mod test_api;
pub mod upgrade;
pub mod witness;
