//! Tests of `run`, `debug` and `proxy`.

use std::collections::BTreeSet;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::harness::{Buffer, Stead};

#[tokio::test]
async fn a_pod_is_made_from_flags_with_its_service() {
    let stead = Stead::start().await;
    let output =
        stead.ok("run web --image=busybox --port=80 --expose --env=A=b=c --labels=app=web -- -f /x").await;
    assert_eq!(output, "service/web created\npod/web created\n");
    let container = "{.spec.containers[0].args} {.spec.containers[0].env[0].value} {.metadata.labels.app}";
    let output = stead.run(&["get", "pod", "web", "-o", &format!("jsonpath={container}")]).await;
    assert_eq!(output.out, r#"["-f","/x"] b=c web"#);
    assert_eq!(
        stead.ok("get service web -o jsonpath={.spec.selector.app}:{.spec.ports[0].port}").await,
        "web:80"
    );
    let created = stead
        .ok("run x --image=a --command --dry-run=client -o jsonpath={.spec.containers[0].command} -- b")
        .await;
    assert_eq!(created, r#"["b"]"#);
    assert_eq!(
        stead.fails("run x --image=a --rm").await,
        "error: --rm should only be used for attached containers: add -i or --attach\n"
    );
    assert_eq!(
        stead.fails("run x --image=a --env=A").await,
        "error: invalid env \"A\": write --env=KEY=VALUE\n"
    );
}

/// Writes the status of a single-container pod, as its node would.
async fn set_status(stead: &Stead, pod: &str, phase: &str, restarts: i32, state: &str) {
    let status = format!(
        "{{\"status\":{{\"phase\":\"{phase}\",\"containerStatuses\":[{{\"name\":\"{pod}\",\"image\":\"a\",\
         \"imageID\":\"a\",\"ready\":false,\"restartCount\":{restarts},\"state\":{state}}}]}}}}"
    );
    stead.ok(&format!("patch pod {pod} --subresource=status --type=merge -p {status}")).await;
}

const RUNNING: &str = "{\"running\":{\"startedAt\":\"2026-01-01T00:00:00Z\"}}";
/// An override that binds the pod to a node.
const ON_A_NODE: &str = "{\"spec\":{\"nodeName\":\"n1\"}}";

#[tokio::test]
async fn attach_prints_earlier_output() {
    let stead = Stead::start().await;
    let script = async {
        stead.ok("wait --for=create pod/web --timeout=30s").await;
        set_status(&stead, "web", "Running", 0, RUNNING).await;
    };
    let args = ["run", "web", "--image=a", "--attach", "--overrides", ON_A_NODE];
    let ran = stead.run_concurrently(&args, &Buffer::default(), script).await;
    assert_eq!((ran.out.as_str(), ran.code), ("web of web tail None\njoined\n", 0), "{ran:?}");
}

#[tokio::test]
async fn prints_output_of_container_that_exits_before_attach() {
    let stead = Stead::start().await;
    let out = Buffer::default();
    let script = async {
        stead.ok("wait --for=create pod/gone --timeout=30s").await;
        set_status(&stead, "gone", "Running", 0, RUNNING).await;
        out.wait_for("gone of gone").await;
        let ended = "{\"terminated\":{\"exitCode\":3,\"reason\":\"Error\"}}";
        set_status(&stead, "gone", "Failed", 0, ended).await;
    };
    let args = ["run", "gone", "--image=a", "--attach", "--restart=Never", "--overrides", ON_A_NODE];
    let ran = stead.run_concurrently(&args, &out, script).await;
    assert_eq!((ran.out.as_str(), ran.code), ("gone of gone tail None\n", 3), "{ran:?}");
}

#[tokio::test]
async fn followed_log_keeps_unterminated_last_line() {
    let stead = Stead::start().await;
    stead.run(&["run", "cut", "--image=a", "--overrides", ON_A_NODE]).await;
    set_status(&stead, "cut", "Running", 0, RUNNING).await;
    let out = Buffer::default();
    let script = async {
        set_status(&stead, "cut", "Running", 1, RUNNING).await;
        out.wait_for("\n").await;
        set_status(&stead, "cut", "Succeeded", 1, "{\"waiting\":{}}").await;
    };
    let ran = stead.run_concurrently(&["logs", "-f", "cut"], &out, script).await;
    assert_eq!((ran.out.as_str(), ran.code), ("cut of cut tail None\ncut of cut tail None", 0), "{ran:?}");
}

#[tokio::test]
async fn a_container_for_debugging_gets_a_name_that_is_free() {
    let stead = Stead::start().await;
    stead.ok("run web --image=busybox").await;
    for name in ["debugger-1", "debugger-2"] {
        let ran = stead.run(&["debug", "web", "--image=busybox", "--target=web", "--", "sh"]).await;
        assert_eq!((ran.code, ran.err), (0, format!("Defaulting debug container name to {name}.\n")));
    }
    let names = stead.ok("get pod web -o jsonpath={.spec.ephemeralContainers[*].name}").await;
    assert_eq!(names.split(' ').collect::<BTreeSet<_>>(), BTreeSet::from(["debugger-1", "debugger-2"]));
    let first = "{.spec.ephemeralContainers[0].targetContainerName} \
                 {.spec.ephemeralContainers[0].securityContext.capabilities.add[0]}";
    let output = stead.run(&["get", "pod", "web", "-o", &format!("jsonpath={first}")]).await;
    assert_eq!(output.out, "web SYS_PTRACE");
}

#[tokio::test]
async fn proxy_needs_no_client_certificate() {
    let stead = Stead::start().await;
    let out = Buffer::default();
    let request = async |address: &str, request: &str| {
        let mut connection = TcpStream::connect(address).await.expect("a connection");
        connection.write_all(request.as_bytes()).await.expect("sent");
        let mut response = String::new();
        connection.read_to_string(&mut response).await.expect("an answer");
        response
    };
    let script = async {
        let output = out.wait_for("\n").await;
        let address = output.trim().strip_prefix("Starting to serve on ").expect("an address");
        let get = |path: &str, host: &str| {
            format!("GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n")
        };
        let response = request(address, &get("/api/v1/namespaces/default?pretty=false", "localhost:1")).await;
        assert!(
            response.starts_with("HTTP/1.1 200 OK") && response.contains("\"name\":\"default\""),
            "{response}"
        );
        let response = request(address, &get("/api/v1/namespaces", "example.com")).await;
        assert!(response.starts_with("HTTP/1.1 403 Forbidden"), "{response}");
        let created = r#"{"metadata":{"name":"a"}}"#;
        let post = format!(
            "POST /api/v1/namespaces/default/configmaps HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\
             Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{created}",
            created.len()
        );
        let response = request(address, &post).await;
        assert!(response.starts_with("HTTP/1.1 201 Created"), "{response}");
    };
    stead.during(&["proxy", "--port=0"], &out, script).await;
}

#[tokio::test]
async fn a_job_is_made_from_flags_or_from_a_cron_job() {
    let stead = Stead::start().await;
    assert_eq!(stead.ok("create job once --image=busybox -- echo hello").await, "job.batch/once created\n");
    let command = "get job once -o jsonpath={.spec.template.spec.containers[0].command}";
    assert_eq!(stead.ok(command).await, r#"["echo","hello"]"#);
    let created =
        stead.run(&["create", "cronjob", "nightly", "--image=busybox", "--schedule=0 3 * * *"]).await;
    assert_eq!(created.out, "cronjob.batch/nightly created\n", "{created:?}");
    stead.ok("create job now --from=cj/nightly").await;
    let owner =
        "get job now -o jsonpath={.metadata.ownerReferences[0].kind}/{.metadata.ownerReferences[0].name}";
    assert_eq!(stead.ok(owner).await, "CronJob/nightly");
    assert_eq!(
        stead.fails("create job now --from=nightly").await,
        "error: \"nightly\" is not a CronJob: use --from=cronjob/NAME\n"
    );
}
