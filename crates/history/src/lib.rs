//! Bounded on-disk history of timeline entries and resource usage.
