//! Compiles the copier (`helper/main.rs`) into a static binary that runs in any Linux image.
//!
//! Its only dependency is `blocks`, which has none, so rustc builds both directly in a second or two.

use std::path::Path;
use std::process::{Command, Output};
use std::{env, fs, io};

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-changed=helper");
    println!("cargo::rerun-if-changed=src/files");
    println!("cargo::rerun-if-changed=../blocks/src");
    let out_dir = env_var("OUT_DIR");
    let (library, binary) = (Path::new(&out_dir).join("libblocks.rlib"), Path::new(&out_dir).join("copier"));
    let mut output = compile("../blocks/src/lib.rs", "blocks", &["--crate-type=rlib"], &library)?;
    if output.status.success() {
        let blocks = format!("--extern=blocks={}", library.display());
        output = compile("helper/main.rs", "copier", &[&blocks], &binary)?;
    }
    if !output.status.success() {
        // Some distributions package the static C library separately. The rest of stead does not need it.
        let stderr = String::from_utf8_lossy(&output.stderr);
        let reason = stderr.lines().find(|line| line.contains("error")).unwrap_or("the compiler failed");
        println!(
            "cargo::warning=`stead move` will not work: cannot build a static binary ({reason}); install \
             libc.a"
        );
        fs::write(binary, [])?;
    }
    Ok(())
}

fn env_var(name: &str) -> String {
    env::var(name).unwrap_or_default()
}

fn compile(source: &str, name: &str, flags: &[&str], result: &Path) -> io::Result<Output> {
    let mut compiler = Command::new(env_var("RUSTC"));
    compiler.args([source, "--edition=2024", "--crate-name", name, "--cap-lints=allow"]).args(flags);
    compiler.args(["-Copt-level=3", "-Cpanic=abort", "-Cstrip=symbols", "-Ccodegen-units=1"]);
    compiler.args(["-Ctarget-feature=+crt-static", "-Crelocation-model=static"]);
    compiler.args(["--target", &env_var("TARGET")]).arg("-o").arg(result);
    if let Ok(linker) = env::var("RUSTC_LINKER") {
        compiler.arg(format!("-Clinker={linker}"));
    }
    compiler.output()
}
