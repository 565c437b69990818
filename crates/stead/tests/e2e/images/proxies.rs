//! `HTTPS_PROXY`, `HTTP_PROXY`, `NO_PROXY` and `proxy-url`. Nothing listens on ports 1 to 3 of the server's host.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::{fs, thread};

use super::{Registry, pod};
use crate::harness::{Client, Hosts, Stead, command, stead_binary};

const API: &str = "10.0.0.1:6443";
/// An address at which only the proxy reaches the API.
const PROXIED_API: &str = "10.0.0.1:1";
const DEAD: &str = "http://me:sesame@10.0.0.1:2";
const LIVE: &str = "http://me:sesame@10.0.0.1:3128";

/// Serves one client of a proxy that tunnels to the API and forwards plain HTTP to the registry.
fn serve(mut client: TcpStream, registry: &str) -> io::Result<()> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        let mut byte = [0];
        client.read_exact(&mut byte)?;
        head.push(byte[0].into());
    }
    let mut server = if !head.contains("Basic bWU6c2VzYW1l") {
        return client.write_all(b"HTTP/1.1 407 \r\ncontent-length: 0\r\n\r\n");
    } else if head.starts_with(&format!("CONNECT {PROXIED_API} ")) {
        client.write_all(b"HTTP/1.1 200 \r\n\r\n")?;
        TcpStream::connect(API)?
    } else if head.starts_with("GET ") {
        let mut server = TcpStream::connect(registry)?;
        server.write_all(head.as_bytes())?;
        server
    } else {
        return client.write_all(b"HTTP/1.1 403 \r\ncontent-length: 0\r\n\r\n");
    };
    let mut from = client.try_clone()?;
    let mut to = server.try_clone()?;
    thread::spawn(move || io::copy(&mut from, &mut to).and(to.shutdown(Shutdown::Write)));
    io::copy(&mut server, &mut client).and(client.shutdown(Shutdown::Both))
}

/// Runs a command and checks whether it succeeds, and a part of its output.
#[track_caller]
fn check(mut command: std::process::Command, variables: &[(&str, &str)], expected: Result<&str, &str>) {
    command.env_remove("NO_PROXY").env_remove("no_proxy").envs(variables.iter().copied());
    let output = command::run(&mut command);
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    let (Ok(part) | Err(part)) = expected;
    assert_eq!(output.status.success(), expected.is_ok(), "{text}");
    assert!(text.contains(part) && !text.contains("sesame"), "{text}");
}

#[test]
#[ignore = "needs root"]
fn commands_and_nodes_follow_the_proxy_settings() {
    let hosts = Hosts::new(2);
    let server = hosts.up(0, &[], &["--no-node"]);
    hosts[0].enter_network();
    let registry = Registry::start();
    let listener = TcpListener::bind("10.0.0.1:3128").expect("a port");
    let upstream = registry.host.clone();
    thread::spawn(move || {
        for client in listener.incoming().map_while(Result::ok) {
            let upstream = upstream.clone();
            thread::spawn(move || serve(client, &upstream));
        }
    });
    check_local_commands(&server, &registry);

    let dir = tempfile::tempdir().expect("a folder");
    let wrapper = dir.path().join("stead");
    let program = stead_binary();
    let script =
        format!("#!/bin/sh\nNO_PROXY=none HTTPS_PROXY={LIVE} HTTP_PROXY={LIVE} exec '{program}' \"$@\"\n");
    fs::write(&wrapper, script).expect("a script");
    fs::set_permissions(&wrapper, fs::Permissions::from_mode(0o755)).expect("a script");
    hosts[1].install(&wrapper);
    let line = server.run("node token").replace(API, PROXIED_API);
    let _node = hosts.join(1, &line, &[], &["--registry-mirror=10.0.0.1:2=http://10.0.0.1:3"]);
    server.apply(&pod("pulled", "10.0.0.1:2/library/busybox", "Always"));
    server.apply(&pod("refused", "10.0.0.1:3/app", "Always"));
    server.wait("condition=Ready", "pod/pulled");
    server.wait("jsonpath={.status.containerStatuses[0].state.waiting.message}", "pod/refused");
    check(
        server.client_command(Client::Stead, "why pod/refused"),
        &[],
        Ok("proxy http://10.0.0.1:3128 (HTTPS_PROXY)"),
    );

    let exec = |address: &str, proxy_url: &str| {
        let text = fs::read_to_string(server.kubeconfig()).expect("a kubeconfig");
        let mut config: serde_json::Value = serde_saphyr::from_str(&text).expect("YAML");
        config["clusters"][0]["cluster"]["server"] = format!("https://{address}").into();
        config["clusters"][0]["cluster"]["proxy-url"] = proxy_url.into();
        let path = dir.path().join("kubeconfig");
        fs::write(&path, config.to_string()).expect("a kubeconfig");
        let mut command = hosts[1].command(program);
        command.arg("--kubeconfig").arg(path).args(["exec", "pulled", "--", "echo", "hello"]);
        command
    };
    check(exec(PROXIED_API, ""), &[("HTTPS_PROXY", LIVE)], Ok("hello"));
    check(exec(PROXIED_API, LIVE), &[("HTTPS_PROXY", DEAD), ("NO_PROXY", "*")], Ok("hello"));
    check(exec(API, ""), &[("HTTPS_PROXY", DEAD), ("NO_PROXY", "10.0.0.0/24")], Ok("hello"));
    check(
        exec(API, ""),
        &[("HTTPS_PROXY", DEAD)],
        Err("proxy http://10.0.0.1:2 (HTTPS_PROXY): Connection refused"),
    );
    check(exec(API, ""), &[("HTTPS_PROXY", "10.0.0.1:3128")], Err("407 Proxy Authentication Required"));
    check(exec(API, ""), &[("HTTPS_PROXY", "open sesame")], Err("HTTPS_PROXY is not a valid proxy URL"));
}

fn check_local_commands(server: &Stead, registry: &Registry) {
    let stead = |line: &str| server.client_command(Client::Stead, line);
    let dead = [("HTTPS_PROXY", DEAD), ("HTTP_PROXY", DEAD)];
    let proxy_error = Err("proxy http://10.0.0.1:2 (HTTPS_PROXY): Connection refused");
    check(stead("get namespaces"), &dead, Ok("default"));
    check(stead(&format!("image pull {}/library/busybox", registry.host)), &dead, Ok("busybox"));
    check(stead("image pull 10.0.0.1:3/app"), &dead, proxy_error);
    check(
        stead("image pull 10.0.0.1:3/app"),
        &[dead[0], ("NO_PROXY", "10.0.0.1:3")],
        Err("cannot be reached: Connection refused"),
    );
    let mirrored = "image pull --registry-mirror=10.0.0.1:2=http://10.0.0.1:3 10.0.0.1:2/app";
    check(
        stead(mirrored),
        &[("HTTP_PROXY", "10.0.0.1:3128"), dead[0]],
        Err("(HTTP_PROXY): it responded with HTTP status 407"),
    );

    let list = |endpoint: &str| {
        let mut command = stead("backup ls s3://bucket");
        command.envs(
            ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "STEAD_BACKUP_PASSWORD"].map(|name| (name, "x")),
        );
        command.env("AWS_ENDPOINT_URL", endpoint);
        command
    };
    check(list("https://10.0.0.1:3"), &dead, proxy_error);
    // The registry responds with 404, like an empty bucket.
    check(list(&format!("http://{}", registry.host)), &dead, Err("no backup"));
}
