//! Tests `stead user` from a second host.

use serde_json::Value;

use crate::guides::Guide;
use crate::harness::{Client, Hosts, Stead, until};

#[track_caller]
fn assert_fails(stead: &Stead, line: &str, text: &str) {
    let error = stead.expect_failure(line);
    assert!(error.contains(text), "{line}: {error}");
}

#[test]
#[ignore = "needs root"]
fn kubeconfig_works_on_another_host_until_the_user_is_removed() {
    let hosts = Hosts::new(2);
    let stead = hosts.up(0, &["busybox"], &[]);
    stead.run("create namespace shop");
    let first = stead.run("user add ann --role view -n shop");
    stead.run("run db -n shop --image busybox -- sh -c 'trap exit TERM; echo up; sleep 100000 & wait'");
    stead.wait("condition=Ready", "pod/db -n shop");
    let ann = hosts.connect(1, &first);
    for client in Client::all() {
        let output = ann.try_run_as(client, "get pods -o name");
        assert_eq!(output.stdout, b"pod/db\n", "{output:?}");
    }
    ann.run("get pods.metrics.k8s.io");
    for line in
        ["get secrets", "get pods -n default", "delete pod db", "user add bob --role view", "user rm ann"]
    {
        assert_fails(&ann, line, "Forbidden");
    }
    assert_fails(&stead, "user add ann --role edit -n shop", "user ann already exists");
    let list: Value = serde_json::from_str(&stead.run("user ls -o json")).unwrap();
    assert_eq!(["name", "namespace", "role"].map(|key| &list["items"][0][key]), ["ann", "shop", "view"]);
    assert!(stead.run("user ls").contains(list["items"][0]["expires"].as_str().unwrap()));

    let streams = [ann.follow("get pods -w -o name"), ann.follow("logs -f db")];
    assert_eq!([streams[0].line(), streams[1].line()], ["pod/db", "up"]);
    assert_eq!(stead.run("user rm ann"), "user/ann removed\n");
    assert_fails(&ann, "get pods", "Unauthorized");
    for stream in streams {
        assert_eq!(stream.remaining_lines(), [""; 0]);
    }
    let second = stead.run("user add ann --role admin -n shop");
    assert_fails(&ann, "get pods", "Unauthorized");

    std::fs::write(ann.kubeconfig(), second).unwrap();
    check_rejections(&stead, &ann);
    assert_fails(
        &ann,
        r#"run spy --image busybox --overrides '{"spec":{"hostPID":true}}'"#,
        "violates PodSecurity",
    );
    assert_fails(&ann, "label namespace shop pod-security.kubernetes.io/enforce-", "Forbidden");
    check_default_level(&stead, &ann);
    let session = ann.follow("exec db -- sh -c 'echo open; sleep 100000'");
    assert_eq!(session.line(), "open");
    let cluster_wide = stead.run("user add ann --role view -A");
    assert_fails(&stead, "user rm ann", "select one with -n");
    stead.run("user rm ann -n shop");
    assert_eq!(session.remaining_lines(), [""; 0]);

    std::fs::write(ann.kubeconfig(), cluster_wide).unwrap();
    assert_eq!(ann.run("get pods -A -o name"), "pod/db\n");
    stead.run("user rm ann");
    assert!(!stead.run("get sa,rolebindings,clusterrolebindings -A -o name").contains("stead-user-"));
    check_printed_credentials(&stead);
}

/// Checks that a namespace's admin, who cannot label it, depends on the cluster's default.
fn check_default_level(stead: &Stead, admin: &Stead) {
    let add = "user add bob --role edit --server https://api.example:443";
    stead.run("label namespace shop pod-security.kubernetes.io/enforce-");
    assert_fails(admin, add, "have an administrator run");
    stead.run("annotate namespace kube-system stead.dev/pod-security=baseline");
    until("the default applies", || admin.try_run(add).status.success());
    admin.run("user rm bob");
}

fn check_printed_credentials(stead: &Stead) {
    let shell = |line: &str| Guide::open("security/users.md").shell(stead, line);
    for command in ["user add eve --role view", "node token", "create token default"] {
        let script = format!("rm -f printed; umask 022; stead {command} > printed; stat -c %a printed");
        assert_eq!(shell(&script), "600\n", "{command}");
    }
    let printed = shell("script -qec 'stead node token' /dev/null");
    let commands: Vec<&str> =
        printed.lines().map(str::trim).filter(|line| line.starts_with("stead join")).collect();
    let joins_servers = |command: &str| {
        let id = &command.split_once("--token ").expect("a token").1[..6];
        stead
            .run(&format!("get secret bootstrap-token-{id} -n kube-system -o json"))
            .contains("auth-extra-groups")
    };
    assert_eq!(commands.len(), 2, "{printed}");
    assert!(!joins_servers(commands[0]) && !commands[0].contains("--control-plane"), "{printed}");
    assert!(joins_servers(commands[1]) && commands[1].ends_with("--control-plane"), "{printed}");
}

/// Checks that a namespace's admin can add users, and that a failed command leaves none behind.
fn check_rejections(stead: &Stead, admin: &Stead) {
    admin.run("create role reader --verb=get --resource=pods");
    for role in ["view", "reader"] {
        let config = admin.run(&format!("user add bob --role {role} --server https://api.example:443"));
        assert!(config.contains("https://api.example:443"), "{config}");
        stead.run("get pod db -n shop --as system:serviceaccount:shop:stead-user-bob");
        admin.run("user rm bob");
    }
    assert_fails(admin, "user add bob --role cluster-admin", "Forbidden");
    assert_fails(admin, "user add bob --role veiw", "veiw");
    for (arguments, text) in [
        ("add Bob --role view", "invalid user name"),
        ("add bob --role veiw", "--role \"veiw\" does not exist"),
        ("add bob --role view -n absent", "not found"),
        ("add bob --role view -A -n shop", "either -A or -n"),
        ("add bob --role view -A --ttl 1s", "less than 10 minutes"),
        ("add bob --role view --server http://a", "expected a URL"),
        ("rm default", "there is no user"),
    ] {
        assert_fails(stead, &format!("user {arguments}"), text);
    }
    assert_eq!(stead.run("user ls -o name"), "user/ann\n");
}
