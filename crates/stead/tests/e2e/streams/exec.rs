//! Tests `exec` and `cp`.

use super::*;

#[test]
#[ignore = "needs root"]
fn exec_forwards_exit_code_and_output() {
    let fixture = TestNamespace::new("streams-exec");
    start(&fixture, pod("p", IDLE_SCRIPT, json!({})));
    for client in StreamClient::all() {
        let result = client.run_with_stdin(&fixture, "exec p -- sh -c 'echo out; echo err >&2; exit 7'", b"");
        assert_eq!(result.status.code(), Some(7), "{client:?}: {}", text(&result.stderr));
        assert_eq!(text(&result.stdout), "out\n", "{client:?}");
        assert!(text(&result.stderr).starts_with("err\n"), "{client:?}: {}", text(&result.stderr));
        let result = client.run_with_stdin(&fixture, "exec p -- nothing", b"");
        assert_eq!(result.status.code(), Some(1), "{client:?}");
        assert!(text(&result.stderr).contains("nothing"), "{client:?}: {}", text(&result.stderr));
    }
}

#[test]
#[ignore = "needs root"]
fn exec_round_trips_binary_data() {
    let fixture = TestNamespace::new("streams-bytes");
    start(&fixture, pod("p", IDLE_SCRIPT, json!({})));
    // More than all intermediate buffers hold, so the client must read while it writes.
    let sent = pseudo_random_bytes(32 << 20);
    for client in StreamClient::all() {
        let result = client.run_with_stdin(&fixture, "exec -i p -- cat", &sent);
        assert!(result.status.success(), "{client:?}: {}", text(&result.stderr));
        assert!(
            result.stdout == sent,
            "{client:?}: {} of {} bytes came back the same",
            result.stdout.len(),
            sent.len()
        );
    }
}

#[test]
#[ignore = "needs root"]
fn files_are_copied_both_ways() {
    let fixture = TestNamespace::new("streams-cp");
    start(&fixture, pod("p", IDLE_SCRIPT, json!({})));
    let dir = tempfile::tempdir().expect("a folder");
    let source = dir.path().join("here");
    let downloaded = dir.path().join("back");
    let sent = pseudo_random_bytes(4 << 20);
    std::fs::write(&source, &sent).expect("written");
    for client in StreamClient::all() {
        let copied = client.run_with_stdin(&fixture, &format!("cp '{}' p:/tmp/there", source.display()), b"");
        assert!(copied.status.success(), "{client:?}: {}", text(&copied.stderr));
        let copied =
            client.run_with_stdin(&fixture, &format!("cp p:/tmp/there '{}'", downloaded.display()), b"");
        assert!(copied.status.success(), "{client:?}: {}", text(&copied.stderr));
        assert!(
            std::fs::read(&downloaded).expect("a file") == sent,
            "{client:?}: the file came back different"
        );
        std::fs::remove_file(&downloaded).expect("removed");
    }
}

#[test]
#[ignore = "needs root"]
fn directories_are_copied_as_by_kubectl() {
    let fixture = TestNamespace::new("streams-cp-dirs");
    start(&fixture, pod("p", IDLE_SCRIPT, json!({})));
    for client in StreamClient::all() {
        let run = |line: &str| {
            let result = client.run_with_stdin(&fixture, line, b"");
            assert!(result.status.success(), "{client:?}: {line}: {}", text(&result.stderr));
        };
        let dir = tempfile::tempdir().expect("a folder");
        let local = dir.path().display();
        std::fs::create_dir_all(dir.path().join("site/css")).expect("a folder");
        std::fs::write(dir.path().join("site/css/a"), "a").expect("written");
        run("exec p -- sh -c 'rm -rf /tmp/t; mkdir -p /tmp/t/dot /tmp/t/slash /tmp/t/plain'");
        for (from, to) in [("site/.", "dot"), ("site/", "slash/"), ("site", "plain"), ("site/.", "new")] {
            run(&format!("cp '{local}/{from}' p:/tmp/t/{to}"));
        }
        run("exec p -- sh -c 'cd /tmp/t && cat dot/css/a slash/site/css/a plain/site/css/a new/css/a'");
        for (index, from) in ["dot", "dot/", "dot/."].iter().enumerate() {
            let existing = dir.path().join(index.to_string());
            std::fs::create_dir(&existing).expect("a folder");
            for to in [existing.join("new"), existing] {
                run(&format!("cp p:/tmp/t/{from} '{}'", to.display()));
                assert!(to.join("css/a").is_file(), "{client:?}: {from} to {}", to.display());
            }
        }
    }
}
