//! The server's own writes: bootstrap objects and background loops.

mod api_services;
mod expire;
mod flow_schemas;
mod renewal;
mod system_objects;
