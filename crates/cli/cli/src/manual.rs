//! Generates man pages for stead and its subcommands from their help text.

use std::fs;
use std::io;
use std::path::Path;

use clap::Command;
use clap_mangen::Man;

/// A blank date, because the build date is unknown. An empty string would be omitted, and the next field would be read
/// as the date.
const NO_DATE: &str = " ";

/// Writes `stead.1`, `stead-get.1` and so on to a directory.
pub(crate) fn write(mut root: Command, dir: &Path) -> io::Result<()> {
    root = root.disable_help_subcommand(true);
    root.build();
    let source = root.render_version().trim().to_owned();
    let mut commands = vec![root];
    while let Some(mut command) = commands.pop() {
        commands.extend(command.get_subcommands().filter(|command| !command.is_hide_set()).cloned());
        let usage = command.render_usage().to_string().replace("Usage: ", "");
        let page = Man::new(command.override_usage(usage)).date(NO_DATE).source(&source).manual("stead");
        let mut text = Vec::new();
        page.render(&mut text)?;
        fs::write(dir.join(page.get_filename()), text)?;
    }
    Ok(())
}
