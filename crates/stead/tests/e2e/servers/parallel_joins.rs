//! Servers that join at the same time, as a configuration management tool starts them.

use super::healthy_leader;
use crate::harness::Hosts;

#[test]
#[ignore = "needs root"]
fn two_servers_can_join_a_standalone_server_at_once() {
    let hosts = &Hosts::new(3);
    let a = hosts.up(0, &[], &["--links=vxlan"]);
    let line = &format!("{} --control-plane", a.run("node token").trim_end());
    let _joined = std::thread::scope(|scope| {
        let joins = [1, 2].map(|host| scope.spawn(move || hosts.join(host, line, &[], &[])));
        joins.map(|join| join.join().expect("the server joins"))
    });
    healthy_leader(&a);
    a.run("get storageclass standby");
}
