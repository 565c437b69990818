//! `databases/applications.md`: each recipe runs on the host, with the values of the application's Secret.

use std::fs;

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::Value;

use super::Guide;
use crate::clients::{clients_dir, successful_stdout};
use crate::harness::{Hosts, Stead, command, until};

const PASSWORD: &str = "a@b:c/d?e#f %41";

fn value(stead: &Stead, key: &str) -> String {
    let secret: Value = serde_json::from_str(&stead.run("get secret shop-app -o json")).expect("JSON");
    let bytes = BASE64_STANDARD.decode(secret["data"][key].as_str().unwrap_or_default()).expect("Base64");
    String::from_utf8(bytes).expect("text")
}

/// Runs a script as a pod would that has the Secret. Each recipe prints 1.
fn run(hosts: &Hosts, stead: &Stead, language: &str, script: &str) -> std::process::Output {
    let dir = Guide::open("databases/applications.md").dir(stead);
    fs::write(dir.join("ca.crt"), value(stead, "ca.crt")).expect("a file");
    let entry = format!("{} {}\n", stead.field("svc/shop", ".spec.clusterIP"), value(stead, "host"));
    fs::write(dir.join("hosts"), entry).expect("a file");
    let python = clients_dir().join("drivers/bin/python");
    let mut shell = hosts[0].command("unshare");
    shell.args(["--mount", "sh", "-c", r#"mount --bind "$0" /etc/hosts && exec timeout 30 "$@" -"#]);
    shell.arg(dir.join("hosts")).arg(if language == "js" { "node".into() } else { python });
    shell.env("NODE_PATH", clients_dir().join("node/node_modules"));
    for key in ["url", "host", "port", "password"] {
        shell.env(format!("DATABASE_{}", key.to_uppercase()), value(stead, key));
    }
    let script = script.replace("/database/ca.crt", &dir.join("ca.crt").display().to_string());
    command::run_with_stdin(&mut shell, script.as_bytes())
}

/// `plaintext` is a script that connects without TLS.
fn check((app, image, section): (&str, &str, &str), flags: &str, plaintext: &str) {
    let hosts = Hosts::new(1);
    let stead = hosts.up(0, &Vec::from_iter(image.split(' ')), &[]);
    let guide = Guide::open("databases/applications.md");
    let new =
        |extra: &str| guide.shell(&stead, &format!("stead new {app} shop --replicas 1 {flags} {extra}"));
    new("--apply");
    stead.run(&format!(r#"patch secret shop-credentials -p '{{"stringData":{{"password":"{PASSWORD}"}}}}'"#));
    until("the Secret follows the password", || value(&stead, "password") == PASSWORD);
    until("the server follows the password", || {
        let query = if app == "redis" {
            "ping"
        } else if app == "postgres" {
            "-c select"
        } else {
            "-e 'do 1'"
        };
        stead.try_run(&format!("connect shop -- {query}")).status.success()
    });
    assert_eq!(value(&stead, "admin-password"), "");
    let recipes = ["js", "python"].map(|language| (language, guide.blocks(language)));
    for (language, blocks) in recipes {
        let scripts = Vec::from_iter(blocks.into_iter().filter(|(heading, _)| *heading == section));
        assert!(!scripts.is_empty(), "{section} has no recipe in {language}");
        for (_, script) in scripts {
            assert_eq!(successful_stdout(&run(&hosts, &stead, language, script)), "1\n", "{script}");
        }
    }
    assert!(!run(&hosts, &stead, "js", plaintext).status.success(), "TLS is required");

    // The data and the password survive the deletion. Redis gets plaintext only when it is created.
    assert!(new("--delete").contains("persistentvolumeclaim/data-shop-0"));
    until("the application's Secret is deleted", || {
        !stead.run("get all,secrets -o name").contains("shop-app")
    });
    if app == "redis" {
        new("--delete-data");
    }
    new("--set plaintext=true --apply");
    assert_eq!(value(&stead, "password") == PASSWORD, app != "redis");
    assert_eq!(successful_stdout(&run(&hosts, &stead, "js", plaintext)), "1\n");
    new("--delete-data");
    let remaining = || stead.run("get all,pvc,cm,secret,sa,role,rolebinding,pdb,netpol -o name");
    until("every object is deleted", || !remaining().contains("shop"));
}

const PLAINTEXT_MYSQL: &str = "const options = {uri: process.env.DATABASE_URL, allowPublicKeyRetrieval: true};
    const client = require('mysql2').createConnection(options);
    client.query('select 1 as n', (error, rows) => { if (error) throw error; console.log(rows[0].n); client.end(); });";

#[test]
#[ignore = "needs root, image timescaledb-ha"]
fn nightly_postgres() {
    let plaintext = "const pool = new (require('pg').Pool)({connectionString: process.env.DATABASE_URL});
        pool.query('select 1 as n').then(result => { console.log(result.rows[0].n); pool.end(); });";
    check(("postgres", "timescaledb-ha", "PostgreSQL"), "--memory 256Mi --set archive=off", plaintext);
}

#[test]
#[ignore = "needs root, image mysql"]
fn nightly_mysql() {
    check(("mysql", "mysql", "MySQL and MariaDB"), "--memory 512Mi", PLAINTEXT_MYSQL);
}

#[test]
#[ignore = "needs root, image mariadb"]
fn nightly_mariadb() {
    check(("mariadb", "mariadb", "MySQL and MariaDB"), "--memory 512Mi", PLAINTEXT_MYSQL);
}

#[test]
#[ignore = "needs root, image redis, image curl"]
fn redis() {
    let plaintext = "const {DATABASE_HOST: host, DATABASE_PASSWORD: password} = process.env;
        const client = new (require('ioredis'))({host, password, retryStrategy: null});
        client.incr('n').then(async n => {
          await client.config('get', 'dir').then(() => process.exit(1), () => console.log(n));
          client.disconnect();
        });";
    check(("redis", "redis curl", "Redis"), "--memory 128Mi", plaintext);
}
