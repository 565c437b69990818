//! Tests write tracking on real file systems, each on its own loop device and in its own mount namespace.

mod exact;
mod fixture;
mod kernels;
mod lifecycle;
mod random;
mod slots;
mod sys;
