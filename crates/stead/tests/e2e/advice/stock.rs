//! Advice about the official images of databases.

use explain::Remedy;
use serde_json::{Value, json};

use super::case::{Case, claim, set};
use crate::harness::{images, until};

const SEPARATE: &str = "servers are separate databases, because nothing in the manifest sets up replication";

fn import(case: &Case<'_>, image: &str) {
    images::link_layers(image, case.stead.dir());
    case.stead.run(&format!("image import '{}'", images::archive(image).display()));
}

/// Returns a StatefulSet that runs the image's own entrypoint.
fn servers(replicas: u32, image: &str, data: &str, env: &[Value]) -> Value {
    let storage = json!({"resources": {"requests": {"storage": "1Gi"}}});
    let spec = json!({"replicas": replicas, "volumeClaimTemplates": [claim("data", storage)]});
    let mounts = json!([{"name": "data", "mountPath": data}]);
    let container = json!({"image": image, "command": null, "env": env, "volumeMounts": mounts});
    set(spec, json!({"terminationGracePeriodSeconds": 60}), container)
}

fn from_secret(variable: &str) -> Value {
    json!({"name": variable, "valueFrom": {"secretKeyRef": {"name": "login", "key": "password"}}})
}

/// Returns everything that a command prints, whatever its exit code.
fn output(case: &Case<'_>, line: &str, input: &str) -> String {
    let output = case.stead.run_with_stdin(&format!("-n {} {line}", case.namespace), input);
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

pub(super) fn separate_servers(case: &Case<'_>) {
    import(case, "redis");
    import(case, "curl");
    let manifest = servers(2, "redis:7", "/data", &[]).to_string();
    let reports = || {
        let commands = ["apply -f -", "why", "why sts/db", "status --all", "risks"];
        commands.map(|command| output(case, command, if command == commands[0] { &manifest } else { "" }))
    };
    output(case, "apply -f -", &manifest);
    case.wait_for_rollout();
    for report in reports() {
        assert!(report.contains(SEPARATE) && report.contains(" redis db-ha --apply"), "{report}");
    }
    assert_eq!(case.run("status -o jsonpath={.healthy}").trim(), "true");
    case.paste("sts/db", Remedy::NewDatabase);
    case.paste("sts/db", Remedy::DeclareSeparate);
    for report in reports() {
        assert!(!report.contains(SEPARATE), "{report}");
    }
    case.run("scale sts db db-ha --replicas=0");
}

/// Changes the example's password as advised. `login` is a script that logs in over the network with `$NEW`.
fn change_password(case: &Case<'_>, servers: &Value, login: &str) {
    let accepts = |password: &str| {
        let line = format!("-n {} exec db-0 -- env NEW={password} sh -c '{login}'", case.namespace);
        case.stead.try_run(&line).status.success()
    };
    case.run("create secret generic login --from-literal=password=swordfish");
    case.apply(servers);
    until("the server has started", || accepts("swordfish"));
    assert!(
        output(case, "status --all", "").contains("only at its first start, so after the edit run `ALTER")
    );

    case.patch("secret/login", &json!({"stringData": {"password": "changed"}}));
    let explanation = case.wait_for_explanation("sts/db", "before any restart");
    assert!(case.run("why").contains("before any restart"));
    assert!(output(case, "status --all", "").contains("may still have its old password"));
    let statement = explanation.split('`').nth(1).expect("a statement").replace("NEW_PASSWORD", "changed");
    let mut client = case.advice("sts/db", Remedy::ChangePassword);
    client.command = format!("{} <<'END'\n{statement}\nEND", client.command);
    client.paste();
    assert!(accepts("changed") && !accepts("swordfish"));

    case.paste("sts/db", Remedy::RestartRollout);
    case.wait_for_rollout();
    until("the server has restarted", || accepts("changed"));
    assert!(!case.run("why sts/db").contains("has changed"));
    case.run("scale sts db --replicas=0");
}

pub(super) fn postgres_password(case: &Case<'_>) {
    import(case, "postgres");
    let env = [from_secret("POSTGRES_PASSWORD"), json!({"name": "POSTGRES_USER", "value": "shop"})];
    let login = r#"PGPASSWORD=$NEW psql -h "$(hostname -i)" -U shop -c select"#;
    change_password(case, &servers(1, "postgres:17", "/var/lib/postgresql/data", &env), login);
}

pub(super) fn mariadb_password(case: &Case<'_>) {
    import(case, "mariadb");
    let user = json!({"name": "MARIADB_USER", "value": "shop"});
    let env = [from_secret("MYSQL_ROOT_PASSWORD"), from_secret("MARIADB_PASSWORD"), user];
    let login = r#"export MYSQL_PWD=$NEW; for user in root shop; do mariadb -h "$(hostname -i)" -u$user -e "do 1" || exit; done"#;
    change_password(case, &servers(1, "mariadb:10.11.18", "/var/lib/mysql", &env), login);
}
