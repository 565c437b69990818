//! Failure-injection tests of the node agent, with a real in-memory API server and a fake container runtime. The pod
//! network is real and in its own namespace, so the tests need root.

mod admission;
mod fencing;
mod files;
mod fixture;
mod flaky;
mod freeze;
mod messages;
mod pressure;
mod restarts;
mod setup;
mod stops;
#[path = "../../../../storage/fs-tree/src/test_disk.rs"]
mod test_disk;
mod tokens;
mod volumes;
