//! Containers that end, or do not come to start.

use serde_json::{Value, json};

use super::{after, container, go_on, moment, warning, why, why_with};

#[test]
fn a_set_waits_for_a_pod_in_a_crash_loop() {
    let mut sim = after("set replicas=3\n ready web-0");
    container(
        &mut sim,
        "web-1",
        &json!({
            "restartCount": 3, "state": {"waiting": {"reason": "CrashLoopBackOff",
                "message": "back-off 1m20s restarting failed container=web pod=web-1_default(1)"}},
            "lastState": {"terminated": {"exitCode": 1, "reason": "Error", "finishedAt": moment(0),
                "message": "Error: Database is uninitialized\nand superuser password is not specified.\n"}},
        }),
    );
    sim.tick(12);
    insta::assert_snapshot!(why(&sim, "statefulset/web"), @r#"
    statefulset/web: web-2 waits until web-1 is Ready (waiting for 12s)
    └ pod/web-1 is not Ready
      └ container web is in CrashLoopBackOff (3 restarts, next in 68 s)
        └ container web ended with exit code 1 (Error) 12s ago
            Error: Database is uninitialized
            and superuser password is not specified.
        → read its log: stead logs web-1 -c web --previous
    "#);
}

#[test]
fn a_container_that_takes_too_much_memory_says_how_much_it_may_have() {
    let mut sim = after("set replicas=1");
    container(
        &mut sim,
        "web-0",
        &json!({"restartCount": 2, "state": {"waiting": {"reason": "CrashLoopBackOff"}},
            "lastState": {"terminated": {"exitCode": 137, "reason": "OOMKilled"}},
            "resources": {"limits": {"memory": "64Mi"}}}),
    );
    insta::assert_snapshot!(why(&sim, "pods/web-0"), @r#"
    pod/web-0 is not Ready
    └ container web is in CrashLoopBackOff (2 restarts)
      └ container web ended with exit code 137 (OOMKilled)
        → it needs more memory: raise resources.limits.memory (now 64Mi)
    "#);
}

#[test]
fn a_program_that_is_not_in_the_image_is_told_apart_from_one_that_fails() {
    let mut sim = after("set replicas=1");
    let said = r#"exec: "psotgres": executable file not found in $PATH"#;
    let ended = json!({"terminated": {"exitCode": 128, "reason": "StartError", "message": said}});
    container(&mut sim, "web-0", &json!({"state": ended}));
    insta::assert_snapshot!(why(&sim, "pod/web-0"), @r#"
    pod/web-0 is not Ready
    └ container web ended with exit code 128 (StartError)
        exec: "psotgres": executable file not found in $PATH
      → name a program that the image has, in the container's command, or use another image
    "#);
}

#[test]
fn what_ended_a_container_leads_to_what_to_do() {
    let advice = |reason: &str, exit_code: i32, said: &str| {
        let mut sim = after("set replicas=1");
        let ended = json!({"exitCode": exit_code, "reason": reason, "message": said});
        container(&mut sim, "web-0", &json!({"state": {"terminated": ended}}));
        let told = why(&sim, "pod/web-0");
        told.lines().find_map(|line| line.trim().strip_prefix("→ ")).unwrap_or_default().to_owned()
    };
    assert_eq!(
        advice("StartError", 128, "exec: \"/run.sh\": permission denied"),
        "make the file executable (of a ConfigMap or Secret: defaultMode: 0755 of its volume), or run it by its \
         interpreter: command: [sh, FILE]"
    );
    assert_eq!(
        advice("Error", 1, "could not write: No space left on device"),
        "check the usage of the container's volumes, of /dev/shm and of the node's disk"
    );
    assert_eq!(
        advice("Completed", 0, ""),
        "it has not failed, but come to its end: give it a command that goes on running"
    );
    assert_eq!(
        advice("Error", 127, ""),
        "a command was not found, or may not be run: correct the container's command or args"
    );
    assert_eq!(advice("Error", 1, "no idea"), "");
}

#[test]
fn what_a_node_says_with_its_cause_needs_no_more_words() {
    let mut sim = after("set replicas=1");
    let said = "exec: \"/run.sh\": no such file or directory: its first line names the interpreter /opt/ruby, which the \
                image does not have";
    let ended = json!({"terminated": {"exitCode": 128, "reason": "StartError", "message": said}});
    let status =
        json!({"restartCount": 2, "state": {"waiting": {"reason": "CrashLoopBackOff"}}, "lastState": ended});
    container(&mut sim, "web-0", &status);
    insta::assert_snapshot!(why(&sim, "pod/web-0"), @r#"
    pod/web-0 is not Ready
    └ container web is in CrashLoopBackOff (2 restarts)
      └ container web ended with exit code 128 (StartError)
          exec: "/run.sh": no such file or directory: its first line names the interpreter /opt/ruby, which the image does not have
    "#);
}

#[test]
fn a_container_that_may_not_run_as_root_says_how_it_may() {
    let mut sim = after("set replicas=1");
    let waiting = json!({"reason": "CreateContainerConfigError",
        "message": "container has runAsNonRoot and image will run as root (pod: \"web-0_default(1)\", container: web)"});
    container(&mut sim, "web-0", &json!({"state": {"waiting": waiting}}));
    insta::assert_snapshot!(why(&sim, "pod/web-0"), @r#"
    pod/web-0 is not Ready
    └ container web cannot be created (CreateContainerConfigError)
        container has runAsNonRoot and image will run as root (pod: "web-0_default(1)", container: web)
      → name a user that is not root (securityContext.runAsUser), or take runAsNonRoot off
    "#);
}

#[test]
fn a_container_that_runs_again_after_a_crash_says_how_it_ended_before() {
    let mut sim = after("set replicas=1");
    container(
        &mut sim,
        "web-0",
        &json!({"restartCount": 2, "state": {"running": {"startedAt": moment(20)}},
            "lastState": {"terminated": {"exitCode": 139, "reason": "Error", "startedAt": moment(5),
                "finishedAt": moment(10), "message": "segmentation fault in plugin.so"}}}),
    );
    sim.tick(25);
    insta::assert_snapshot!(why(&sim, "pod/web-0"), @r#"
    pod/web-0 is not Ready
    └ container web has run for 5 s, but its node has not reported it ready yet
      └ it was restarted 2 times
        └ container web ended with exit code 139 (SIGSEGV) 15s ago
            segmentation fault in plugin.so
    "#);
}

#[test]
fn a_container_that_its_liveness_probe_stops_says_so_and_what_the_probe_found() {
    let mut sim = after("set replicas=1");
    sim.edit("Pod", "web-0", |pod| {
        pod["spec"]["containers"][0]["livenessProbe"] =
            json!({"httpGet": {"path": "/healthz", "port": 8080}});
    });
    let ended = json!({"terminated": {"exitCode": 143, "reason": "Error", "startedAt": moment(0),
        "finishedAt": moment(30)}});
    container(
        &mut sim,
        "web-0",
        &json!({"restartCount": 1, "state": {"waiting": {"reason": "CrashLoopBackOff"}}, "lastState": ended}),
    );
    sim.tick(40);
    let event = |container: &str, second: i64, reason: &str, message: &str| {
        super::warning(&format!("Pod/web-0 of {container}"), second, reason, message)
    };
    let events = json!([
        event("web", 29, "Unhealthy", "Liveness probe failed: HTTP probe failed with statuscode: 500"),
        event("sidecar", 29, "Unhealthy", "Liveness probe failed: command exited with 1: "),
        event("web", 30, "Killing", "Container web failed liveness probe, will be restarted"),
    ]);
    insta::assert_snapshot!(why_with(&sim, "pod/web-0", events), @r#"
    pod/web-0 is not Ready
    └ container web is in CrashLoopBackOff (1 restart)
      └ container web ended with exit code 143 (SIGTERM) 10s ago
        └ it was stopped because it failed its liveness probe (httpGet /healthz on port 8080)
            HTTP probe failed with statuscode: 500
      → read its log: stead logs web-0 -c web --previous
    "#);
}

#[test]
fn a_crash_is_not_blamed_on_a_probe_that_stopped_an_earlier_run() {
    let mut sim = after("set replicas=1");
    let ended = json!({"terminated": {"exitCode": 1, "reason": "Error", "startedAt": moment(60),
        "finishedAt": moment(61), "message": "cannot open the database"}});
    container(
        &mut sim,
        "web-0",
        &json!({"restartCount": 2, "state": {"waiting": {"reason": "CrashLoopBackOff"}}, "lastState": ended}),
    );
    sim.tick(65);
    let events = json!([super::warning(
        "Pod/web-0",
        30,
        "Killing",
        "Container web failed liveness probe, will be restarted"
    ),]);
    insta::assert_snapshot!(why_with(&sim, "pod/web-0", events), @r#"
    pod/web-0 is not Ready
    └ container web is in CrashLoopBackOff (2 restarts)
      └ container web ended with exit code 1 (Error) 4s ago
          cannot open the database
      → read its log: stead logs web-0 -c web --previous
    "#);
}

#[test]
fn init_containers_hold_the_pod_until_they_are_done() {
    let mut sim = after("set replicas=1");
    sim.edit("Pod", "web-0", |pod| {
        pod["spec"]["initContainers"] = json!([{"name": "fetch"}, {"name": "migrate"}]);
    });
    let status = |name: &str, state: Value| json!({"name": name, "image": "web:1", "imageID": "", "ready": false, "restartCount": 0, "state": state});
    let done = json!({"terminated": {"exitCode": 0, "reason": "Completed"}});
    let running = json!({"running": {"startedAt": moment(0)}});
    let waiting = json!({"waiting": {"reason": "PodInitializing"}});
    sim.pod_status(
        "web-0",
        &json!({"phase": "Pending", "containerStatuses": [status("web", waiting)],
            "initContainerStatuses": [status("fetch", done), status("migrate", running)]}),
    );
    sim.tick(40);
    insta::assert_snapshot!(why(&sim, "pod/web-0"), @r#"
    pod/web-0 is not Ready
    └ init container migrate has not finished yet; it has run for 40s
      → see what it does: stead logs web-0 -c migrate
    "#);
}

#[test]
fn an_update_that_cannot_go_on_comes_with_the_way_back() {
    let mut sim = after("set replicas=2\n ready web-0\n ready web-1\n image web:2\n finish web-1");
    let waiting = json!({"reason": "ImagePullBackOff", "message": "Back-off pulling image \"web:2\": Failed to pull \
        image \"web:2\": cannot pull docker.io/library/web:2: docker.io has no such image; check the name and the tag"});
    container(&mut sim, "web-1", &json!({"image": "web:2", "state": {"waiting": waiting}}));
    insta::assert_snapshot!(why(&sim, "sts/web"), @r"
    statefulset/web waits until web-1 is Ready
    └ pod/web-1 is not Ready
      └ container web has no image (ImagePullBackOff)
          cannot pull docker.io/library/web:2: docker.io has no such image
        → check the name and the tag web:2
        → name another: stead set image sts/web web=IMAGE
        → or import it on the node: stead image import FILE
    → or go back: stead rollout undo sts/web
    statefulset/web: web-0 is updated once web-1 is available
    ");
    // The template before does not help if it asks for the same image.
    let set = sim.get("StatefulSet", "default", "web").expect("the set");
    let revision = set["status"]["currentRevision"].as_str().expect("a name").to_owned();
    for (image, has_way_back) in [("web:2", false), ("web:1", true)] {
        sim.edit("ControllerRevision", &revision, |revision| {
            revision["data"]["spec"]["template"]["spec"]["containers"][0]["image"] = image.into();
        });
        assert_eq!(why(&sim, "sts/web").contains("rollout undo"), has_way_back, "{image}");
    }
    go_on(&mut sim, "image web:1");
    insta::assert_snapshot!(why(&sim, "sts/web"), @r#"
    statefulset/web waits until web-1 is gone, which is terminating
    └ pod/web-1 is terminating and was to stop at once, less than a second ago
    "#);
}

#[test]
fn a_pod_of_a_template_that_was_replaced_may_be_made_anew() {
    let sim = after("set replicas=2\n ready web-0\n ready web-1\n image web:2\n finish web-1\n image web:3");
    insta::assert_snapshot!(why(&sim, "sts/web"), @r"
    statefulset/web waits until web-1 is Ready
    └ pod/web-1 is being started by node node-a
    → or recreate it from the newest template: stead delete pod web-1
    statefulset/web: web-0 is updated once web-1 is available
    ");
}

#[test]
fn a_container_that_its_post_start_hook_stops_is_not_said_to_have_failed_a_probe() {
    let mut sim = after("set replicas=1");
    let ended = json!({"terminated": {"exitCode": 143, "reason": "Error", "startedAt": moment(0),
        "finishedAt": moment(3)}});
    container(
        &mut sim,
        "web-0",
        &json!({"restartCount": 1, "state": {"waiting": {"reason": "CrashLoopBackOff"}}, "lastState": ended}),
    );
    sim.tick(5);
    let said = "PostStartHook failed: container web: command exited with 3";
    let events = json!([
        super::warning("Pod/web-0", 2, "FailedPostStartHook", said),
        super::warning(
            "Pod/web-0",
            2,
            "Killing",
            "Container web failed its postStart hook, will be restarted"
        ),
    ]);
    insta::assert_snapshot!(why_with(&sim, "pod/web-0", events), @r#"
    pod/web-0 is not Ready
    └ container web is in CrashLoopBackOff (1 restart)
      └ container web ended with exit code 143 (SIGTERM) 2s ago
        └ it was stopped because its postStart hook failed
            command exited with 3
      → read its log: stead logs web-0 -c web --previous
    "#);
}

#[test]
fn containers_that_wait_for_an_init_container_have_no_trouble_of_their_own() {
    let mut sim = after("set replicas=1");
    sim.edit("Pod", "web-0", |pod| {
        pod["spec"]["initContainers"] = json!([{"name": "fetch"}, {"name": "migrate"}]);
    });
    let status = |name: &str, state: Value| json!({"name": name, "image": "web:1", "imageID": "", "ready": false, "restartCount": 4, "state": state});
    let crashes = json!({"waiting": {"reason": "CrashLoopBackOff"}});
    let waiting = json!({"waiting": {"reason": "PodInitializing"}});
    sim.pod_status(
        "web-0",
        &json!({"phase": "Pending", "containerStatuses": [status("web", waiting.clone())],
            "initContainerStatuses": [status("fetch", crashes), status("migrate", waiting)]}),
    );
    let event = super::warning("Pod/web-0", 0, "BackOff", "Back-off restarting failed container fetch");
    insta::assert_snapshot!(why_with(&sim, "pod/web-0", json!([event])), @r#"
    pod/web-0 is not Ready
    └ container fetch is in CrashLoopBackOff (4 restarts)
      → read its log: stead logs web-0 -c fetch --previous
    "#);
}

#[test]
fn a_pod_that_runs_without_its_port_of_the_host_says_so() {
    let mut sim = after("set replicas=1\n ready web-0");
    sim.tick(60);
    let taken =
        super::warning("Pod/web-0", 0, "PortTaken", "port 8080/TCP is taken by a process of this machine");
    insta::assert_snapshot!(why_with(&sim, "pod/web-0", json!([taken])), @r"
    pod/web-0 is Running and Ready, but 60s ago one of its hostPorts was taken
      port 8080/TCP is taken by a process of this machine
    → choose another hostPort
    → or find and stop the process that has it: ss -ltnup
    ");
}

#[test]
fn what_keeps_a_container_that_has_ended_from_starting_again_is_told() {
    let mut sim = after("set replicas=1");
    let end = json!({"exitCode": 255, "reason": "Unknown", "finishedAt": moment(10)});
    container(&mut sim, "web-0", &json!({"state": {"terminated": end}}));
    sim.tick(20);
    let failed = |second| json!([warning("Pod/web-0", second, "FailedMount", "the device is not there")]);
    insta::assert_snapshot!(why_with(&sim, "pod/web-0", failed(12)), @r#"
    pod/web-0 is not Ready
    └ container web cannot start again; its node reports FailedMount
        the device is not there
      └ container web ended with exit code 255 (Unknown) 10s ago
    "#);
    insta::assert_snapshot!(why_with(&sim, "pod/web-0", failed(5)), @r#"
    pod/web-0 is not Ready
    └ container web ended with exit code 255 (Unknown) 10s ago
    "#);
}
