//! Refuses a distribution whose mmdebstrap cannot build the images, before anything is compiled or installed.

use anyhow::{Result, ensure};

use crate::{setup, shell};

/// The first mmdebstrap with a list in `--skip`, and with the stage `cleanup/run`. Older ones ignore both silently.
const OLDEST_MMDEBSTRAP: (u32, u32) = (1, 2);

/// Fails if the distribution's mmdebstrap is too old, whether or not it is installed.
pub(crate) fn check_distribution() -> Result<()> {
    let mut show = setup::apt("apt-cache");
    show.args(["show", "--no-all-versions", setup::MMDEBSTRAP.program]);
    // Without apt or its lists, the installation reports the problem.
    check_package(&shell::output(&mut show).unwrap_or_default())
}

/// Checks the package's record, as `apt-cache show` prints it.
fn check_package(record: &str) -> Result<()> {
    let Some(version) = record.lines().find_map(|line| line.strip_prefix("Version: ")) else { return Ok(()) };
    let (major, minor) = OLDEST_MMDEBSTRAP;
    ensure!(
        series(version).is_none_or(|series| series >= OLDEST_MMDEBSTRAP),
        "this distribution has mmdebstrap {version}, and the images of the demo and the tests need {major}.{minor} or \
         newer: use Debian 12, Ubuntu 24.04 or a later release"
    );
    Ok(())
}

/// Returns the major and minor number of a package's version.
fn series(version: &str) -> Option<(u32, u32)> {
    let mut numbers = version.split(['.', '-']);
    let major = numbers.next()?.parse().ok()?;
    let minor = numbers.next()?.parse().ok()?;
    Some((major, minor))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mmdebstrap_before_debian_12_is_refused_with_the_reason() {
        let check = |version| check_package(&format!("Package: mmdebstrap\nVersion: {version}\nSize: 1\n"));
        for version in ["0.7.5-2.2", "0.8.4-1", "1.1.0-1"] {
            let error = check(version).unwrap_err().to_string();
            assert!(
                error.contains(&format!("has mmdebstrap {version},")) && error.contains("24.04"),
                "{error}"
            );
        }
        for version in ["1.2.0-1", "1.3.5-7", "1.5.7-1+deb13u1", "1.10.0-1", "2.0-1", "1:0.9-1"] {
            check(version).unwrap();
        }
        check_package("").unwrap();
    }
}
