//! Links stead at a fixed address, as Go links containerd and the kubelet, and passes it build information.
//!
//! Each pod's shim runs this binary too. A position-independent executable must apply relocations at startup, which
//! delays it and makes those pages private to each process. Heap, stack and library addresses are still randomised.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-link-arg-bins=-no-pie");
    // rustc omits this flag when it instruments for PGO. A static link then fails, because unused functions of nix
    // refer to versioned symbols that only the shared C library has.
    println!("cargo::rustc-link-arg-bins=-Wl,--gc-sections");
    // For `stead version`.
    println!("cargo::rerun-if-env-changed=STEAD_BUILD");
    println!("cargo::rustc-env=STEAD_OPT_LEVEL={}", std::env::var("OPT_LEVEL").unwrap_or_default());
}
