//! Delays a host's link with VDE's `wirefilter`, which unlike netem needs no kernel module.
//!
//! The link moves to its own bridge, which two tap devices and the filter between them connect to the hosts' bridge.

use std::io;
use std::path::Path;
use std::process::{Child, Stdio};
use std::sync::Arc;
use std::time::Duration;

use crate::{Host, Namespaces, WAIT_FOR_FORWARDING};

/// Creates the bridge and the tap devices of a host (name).
const SETUP: &str = r#"ip link add "$1-bridge" up type bridge
ip tuntap add dev "$1-near" mode tap; ip link set dev "$1-near" master "$1-bridge" up
ip tuntap add dev "$1-far" mode tap; ip link set dev "$1-far" master hosts up"#;
/// Waits for the socket of a hub (directory).
const WAIT_FOR_HUB: &str = r#"for _ in $(seq 1000); do [ ! -S "$1/ctl" ] || exit 0; sleep 0.01; done
echo "vde_switch did not start: install vde-switch and vde-wirefilter" >&2; exit 1"#;
const TEARDOWN: &str =
    r#"ip link set dev "$1" master hosts; for device in far near bridge; do ip link del "$1-$device"; done"#;

/// A delay on a host's link. Dropping it restores the link.
pub struct LinkDelay {
    name: String,
    switch: Arc<Namespaces>,
    /// Each exits when its stdin closes.
    processes: Vec<Child>,
}

impl Host {
    /// Delays each direction of the host's link by `delay` ± `jitter`. `sockets` is an empty directory.
    ///
    /// # Errors
    ///
    /// Fails without `/dev/net/tun`, `vde_switch` or `wirefilter`.
    pub fn delay_link(&self, delay: Duration, jitter: Duration, sockets: &Path) -> io::Result<LinkDelay> {
        let (name, switch, hub) = (self.name(), &self.switch, sockets.join("hub").display().to_string());
        let (near, far) = (format!("{name}-near"), format!("{name}-far"));
        let mut link = LinkDelay { name: name.to_owned(), switch: Arc::clone(switch), processes: Vec::new() };
        switch.run(SETUP, &[name])?;
        link.spawn("vde_switch", &["--hub", "--tap", &near, "--sock", &hub])?;
        switch.run(WAIT_FOR_HUB, &[&hub])?;
        let delay = format!("{}+{}", delay.as_millis(), jitter.as_millis());
        link.spawn("wirefilter", &["-v", &format!("{hub}:tap://{far}"), "-d", &delay])?;
        switch.run(WAIT_FOR_FORWARDING, &[&near])?;
        switch.run(WAIT_FOR_FORWARDING, &[&far])?;
        switch.run(r#"ip link set dev "$1" master "$1-bridge""#, &[name])?;
        Ok(link)
    }
}

impl LinkDelay {
    fn spawn(&mut self, program: &str, args: &[&str]) -> io::Result<()> {
        let mut command = self.switch.command(Path::new(program));
        command.args(args).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        self.processes.push(command.spawn()?);
        Ok(())
    }
}

impl Drop for LinkDelay {
    fn drop(&mut self) {
        let _ = self.switch.run(TEARDOWN, &[&self.name]);
        for process in &mut self.processes {
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}
