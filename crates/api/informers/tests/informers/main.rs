//! Tests of the client against a fake API server.

mod execute;
mod fake;
mod informers;
mod own_writes;
mod recorder;
