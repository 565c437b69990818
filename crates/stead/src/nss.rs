//! Restricts host and user lookups to files and DNS.
//!
//! The release binary links its C library statically. Other sources in nsswitch.conf(5) are plugins built for the
//! host's C library, and crash a binary that has a different one. No build of stead loads them, so that all builds
//! behave alike. DNS follows resolv.conf(5), which systemd-resolved also writes.
#![allow(unsafe_code)]

use std::ffi::{CStr, c_char, c_int};

/// The NSS databases and their lookup sources.
const NSS_SOURCES: [(&CStr, &CStr); 2] = [(c"hosts", c"files dns"), (c"passwd", c"files")];

unsafe extern "C" {
    /// From glibc (`nss.h`).
    fn __nss_configure_lookup(database: *const c_char, services: *const c_char) -> c_int;
}

/// Disables NSS plugins. Must be called before the first lookup.
pub(crate) fn disable_nss_plugins() {
    for (database, services) in NSS_SOURCES {
        // SAFETY: both are C strings that live as long as the program, and it has one thread so far. The call fails
        // only for a database that glibc does not know, or without memory; then it changes nothing.
        let _ = unsafe { __nss_configure_lookup(database.as_ptr(), services.as_ptr()) };
    }
}
