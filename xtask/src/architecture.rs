//! The CPU architectures that stead is released for.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use anyhow::{Context, Result, bail};

use crate::setup::{self, Requirement};

/// An architecture, with its names in each tool.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Architecture {
    /// The name in `uname -m`, Rust and RPM.
    pub(crate) machine: &'static str,
    /// The name in Debian, OCI images and node labels.
    pub(crate) debian: &'static str,
    /// The C compiler and linker, on a host of the other architecture.
    pub(crate) cross_compiler: &'static str,
    cross_packages: &'static [&'static str],
}

impl Architecture {
    pub(crate) const X86_64: Self = Self {
        machine: "x86_64",
        debian: "amd64",
        cross_compiler: "x86_64-linux-gnu-gcc",
        cross_packages: &["gcc-x86-64-linux-gnu", "libc6-dev-amd64-cross"],
    };
    pub(crate) const ARM64: Self = Self {
        machine: "aarch64",
        debian: "arm64",
        cross_compiler: "aarch64-linux-gnu-gcc",
        cross_packages: &["gcc-aarch64-linux-gnu", "libc6-dev-arm64-cross"],
    };
    /// The host's architecture.
    pub(crate) const NATIVE: Self = if cfg!(target_arch = "aarch64") { Self::ARM64 } else { Self::X86_64 };
    /// The architecture that the host cross-compiles for.
    pub(crate) const FOREIGN: Self = if cfg!(target_arch = "aarch64") { Self::X86_64 } else { Self::ARM64 };

    /// Reads the architecture from `e_machine` in a program's ELF header.
    pub(crate) fn of(program: &Path) -> Result<Self> {
        let mut header = [0; 20];
        File::open(program)
            .and_then(|mut file| file.read_exact(&mut header))
            .with_context(|| format!("cannot read {}", program.display()))?;
        match header {
            [0x7f, b'E', b'L', b'F', .., 62, 0] => Ok(Self::X86_64),
            [0x7f, b'E', b'L', b'F', .., 183, 0] => Ok(Self::ARM64),
            _ => bail!("{} is not a Linux program for x86-64 or arm64", program.display()),
        }
    }

    /// Returns Rust's target triple.
    pub(crate) fn triple(self) -> String {
        format!("{}-unknown-linux-gnu", self.machine)
    }

    /// Installs the C compiler, binutils and C library for this architecture.
    pub(crate) fn ensure_c_toolchain(self) -> Result<()> {
        if self == Self::NATIVE {
            return setup::ensure_compiler();
        }
        let purpose = "it builds stead for the other architecture";
        setup::ensure(&[Requirement { program: self.cross_compiler, packages: self.cross_packages, purpose }])
    }
}
