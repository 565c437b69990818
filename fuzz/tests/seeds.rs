//! Runs the fuzz targets on their seeds, without libFuzzer.

use std::path::Path;
use std::process::Command;

#[test]
fn every_target_accepts_its_seeds() {
    let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("fuzz_targets");
    for source in sources.read_dir().unwrap() {
        let source = source.unwrap().path();
        let program = Path::new(env!("CARGO_BIN_EXE_yaml")).with_file_name(source.file_stem().unwrap());
        let output = Command::new(&program).output().expect("every target is listed in Cargo.toml");
        assert!(output.status.success(), "{}: {}", source.display(), String::from_utf8_lossy(&output.stderr));
    }
}
