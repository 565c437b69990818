//! How names of hosts and users are looked up: in files, then by DNS, and in no other way.
//!
//! The program that ships has its C library in itself, and runs beside any other. What else nsswitch.conf(5) may name
//! are plug-ins for the machine's own, which crash a program that has another one. So that all builds of stead find the
//! same, none of them loads any. DNS is as resolv.conf(5) says, which systemd-resolved writes too.
#![allow(unsafe_code)]

use std::ffi::{CStr, c_char, c_int};

/// Databases, each with where it is looked into.
const NSS_SOURCES: [(&CStr, &CStr); 2] = [(c"hosts", c"files dns"), (c"passwd", c"files")];

unsafe extern "C" {
    /// Of glibc (`nss.h`).
    fn __nss_configure_lookup(database: *const c_char, services: *const c_char) -> c_int;
}

/// Leaves plug-ins out from now on. Nobody may have looked anything up yet.
pub(crate) fn disable_nss_plugins() {
    for (database, services) in NSS_SOURCES {
        // SAFETY: both are C strings that live as long as the program, and it has one thread so far. The call fails
        // only for a database that glibc does not know, or without memory; then it changes nothing.
        let _ = unsafe { __nss_configure_lookup(database.as_ptr(), services.as_ptr()) };
    }
}
