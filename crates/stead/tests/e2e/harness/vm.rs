//! A machine of the test's own: another kernel, in QEMU, on a bridge with hosts, whose disk keeps what was synced when
//! the plug is pulled.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use hosts::VmPort;

use super::{StreamingCommand, qcow2};

/// An emulated machine is slow, and its tests have a patience of their own: they say what did not come.
const CONSOLE_TIMEOUT: Duration = Duration::from_secs(4 * super::TIMEOUT_SECS);

/// The size of its disk.
const DISK_SIZE: u64 = 32 << 30;

/// The first process: what a distribution's would do before it starts its services. All cgroups are of version 2, and
/// services run below the root, as systemd has it. What begins with `$` and a capital is put in.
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
mkdir -p /var/lib/stead
touch /var/lib/stead/stead.log
tail -n 0 -f /var/lib/stead/stead.log | sed 's/^/$LOG/' &
if [ -e /var/lib/stead/kubeconfig ]; then stead up --detach; else stead $BEGIN --detach; fi
cat /var/lib/stead/kubeconfig
echo "$UP"
wait
"#;
/// What the machine says when stead is up, and how lines of stead's log begin.
const READY_MARKER: &str = "-- up --";
const LOG_PREFIX: &str = "log: ";

/// A machine that is off.
pub(crate) struct VirtualMachine {
    dir: tempfile::TempDir,
    /// The kernel's, as `cargo xtask kernel` has unpacked it.
    kernel_dir: PathBuf,
    socket: VmPort,
    /// The layers of its disk that there are above the first: each time that it is on it writes to one of its own.
    overlay_count: usize,
}

impl VirtualMachine {
    /// A machine with stead, busybox, these other `programs` and `images`, at a place on a bridge. When it is switched
    /// on for the first time it runs `stead BEGIN`, and later `stead up`. There is none where the distribution has no
    /// kernel for it.
    pub(crate) fn new(
        socket: VmPort,
        programs: &[&str],
        images: &[&str],
        first_command: &str,
    ) -> Option<Self> {
        let kernel_dir =
            PathBuf::from(std::env::var_os("STEAD_KERNEL").expect("`cargo xtask test` sets STEAD_KERNEL"));
        if !kernel_dir.exists() {
            println!("skipped: the distribution has no package of a kernel for virtual machines");
            return None;
        }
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
        let stead = PathBuf::from(env!("CARGO_BIN_EXE_stead"));
        for program in programs.iter().map(|name| find_in_path(name)).chain([stead]) {
            // Not at its path on the host, which the guest's own /tmp or /run could hide.
            let name = program.file_name().expect("a program's name");
            copy_program(&program, &Path::new("/bin").join(name), &rootfs);
        }
        for program in ["/sbin/mkfs.ext4", "/sbin/resize2fs"].map(Path::new) {
            copy_program(program, program, &rootfs);
        }
        for image in images {
            // Here, where it takes a moment: an emulated machine unpacks for a minute.
            let mut import = Command::new(env!("CARGO_BIN_EXE_stead"));
            import.arg("--data-dir").arg(rootfs.join("var/lib/stead")).args(["image", "import"]);
            run(import.arg(super::images::archive(image)));
        }
        fs::write(rootfs.join("etc/passwd"), "root:x:0:0::/:/bin/sh\n").expect("users");
        let substitutions = [
            ("$NAME", socket.name()),
            ("$ADDRESS", &socket.address()),
            ("$BEGIN", first_command),
            ("$UP", READY_MARKER),
            ("$LOG", LOG_PREFIX),
        ];
        let init = substitutions
            .iter()
            .fold(INIT_SCRIPT.to_owned(), |init, (word, value)| init.replace(word, value));
        let init_path = rootfs.join("sbin/init");
        fs::remove_file(&init_path).expect("a link to busybox");
        fs::write(&init_path, init).expect("a script");
        fs::set_permissions(&init_path, fs::Permissions::from_mode(0o755)).expect("a program");

        let disk = fs::File::create(dir.path().join("disk")).expect("a disk");
        disk.set_len(DISK_SIZE).expect("a sparse file");
        run(Command::new("mkfs.ext4").args(["-q", "-d"]).arg(&rootfs).arg(dir.path().join("disk")));
        fs::remove_dir_all(&rootfs).expect("the disk has them");
        Some(Self { dir, kernel_dir, socket, overlay_count: 0 })
    }

    /// Switches it on, and answers with its console and the admin's kubeconfig, if it has one, when stead is up.
    ///
    /// Dropping the console pulls the plug: what the machine had in its memory is lost, and what its disk had not
    /// synced.
    pub(crate) fn boot(&mut self) -> (StreamingCommand, String) {
        let mut qemu = self.socket.command("qemu-system-x86_64");
        // An emulator takes less time for what an older processor can, and for one alone.
        qemu.args(["-accel", "tcg", "-cpu", "Nehalem,+aes,+pclmulqdq", "-m", "2048", "-no-reboot"]);
        qemu.args(["-nodefaults", "-display", "none", "-serial", "stdio"]);
        // Emulators give all machines one hardware address: this one is made of the machine's own.
        let address = self.socket.address();
        let octets = address.split('.').map(|octet| octet.parse::<u8>().expect("an address"));
        let mac: String = octets.map(|octet| format!(":{octet:02x}")).collect();
        qemu.args(["-device", &format!("virtio-net-pci,netdev=net,romfile=,mac=52:54{mac}"), "-netdev"]);
        qemu.arg(format!("tap,id=net,ifname={},script=no,downscript=no", self.socket.name()));
        qemu.args(["-device", "virtio-blk-pci,drive=disk", "-drive"]);
        // Nobody pulls the plug of the machine that this one is emulated on: its disk need not sync.
        let file = self.add_overlay().display().to_string().replace(',', ",,");
        qemu.arg(format!("id=disk,if=none,format=qcow2,cache=unsafe,file={file}"));
        qemu.arg("-kernel").arg(self.kernel_dir.join("vmlinuz"));
        qemu.arg("-initrd").arg(self.kernel_dir.join("initrd"));
        // Nobody spies on anybody there, and what keeps them from it makes each system call dear.
        let kernel_args = "mitigations=off nopti cryptomgr.notests";
        qemu.args(["-append", &format!("{kernel_args} console=ttyS0 quiet loglevel=0 panic=-1")]);
        let console = StreamingCommand::new("a machine", qemu).with_timeout(CONSOLE_TIMEOUT);
        let lines = std::iter::repeat_with(|| console.line()).take_while(|line| line != READY_MARKER);
        let lines: Vec<String> = lines.filter(|line| !line.starts_with(LOG_PREFIX)).collect();
        let kubeconfig = lines.iter().skip_while(|line| !line.starts_with("apiVersion: "));
        (console, kubeconfig.map(String::as_str).collect::<Vec<_>>().join("\n"))
    }

    /// A new layer of its disk, for what is written from now on.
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

/// Where a program is that users call by its name.
fn find_in_path(program: &str) -> PathBuf {
    let path = std::env::var_os("PATH").expect("a PATH");
    let mut candidates = std::env::split_paths(&path).map(|dir| dir.join(program));
    candidates.find(|file| file.exists()).unwrap_or_else(|| panic!("{program} is not on the PATH"))
}

/// Installs a program at `destination` in the guest, with its shared libraries.
fn copy_program(program: &Path, destination: &Path, rootfs: &Path) {
    let output = Command::new("ldd").arg(program).output().expect("ldd runs");
    let output = String::from_utf8(output.stdout).expect("paths");
    let libraries = output.split_whitespace().filter(|word| word.starts_with('/')).map(Path::new);
    for (path, destination) in libraries.map(|path| (path, path)).chain([(program, destination)]) {
        let target = rootfs.join(destination.strip_prefix("/").expect("an absolute path"));
        fs::create_dir_all(target.parent().expect("a folder")).expect("a folder");
        copy(path, &target);
    }
}

/// Copies a file or a folder, without writing it again where that can be.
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
