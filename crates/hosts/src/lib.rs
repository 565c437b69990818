//! Several hosts on one machine, for tests and measurements: network namespaces on a bridge.
//!
//! Each has an address, a name and a `/run/stead` of its own, and the real stead runs in it. Its one rule: **nothing of
//! them is in the machine's own network, and nothing outlives the process that made them**, however that ends.

use std::io::{self, BufRead, BufReader};
use std::ops::{Deref, Index};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

/// What a host does first. Mounts below a folder that others use are let go here: they would be held for as long as
/// this host lives. One whose folder is removed meanwhile is gone by itself.
const HOST_SETUP: &str = r#"
echo "$1" > /proc/sys/kernel/hostname
awk -v below="$2/" '{ at = $5; gsub(/\\040/, " ", at) } index(at, below) == 1 { print at }' /proc/self/mountinfo |
    tac | xargs -r -d '\n' umount -l || :
mkdir -p /run/stead
mount -t tmpfs run /run/stead
"#;
/// The bridge between the hosts. It is also where they send what is for nobody here, and goes no further.
const BRIDGE_SETUP: &str = "echo 1 > /proc/sys/net/ipv4/ip_forward && ip link add hosts type bridge && ip addr add 10.0.0.254/24 dev hosts && ip link set hosts up";
/// Plugs a host (name, process, address) into the bridge.
const ADD_VETH: &str =
    r#"ip link add name "$1" type veth peer name eth0 netns "$2" && ip link set dev "$1" master hosts up"#;
/// A tap device (name) on the bridge: the cable of a machine in an emulator.
const TAP: &str = r#"ip tuntap add dev "$1" mode tap && ip link set dev "$1" master hosts up"#;
/// The host's end of that.
const CONFIGURE_INTERFACE: &str = r#"ip link set lo up && ip addr add "$1/24" dev eth0 && ip link set eth0 up &&
    ip route add default via 10.0.0.254"#;
/// Waits until the bridge forwards what comes from a host (name). The kernel notices a cable a moment after it is in,
/// and what is sent before that is lost (net/core/link_watch.c).
const WAIT_FOR_FORWARDING: &str = r#"for _ in $(seq 1000); do
    case $(ip -details link show dev "$1") in *"state forwarding"*) exit ;; esac
    sleep 0.01
done
echo "the bridge does not forward what comes from $1" >&2; exit 1"#;

/// Namespaces, for as long as this lives. A process holds them that reads from us, and ends when we do.
struct Namespaces {
    kinds: &'static [&'static str],
    holder: Child,
}

impl Namespaces {
    /// New ones of these kinds, in which `script` has run with `args`.
    fn new(kinds: &'static [&'static str], script: &str, args: &[&str]) -> io::Result<Self> {
        let mut holder = Command::new("unshare")
            .args(kinds)
            .args(["sh", "-ec", &format!("{script}\necho made\nexec cat"), "sh"])
            .args(args)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let mut line = String::new();
        let output = holder.stdout.take().map(|output| BufReader::new(output).read_line(&mut line));
        output.transpose()?;
        let namespaces = Self { kinds, holder };
        match line.as_str() {
            "made\n" => Ok(namespaces),
            _ => Err(io::Error::other("no namespaces: several hosts need root, util-linux and iproute2")),
        }
    }

    /// A program, to be run in here. Its process is the program's own.
    fn command(&self, program: &Path) -> Command {
        let mut command = Command::new("nsenter");
        command.arg("--target").arg(self.holder.id().to_string()).args(self.kinds);
        // In the folder of whoever runs it.
        command.args(["--wd", "--"]).arg(program);
        command
    }

    fn run(&self, script: &str, args: &[&str]) -> io::Result<()> {
        let output = self.command(Path::new("sh")).args(["-ec", script, "sh"]).args(args).output()?;
        match output.status.success() {
            true => Ok(()),
            false => Err(io::Error::other(format!("{script}: {}", String::from_utf8_lossy(&output.stderr)))),
        }
    }
}

impl Drop for Namespaces {
    fn drop(&mut self) {
        drop(self.holder.stdin.take());
        let _ = self.holder.wait();
    }
}

/// Where a machine is among the others.
pub struct HostIdentity {
    name: String,
    number: u8,
}

impl HostIdentity {
    fn new(number: u8) -> Self {
        Self { name: char::from(b'a' + number - 1).to_string(), number }
    }

    /// Its name, which its node has, too.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Where the others reach it, in a network of 24 bits.
    pub fn address(&self) -> String {
        format!("10.0.0.{}", self.number)
    }

    /// The range of its pods.
    pub fn pod_cidr(&self) -> String {
        format!("10.42.{}.0/24", self.number)
    }
}

/// A host. Dropping it removes it.
pub struct Host {
    identity: HostIdentity,
    namespaces: Namespaces,
    switch: Arc<Namespaces>,
}

impl Deref for Host {
    type Target = HostIdentity;

    fn deref(&self) -> &HostIdentity {
        &self.identity
    }
}

impl Host {
    /// A process in its namespaces, which lives as long as it does.
    pub fn process(&self) -> u32 {
        self.namespaces.holder.id()
    }

    /// A program, to be run on this host.
    pub fn command(&self, program: impl AsRef<Path>) -> Command {
        self.namespaces.command(program.as_ref())
    }

    /// Lets this host reach the pods of another one.
    ///
    /// # Errors
    /// When there is a way to them already.
    pub fn add_route_to_pods(&self, other: &Self) -> io::Result<()> {
        self.namespaces.run(r#"ip route add "$1" via "$2""#, &[&other.pod_cidr(), &other.address()])
    }

    /// Pulls its cable, or puts it back.
    ///
    /// # Errors
    /// When the kernel refuses that.
    pub fn set_link_up(&self, is_up: bool) -> io::Result<()> {
        self.switch.run(r#"ip link set dev "$1" "$2""#, &[self.name(), if is_up { "up" } else { "down" }])?;
        if is_up { self.switch.run(WAIT_FOR_FORWARDING, &[self.name()]) } else { Ok(()) }
    }
}

/// A place at the bridge for a machine with a kernel of its own: the emulator that runs it has a tap
/// device of its name.
pub struct VmPort {
    identity: HostIdentity,
    switch: Arc<Namespaces>,
}

impl Deref for VmPort {
    type Target = HostIdentity;

    fn deref(&self) -> &HostIdentity {
        &self.identity
    }
}

impl VmPort {
    /// An emulator, to be run where the tap device is.
    pub fn command(&self, program: impl AsRef<Path>) -> Command {
        self.switch.command(program.as_ref())
    }
}

/// Hosts that reach each other: `a`, `b`, `c`, … at 10.0.0.1, 10.0.0.2, 10.0.0.3, …
pub struct Hosts {
    hosts: Vec<Arc<Host>>,
    /// How many other machines have a place.
    vm_ports: AtomicU8,
}

impl Hosts {
    /// So many, which have nothing to do with what is mounted below `foreign_mounts`.
    ///
    /// # Errors
    /// Without root, util-linux or iproute2.
    pub fn new(count: u8, foreign_mounts: &Path) -> io::Result<Self> {
        let foreign_mounts =
            foreign_mounts.to_str().ok_or_else(|| io::Error::other("a path that is no text"))?;
        let switch = Arc::new(Namespaces::new(&["--net"], BRIDGE_SETUP, &[])?);
        let host = |number: u8| {
            let identity = HostIdentity::new(number);
            let namespaces = Namespaces::new(
                &["--net", "--mount", "--uts"],
                HOST_SETUP,
                &[identity.name(), foreign_mounts],
            )?;
            let host = Host { identity, namespaces, switch: Arc::clone(&switch) };
            switch.run(ADD_VETH, &[host.name(), &host.process().to_string()])?;
            host.namespaces.run(CONFIGURE_INTERFACE, &[&host.address()])?;
            switch.run(WAIT_FOR_FORWARDING, &[host.name()])?;
            Ok(Arc::new(host))
        };
        let hosts = (1..=count).map(host).collect::<io::Result<_>>()?;
        Ok(Self { hosts, vm_ports: AtomicU8::new(0) })
    }

    /// A place for one more machine, after all others.
    ///
    /// # Errors
    /// Without `/dev/net/tun`.
    pub fn add_vm_port(&self) -> io::Result<VmPort> {
        let last = self.hosts.last().ok_or_else(|| io::Error::other("a machine that nobody reaches"))?;
        let number = last.number + 1 + self.vm_ports.fetch_add(1, Ordering::Relaxed);
        let (identity, switch) = (HostIdentity::new(number), Arc::clone(&last.switch));
        switch.run(TAP, &[identity.name()])?;
        Ok(VmPort { identity, switch })
    }

    /// One of them, to be kept by whoever runs something there.
    pub fn share(&self, host: usize) -> Arc<Host> {
        Arc::clone(&self.hosts[host])
    }
}

impl Index<usize> for Hosts {
    type Output = Host;

    fn index(&self, host: usize) -> &Host {
        &self.hosts[host]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_reachable_only_while_links_are_up() {
        let hosts = Hosts::new(2, Path::new("/nowhere")).expect("two hosts");
        let reaches = || {
            let ping = hosts[0].command("busybox").args(["ping", "-c1", "-W1", &hosts[1].address()]).output();
            ping.expect("busybox runs").status.success()
        };
        assert!(reaches());
        hosts[1].set_link_up(false).expect("a cable");
        assert!(!reaches());
        hosts[1].set_link_up(true).expect("a cable");
        assert!(reaches());
    }
}
