//! A QEMU virtual machine on the hosts' bridge. After a power cut, its disk keeps only synced data.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use test_hosts::VmPort;

use super::{Hosts, StreamingCommand, qcow2, stead_binary};

/// The timeout for console output. It is long because emulation is slow; tests have their own timeouts with more
/// specific messages.
const CONSOLE_TIMEOUT: Duration = Duration::from_secs(4 * super::TIMEOUT_SECS);

/// The size of the virtual disk in bytes.
const DISK_SIZE: u64 = 32 << 30;

/// The init script, which does a distribution's early boot setup. It uses only cgroup v2 and runs services below the
/// root cgroup, as systemd does. Uppercase `$` placeholders are substituted.
const INIT_SCRIPT: &str = r#"#!/bin/sh
export PATH=/bin HOME=/
mount -t proc proc /proc
mount -t sysfs sys /sys
mount -t devtmpfs dev /dev
mkdir /dev/pts /dev/shm
mount -t devpts devpts /dev/pts
mount -t tmpfs run /run
mount -t tmpfs tmp /tmp
mount -t cgroup2 cgroup /sys/fs/cgroup
grep -q 'write back' /sys/block/vda/queue/write_cache || { echo "this disk syncs all by itself"; exit 1; }
modprobe -a loop virtio_net
mkdir -p /sys/fs/cgroup/system.slice/tests
echo $$ > /sys/fs/cgroup/system.slice/tests/cgroup.procs
hostname $NAME
ip link set lo up
ip addr add $ADDRESS/24 dev eth0
ip link set eth0 up
ip route add default via 10.0.0.254
nc -ll -p $SHELL_PORT -e /bin/sh &
mkdir -p /var/lib/stead
touch /var/lib/stead/stead.log
tail -n 0 -f /var/lib/stead/stead.log | sed 's/^/$LOG/' &
if [ -e /var/lib/stead/kubeconfig ]; then stead up --detach; else stead $BEGIN --detach; fi
cat /var/lib/stead/kubeconfig
echo "$UP"
wait
"#;
/// The console line printed once stead is up, and the prefix of stead's log lines.
const READY_MARKER: &str = "-- up --";
const LOG_PREFIX: &str = "log: ";
/// The port of the guest's root shell, which only the test's hosts can reach.
const SHELL_PORT: u16 = 23;

/// A powered-off virtual machine.
pub(crate) struct VirtualMachine {
    dir: tempfile::TempDir,
    /// The kernel package, as unpacked by `cargo xtask setup`.
    kernel_dir: PathBuf,
    socket: VmPort,
    /// The number of overlays on the base disk. Each boot writes to a new one.
    overlay_count: usize,
}

impl VirtualMachine {
    /// Builds a VM with stead, busybox, `programs` and `images`, attached to `socket`. The first boot runs `stead
    /// BEGIN`, and later boots run `stead up`.
    pub(crate) fn new(socket: VmPort, programs: &[&str], images: &[&str], first_command: &str) -> Self {
        Self::with_packages(socket, programs, &[], images, first_command)
    }

    /// Like [`Self::new`], and copies `packages`, which are unpacked next to the kernel, to `/opt`.
    pub(crate) fn with_packages(
        socket: VmPort,
        programs: &[&str],
        packages: &[&str],
        images: &[&str],
        first_command: &str,
    ) -> Self {
        let kernel_dir =
            PathBuf::from(std::env::var_os("STEAD_KERNEL").expect("`cargo xtask test` sets STEAD_KERNEL"));
        let root = std::env::var_os("STEAD_TEST_ROOT").map_or_else(std::env::temp_dir, PathBuf::from);
        let dir = tempfile::tempdir_in(root).expect("a folder");
        let rootfs = dir.path().join("files");
        for name in ["bin", "dev", "etc", "lib", "proc", "run", "sys", "tmp", "var"] {
            fs::create_dir_all(rootfs.join(name)).expect("a folder");
        }
        let modules = ["lib/modules", "usr/lib/modules"].map(|name| kernel_dir.join(name));
        let modules = modules.iter().find(|dir| dir.exists()).expect("the kernel's modules");
        copy(modules, &rootfs.join("lib/modules"));
        let release =
            fs::read_dir(modules).expect("a folder").flatten().next().expect("a release").file_name();
        run(Command::new("busybox").arg("depmod").arg("-b").arg(&rootfs).arg(release));

        run(Command::new("cp").arg("/bin/busybox").arg(rootfs.join("bin")));
        run(Command::new("chroot").arg(&rootfs).args(["/bin/busybox", "--install", "-s", "/bin"]));
        symlink("bin", rootfs.join("sbin")).expect("a link");
        let stead = PathBuf::from(stead_binary());
        for program in programs.iter().map(|name| find_in_path(name)).chain([stead]) {
            // Not at its path on the host, which the guest's own /tmp or /run could hide.
            let name = program.file_name().expect("a program's name");
            copy_program(&program, &Path::new("/bin").join(name), &rootfs);
        }
        for program in ["/sbin/mkfs.ext4", "/sbin/resize2fs"].map(Path::new) {
            copy_program(program, program, &rootfs);
        }
        for package in packages {
            copy_package(&kernel_dir.with_file_name(package), &rootfs);
        }
        for image in images {
            // Import on the host: unpacking under emulation takes a minute.
            let mut import = Command::new(stead_binary());
            import.arg("--data-dir").arg(rootfs.join("var/lib/stead")).args(["image", "import"]);
            run(import.arg(super::images::archive(image)));
        }
        fs::write(rootfs.join("etc/passwd"), "root:x:0:0::/:/bin/sh\n").expect("users");
        write_init(&rootfs, &socket, first_command);

        let disk = fs::File::create(dir.path().join("disk")).expect("a disk");
        disk.set_len(DISK_SIZE).expect("a sparse file");
        run(Command::new("mkfs.ext4").args(["-q", "-d"]).arg(&rootfs).arg(dir.path().join("disk")));
        fs::remove_dir_all(&rootfs).expect("the disk has them");
        Self { dir, kernel_dir, socket, overlay_count: 0 }
    }

    /// Boots the VM and waits until stead is up. Returns the console and the admin kubeconfig, if there is one.
    ///
    /// Dropping the console cuts the power, which loses memory and unsynced disk writes.
    pub(crate) fn boot(&mut self) -> (StreamingCommand, String) {
        let mut qemu = self.socket.command(concat!(env!("CARGO_MANIFEST_DIR"), "/../../xtask/qemu.sh"));
        qemu.args(["x86_64", "tcg", "2048"]).arg(self.kernel_dir.join("vmlinuz")).arg("loglevel=0");
        // QEMU gives every VM the same MAC address by default, so derive one from the IP address.
        let address = self.socket.address();
        let octets = address.split('.').map(|octet| octet.parse::<u8>().expect("an address"));
        let mac: String = octets.map(|octet| format!(":{octet:02x}")).collect();
        qemu.args(["-device", &format!("virtio-net-pci,netdev=net,romfile=,mac=52:54{mac}"), "-netdev"]);
        qemu.arg(format!("tap,id=net,ifname={},script=no,downscript=no", self.socket.name()));
        qemu.args(["-device", "virtio-blk-pci,drive=disk", "-drive"]);
        // The host itself does not lose power, so its disk need not sync.
        let file = self.add_overlay().display().to_string().replace(',', ",,");
        qemu.arg(format!("id=disk,if=none,format=qcow2,cache=unsafe,file={file}"));
        qemu.arg("-initrd").arg(self.kernel_dir.join("initrd"));
        let console = StreamingCommand::new("a machine", qemu).with_timeout(CONSOLE_TIMEOUT);
        let lines = std::iter::repeat_with(|| console.line()).take_while(|line| line != READY_MARKER);
        let lines: Vec<String> = lines.filter(|line| !line.starts_with(LOG_PREFIX)).collect();
        let kubeconfig = lines.iter().skip_while(|line| !line.starts_with("apiVersion: "));
        (console, kubeconfig.map(String::as_str).collect::<Vec<_>>().join("\n"))
    }

    /// Runs a script as root in the booted VM, and returns its stdout and stderr. Panics if a command fails.
    pub(crate) fn shell(&self, hosts: &Hosts, script: &str) -> String {
        let (host, address) = (hosts.share(0), self.socket.address());
        let connecting = std::thread::spawn(move || {
            host.enter_network();
            TcpStream::connect((address, SHELL_PORT))
        });
        let mut stream = connecting.join().expect("no panic").expect("the guest's shell");
        stream.set_read_timeout(Some(CONSOLE_TIMEOUT)).expect("a timeout");
        // Daemons that the script starts can keep the connection open, so a NUL byte ends the output.
        writeln!(
            stream,
            "(set -e\n{script}\n) </dev/null >/tmp/out.$$ 2>&1; echo $?; cat /tmp/out.$$; printf '\\0'"
        )
        .expect("a request");
        let mut response = Vec::new();
        if BufReader::new(stream).read_until(0, &mut response).is_err() {
            super::poll::timed_out(script);
        }
        let response = String::from_utf8_lossy(&response);
        let output = response.trim_end_matches('\0').strip_prefix("0\n");
        output.unwrap_or_else(|| panic!("`{script}` failed with exit code {response}")).to_owned()
    }

    /// Creates a disk overlay for subsequent writes and returns its path.
    fn add_overlay(&mut self) -> PathBuf {
        let backing = match self.overlay_count {
            0 => ("disk".to_owned(), "raw"),
            number => (format!("layer-{number}"), "qcow2"),
        };
        self.overlay_count += 1;
        let path = self.dir.path().join(format!("layer-{}", self.overlay_count));
        fs::write(&path, qcow2::empty_overlay(&backing.0, backing.1, DISK_SIZE)).expect("a file");
        path
    }
}

fn write_init(rootfs: &Path, socket: &VmPort, first_command: &str) {
    let substitutions = [
        ("$NAME", socket.name()),
        ("$ADDRESS", &socket.address()),
        ("$BEGIN", first_command),
        ("$UP", READY_MARKER),
        ("$LOG", LOG_PREFIX),
        ("$SHELL_PORT", &SHELL_PORT.to_string()),
    ];
    let init =
        substitutions.iter().fold(INIT_SCRIPT.to_owned(), |init, (word, value)| init.replace(word, value));
    let init_path = rootfs.join("sbin/init");
    fs::remove_file(&init_path).expect("a link to busybox");
    fs::write(&init_path, init).expect("a script");
    fs::set_permissions(&init_path, fs::Permissions::from_mode(0o755)).expect("a program");
}

/// Copies an unpacked package to the guest's `/opt`, and the host's libraries that its system programs need.
fn copy_package(package: &Path, rootfs: &Path) {
    run(Command::new("cp").args(["-aT", "--"]).arg(package).arg(rootfs.join("opt")));
    for dir in ["sbin", "usr/sbin"] {
        for program in fs::read_dir(package.join(dir)).into_iter().flatten().flatten() {
            copy_libraries(&program.path(), rootfs);
        }
    }
}

/// Looks up a binary in `PATH`.
fn find_in_path(program: &str) -> PathBuf {
    let path = std::env::var_os("PATH").expect("a PATH");
    let mut candidates = std::env::split_paths(&path).map(|dir| dir.join(program));
    candidates.find(|file| file.exists()).unwrap_or_else(|| panic!("{program} is not on the PATH"))
}

/// Installs a program at `destination` in the guest, with its shared libraries.
fn copy_program(program: &Path, destination: &Path, rootfs: &Path) {
    copy_libraries(program, rootfs);
    install(program, destination, rootfs);
}

fn copy_libraries(program: &Path, rootfs: &Path) {
    let output = Command::new("ldd").arg(program).output().expect("ldd runs");
    let output = String::from_utf8(output.stdout).expect("paths");
    // The loader needs its cache for libraries outside the default directories.
    for library in
        output.split_whitespace().filter_map(|word| word.strip_prefix('/')).chain(["etc/ld.so.cache"])
    {
        if !rootfs.join(library).exists() {
            let path = Path::new("/").join(library);
            install(&path, &path, rootfs);
        }
    }
}

fn install(file: &Path, destination: &Path, rootfs: &Path) {
    let target = rootfs.join(destination.strip_prefix("/").expect("an absolute path"));
    fs::create_dir_all(target.parent().expect("a folder")).expect("a folder");
    copy(file, &target);
}

/// Copies a file or directory, using hard links where possible.
fn copy(from: &Path, to: &Path) {
    let linked = Command::new("cp").args(["-rlLT", "--"]).args([from, to]).output().expect("cp runs");
    if !linked.status.success() {
        run(Command::new("cp").args(["-rfLT", "--"]).args([from, to]));
    }
}

fn run(command: &mut Command) {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
}
