//! Tests that the UI agrees with `stead status` and `stead logs` while pods fail, stead restarts and a user is removed.

use super::run_script;
use crate::harness::{Hosts, StreamingCommand};

const UI: &str = "ui --no-browser --listen=127.0.0.1:0";

#[test]
#[ignore = "needs root, Chromium"]
fn findings_and_logs_agree_with_the_commands() {
    let hosts = Hosts::new(2);
    let mut stead = hosts.up(0, &["busybox"], &["--alert-delay", "2s"]);
    stead.apply(include_str!("../../../../../ui/test/browser/truth.yaml"));
    let administrator = hosts.connect(1, &std::fs::read_to_string(stead.kubeconfig()).expect("a kubeconfig"));
    let viewer_kubeconfig = administrator.dir().join("eve");
    std::fs::write(&viewer_kubeconfig, stead.run("user add eve --role view -n default")).expect("written");
    let administrator_ui = administrator.follow(UI);
    let browser_host = &hosts[1];
    let mut viewer = browser_host.command(browser_host.binary());
    viewer.args(UI.split(' ')).arg("--kubeconfig").arg(&viewer_kubeconfig);
    let viewer_ui = StreamingCommand::new(UI, viewer);
    let arguments = [
        administrator_ui.line(),
        viewer_ui.line(),
        browser_host.binary().display().to_string(),
        administrator.kubeconfig().display().to_string(),
    ];
    std::thread::scope(|scope| {
        scope.spawn(|| run_script("truth.mjs", browser_host, &arguments.each_ref().map(String::as_str)));
        stead.wait("create", "configmap/log-is-open");
        stead.stop();
        stead.up();
        stead.wait_for_pod_ready("counter-0");
        stead.shell("counter-0", "touch /data/restarted");
    });
}
