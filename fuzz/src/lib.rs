//! Support code for the fuzz targets in `fuzz_targets/`. `cargo xtask fuzz` runs them.
//!
//! A target defines `check(&[u8]) -> Option<()>`, which returns `None` for an input that the parser rejects and panics
//! on a bug, and `seeds()`, a list of valid inputs. Private parsers are included by path, so that they stay private and
//! a target does not have to compile the rest of their crate.

use std::fs;
use std::path::Path;

/// Defines the entry point of a target from its `check` and `seeds` functions.
///
/// With `--cfg fuzzing` the program is a libFuzzer binary. Without it, the program calls [`replay`].
#[macro_export]
macro_rules! target {
    () => {
        #[cfg(fuzzing)]
        libfuzzer_sys::fuzz_target!(init: $crate::write_seeds(env!("CARGO_BIN_NAME"), &seeds()), |input| {
            check(input);
        });

        #[cfg(not(fuzzing))]
        fn main() {
            $crate::replay(check, &seeds());
        }
    };
}

/// Adds the seeds to the corpus directory that cargo-fuzz uses for the target.
pub fn write_seeds(target: &str, seeds: &[impl AsRef<[u8]>]) {
    let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus").join(target);
    fs::create_dir_all(&corpus).expect("the corpus directory can be created");
    for (index, seed) in seeds.iter().enumerate() {
        fs::write(corpus.join(format!("seed-{index}")), seed).expect("the corpus directory is writable");
    }
}

/// Checks that every seed is accepted, then runs the files named on the command line.
pub fn replay(check: fn(&[u8]) -> Option<()>, seeds: &[impl AsRef<[u8]>]) {
    for seed in seeds.iter().map(AsRef::as_ref) {
        assert!(check(seed).is_some(), "seed rejected: {}", seed.escape_ascii());
    }
    for path in std::env::args_os().skip(1) {
        check(&fs::read(path).expect("the input file is readable"));
    }
}

/// Parses the input as `N` JSON values, one per line.
pub fn json_lines<const N: usize>(input: &[u8]) -> Option<[serde_json::Value; N]> {
    let parse = |line| Some(apimachinery::schema::strict_json::parse(line).ok()?.value);
    input.split(|byte| *byte == b'\n').map(parse).collect::<Option<Vec<_>>>()?.try_into().ok()
}

/// A pod with lists of each merge strategy, on one line.
pub const POD: &str = concat!(
    r#"{"apiVersion":"v1","kind":"Pod","metadata":{"name":"a","labels":{"a":"b"},"finalizers":["x","y"],"#,
    r#""creationTimestamp":"2026-01-02T03:04:05Z"},"spec":{"hostPID":true,"volumes":[{"name":"v","emptyDir":{}}],"#,
    r#""containers":[{"name":"c","args":["1"],"ports":[{"containerPort":80}],"resources":{"limits":{"cpu":"1"}},"#,
    r#""livenessProbe":{"tcpSocket":{"port":"p"}}},{"name":"d"}]}}"#,
);

/// Built-in objects that together use every form of value in the schema.
pub const OBJECTS: [&str; 5] = [
    POD,
    r#"{"apiVersion":"v1","kind":"Secret","data":{"a":"YQ=="}}"#,
    r#"{"apiVersion":"apps/v1","kind":"ControllerRevision","revision":1,"data":{"a":[1.5,null]}}"#,
    r#"{"apiVersion":"coordination.k8s.io/v1","kind":"Lease","spec":{"renewTime":"2026-01-02T03:04:05.000006Z"}}"#,
    concat!(
        r#"{"apiVersion":"apiextensions.k8s.io/v1","kind":"CustomResourceDefinition","spec":{"versions":[{"schema":"#,
        r#"{"openAPIV3Schema":{"maximum":1.5,"enum":[1],"items":[{"not":{}}],"additionalProperties":true,"#,
        r#""dependencies":{"a":["b"]},"properties":{"a":{"items":{"default":{}}}}}}}]}}"#,
    ),
];
