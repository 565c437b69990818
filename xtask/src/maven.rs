//! Downloads Java libraries with Maven, from the repository that this host's Maven is configured for.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::Result;

use crate::shell;

/// Returns whether Maven is on the `PATH`.
pub(crate) fn is_available() -> bool {
    shell::on_path("mvn").is_some()
}

/// Copies the jars of these `GROUP:ARTIFACT:VERSION` coordinates and of their dependencies into a directory.
pub(crate) fn download<'a>(artifacts: impl Iterator<Item = &'a str>, dir: &Path) -> Result<()> {
    let dependencies = Vec::from_iter(artifacts.map(|artifact| {
        let fields = ["groupId", "artifactId", "version"].into_iter().zip(artifact.split(':'));
        let fields = Vec::from_iter(fields.map(|(tag, value)| format!("<{tag}>{value}</{tag}>")));
        format!("<dependency>{}</dependency>", fields.concat())
    }));
    let project = format!(
        "<project><modelVersion>4.0.0</modelVersion><groupId>dev.stead</groupId><artifactId>download</artifactId>\
         <version>1</version><dependencies>{}</dependencies></project>",
        dependencies.concat()
    );
    fs::write(dir.join("pom.xml"), project)?;
    let mut copy = Command::new("mvn");
    copy.args(["--batch-mode", "--quiet", "dependency:copy-dependencies", "-DoutputDirectory=."]);
    // Maven reports errors on stdout, where `cargo xtask images` prints its archives.
    shell::run(copy.current_dir(dir).stdout(std::io::stderr()))
}
