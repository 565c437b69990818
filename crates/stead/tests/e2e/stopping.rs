//! How stead is ended, and what it tells whoever manages it.

mod order;
mod refused_starts;

use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use crate::harness::{PATIENCE, REST, Stead};

#[test]
fn stop_ends_stead_and_leaves_pods_running_and_down_ends_them_too() {
    let mut stead = Stead::start("stopping", &["busybox"]);
    stead.apply(&format!(
        "{{apiVersion: v1, kind: Pod, metadata: {{name: p}}, spec: {{terminationGracePeriodSeconds: 1, \
         containers: [{{name: main, image: busybox, command: [sh, -c, \"{REST}\"]}}]}}}}\n"
    ));
    stead.wait("condition=Ready", "pod/p");
    let container = |stead: &Stead| stead.field("pod p", ".status.containerStatuses[0].containerID");
    let before = container(&stead);
    let dir = stead.dir().canonicalize().expect("a data directory").display().to_string();
    let up = cli::command_line("up", dir.as_ref());
    assert_eq!(
        stead.stop_by("stop"),
        format!("stead has stopped, and its pods run on; `{up}` starts it again\n")
    );
    assert_eq!(stead.run("stop"), format!("stead does not run in {dir}\n"));
    let error = stead.fails("volume snapshot data");
    assert_eq!(error, format!("stead: stead is not running: start it with `{up}` first\n"));
    stead.up();
    assert_eq!(container(&stead), before);
    assert_eq!(
        stead.stop_by("down"),
        format!("stopped pod default/p\nstead is down; state and volumes stay in {dir}\n")
    );
    let error = stead.fails("--data-dir /no/such/place stop");
    assert!(
        error.starts_with("stead: there is no data directory /no/such/place: name the right one"),
        "{error}"
    );
}

#[test]
fn a_service_manager_hears_when_stead_is_ready_and_when_it_stops() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("notify");
    let name = format!("stead-test-{}", std::process::id());
    let places = [
        (path.display().to_string(), SocketAddr::from_pathname(&path)),
        (format!("@{name}"), SocketAddr::from_abstract_name(&name)),
    ];
    let mut stead = Stead::start_with("notify", &[], &["--no-node"]);
    for (place, address) in places {
        stead.stop();
        let manager = UnixDatagram::bind_addr(&address.expect("an address")).expect("a socket");
        manager.set_read_timeout(Some(Duration::from_secs(PATIENCE))).expect("a timeout");
        let hears = || {
            let mut text = [0; 1024];
            let length = manager.recv(&mut text).expect("a message");
            String::from_utf8_lossy(&text[..length]).into_owned()
        };
        stead.set_variables([("NOTIFY_SOCKET", place)]);
        stead.up();
        let ready = hears();
        assert!(ready.starts_with("READY=1\nSTATUS=The API answers at https://127.0.0.1:"), "{ready}");
        stead.stop_by("stop");
        assert_eq!(hears().lines().next(), Some("STOPPING=1"));
        // One that hears nothing any more keeps nobody from starting.
        drop(manager);
        stead.up();
    }
}
