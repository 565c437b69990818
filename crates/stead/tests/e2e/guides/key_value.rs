//! Tests the guides of the templates `redis` and `etcd`.

mod cluster;
mod etcd;
mod redis;

use std::time::Duration;

use serde_json::json;

use super::Guide;
use crate::examples::{Writer, assert_no_lost_writes};
use crate::harness::{Stead, poll, throttle};

const SPECIAL_PASSWORD: &str = r#"a "b" 'c' $d \e:#"#;

/// Retries a command until its output contains `expected`, whatever its exit code.
pub(super) fn wait_for_output(stead: &Stead, command: &str, expected: &str) {
    poll(|| {
        let output = stead.try_run(command);
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        if text.contains(expected) {
            return Ok(());
        }
        throttle(Duration::from_millis(500));
        Err(format!("`{command}` did not print {expected:?}: {text}"))
    });
}

fn secret(guide: &Guide, stead: &Stead, name: &str, key: &str) -> String {
    guide.shell(stead, &format!("stead get secret {name} -o jsonpath='{{.data.{key}}}' | base64 -d"))
}

/// Checks that every pod serves the new certificate. `client` is a container with curl.
fn renew_certificate(guide: &Guide, stead: &Stead, name: &str, client: &str, ports: &[u16]) {
    let certificate = || secret(guide, stead, &format!("{name}-tls"), r"tls\.crt");
    let old = certificate();
    super::reissue_certificate(stead, name);
    let new = certificate();
    assert_ne!(old, new);
    for (ordinal, port) in (0..3).flat_map(|ordinal| ports.iter().map(move |port| (ordinal, port))) {
        let url = format!("https://{name}-{ordinal}.{name}-pods:{port}");
        wait_for_output(
            stead,
            &format!("exec {client} -- curl -sk -m 9 -X QUIT -w '%{{certs}}' {url}"),
            new.trim(),
        );
    }
}

fn set_special_passwords(guide: &Guide, stead: &Stead, name: &str) {
    let patch = json!({"stringData": {"password": SPECIAL_PASSWORD, "admin-password": SPECIAL_PASSWORD}});
    std::fs::write(guide.dir(stead).join("patch.json"), patch.to_string()).expect("a file");
    guide.shell(stead, &format!("stead patch secret {name}-credentials -p \"$(cat patch.json)\""));
}

#[test]
#[ignore = "needs root"]
fn redis_keeps_writes_through_new_credentials_and_a_handover() {
    let stead = &Stead::start("guide-redis", &["redis", "curl"]);
    // An unplanned failover would take longer than the pod's deletion.
    let guide = &Guide::open("databases/redis.md")
        .replace("256Mi", "256Mi --set down-after-seconds=99 --setting maxclients=321");
    guide.run(stead, "Create");
    let client = |password: &str| {
        format!("redis-cli -e --tls --insecure --user app --pass {password} --no-auth-warning")
    };
    let start_writer = |pod: &str, password: &str| {
        let write = format!("sleep 0.2; timeout 30 {} -h cache sadd {pod} w$n", client(password));
        Writer::start(stead, pod, "redis:7.4.11", &write)
    };
    let wait_for_login = |password: &str, expected: &str| {
        for (ordinal, port) in (0..3).flat_map(|ordinal| [(ordinal, 6379), (ordinal, 26379)]) {
            wait_for_output(
                stead,
                &format!("exec cache-{ordinal} -- {} -p {port} ping", client(password)),
                expected,
            );
        }
    };
    let old_password = secret(guide, stead, "cache-credentials", "password");
    let old = start_writer("old", &old_password);
    guide.run(stead, "Change the password");
    wait_for_login("my-new-password", "PONG");
    let new = start_writer("new", "my-new-password");
    old.wait_for_ack_after(old.wait_for_ack_after(0));
    assert_no_lost_writes(old.finish(), &stead.run("connect cache -- smembers old"));
    guide.run(stead, "Revoke the old password");
    wait_for_login(&old_password, "WRONGPASS");
    renew_certificate(guide, stead, "cache", "cache-0 -c service", &[6379, 26379]);
    assert_eq!(stead.field("pod/cache-0", ".status.containerStatuses[*].restartCount"), "0 0 0");

    assert!(!stead.try_run("exec cache-0 -- redis-cli -e ping").status.success(), "plaintext is accepted");
    wait_for_output(stead, "exec new -- redis-cli --tls --insecure -h cache get greeting", "NOAUTH");
    for command in
        ["config get maxmemory", "publish __sentinel__:hello x", "-p 26379 -h localhost sentinel reset x"]
    {
        wait_for_output(stead, &format!("connect cache -- {command}"), "NOPERM");
    }
    stead.run("connect cache -- publish news x");
    assert!(stead.run("connect cache --admin -- config get maxmemory").contains("134217728"));
    assert!(stead.run("connect cache --admin -- config get maxclients").contains("321"));

    stead.run("volume snapshot sts/cache --name before");
    stead.run("delete pod cache-0");
    assert_ne!(
        stead.field("service/cache", r".spec.selector.statefulset\.kubernetes\.io/pod-name"),
        "cache-0"
    );
    new.wait_for_ack_after(new.wait_for_ack_after(0));
    println!("measured: writes to Redis paused for {:.1?}", new.longest_ack_gap());
    assert_no_lost_writes(new.finish(), &stead.run("connect cache -- smembers new"));

    set_special_passwords(guide, stead, "cache");
    wait_for_login("my-new-password", "WRONGPASS");
    for flag in ["", "--admin", "--read"] {
        wait_for_output(stead, &format!("connect cache {flag} -- get greeting"), "hello");
    }
    roll_back_across_an_election(stead);
}

/// The Sentinels' files are older than the Service afterwards, and name another primary.
fn roll_back_across_an_election(stead: &Stead) {
    stead.run("volume rollback sts/cache before --yes");
    wait_for_output(stead, "connect cache -- getset greeting hello", "hello");
    let primary = stead.field("service/cache", r".spec.selector.statefulset\.kubernetes\.io/pod-name");
    let elected =
        stead.shell(&primary, "redis-cli -s /run/redis/sentinel.sock sentinel get-master-addr-by-name cache");
    assert!(elected.starts_with(&primary), "the Service selects {primary}, and its Sentinel {elected}");
}

/// Starts a pod that is named after its user, and writes the keys `USER/wN`.
fn start_etcd_writer<'a>(stead: &'a Stead, name: &str, user: &str, password: &str) -> Writer<'a> {
    let post = format!("curl -skf -m 9 https://{name}:2379/v3");
    let write = format!(
        r#"sleep 0.5; token=$({post}/auth/authenticate -d "{{\"name\":\"{user}\",\"password\":\"{password}\"}}" |
        sed "s/.*token.: *.//; s/\".*//")
        {post}/kv/put -H "Authorization: $token" -d "{{\"key\":\"$(printf {user}/w$n | base64)\"}}""#
    );
    Writer::start(stead, user, "curlimages/curl:8.10.1", &write)
}

#[test]
#[ignore = "needs root"]
fn etcd_keeps_writes_through_new_credentials_and_scaling() {
    let stead = &Stead::start("guide-etcd", &["etcd", "busybox", "curl"]);
    let guide =
        &Guide::open("databases/etcd.md").replace("256Mi", "256Mi --set busybox-image=busybox:latest");
    guide.run(stead, "Create");
    let start_writer = |user: &str, password: &str| start_etcd_writer(stead, "store", user, password);
    let get = "exec store-0 -- etcdctl --cacert /tls/ca.crt --endpoints https://store:2379 get greeting";
    let old_password = secret(guide, stead, "store-credentials", "password");
    let old = start_writer("app", &old_password);
    guide.run(stead, "Change the password");
    let new = start_writer("app2", "my-new-password");
    old.wait_for_ack_after(old.wait_for_ack_after(0));
    assert_no_lost_writes(old.finish(), &stead.run("connect store -- get --prefix app/"));
    guide.run(stead, "Revoke the old password");
    wait_for_output(stead, &format!("{get} --user app:{old_password}"), "authentication failed");
    renew_certificate(guide, stead, "store", "app2", &[2379]);

    wait_for_output(stead, get, "user name is empty");
    wait_for_output(stead, "connect store -- user list", "permission denied");
    let responds =
        |url: &str| stead.try_run(&format!("exec app2 -- curl -skf {url}/version")).status.success();
    assert!(responds("https://store:2379") && !responds("http://store:2379"));
    wait_for_output(
        stead,
        "exec app2 -- curl -sk https://store:2379/metrics",
        "quota_backend_bytes 1.34217728e+08",
    );
    wait_for_output(stead, "new etcd store --replicas 1", "no quorum to remove the others");

    guide.run(stead, "Scale");
    new.wait_for_ack_after(new.wait_for_ack_after(0));
    assert_no_lost_writes(new.finish(), &stead.run("connect store -- get --prefix app2/"));
    assert_eq!(stead.run("connect store -- member list").lines().count(), 3);
    guide.run(stead, "Free space");

    stead.run(r#"patch secret store-credentials -p '{"data": {"password": null}}'"#);
    wait_for_output(stead, "logs store-0 -c manage", "its key password is empty");
    wait_for_output(stead, &format!("{get} --user app2:my-new-password"), "hello");

    set_special_passwords(guide, stead, "store");
    wait_for_output(stead, &format!("{get} --user app2:my-new-password"), "authentication failed");
    wait_for_output(stead, "connect store -- get greeting", "hello");
    wait_for_output(stead, "connect store --admin -- user list", "root");
}
