//! `events --watch`.

use super::harness::{Buffer, Stead};

#[tokio::test]
async fn watch_uses_the_output_format() {
    for (format, expected) in [
        ("name", ["event/a\n", "event/a\nevent/b\n"]),
        ("jsonpath={.kind}:{.metadata.name};", ["Event:a;", "Event:a;Event:b;"]),
    ] {
        let stead = Stead::start().await;
        let create = async |name: &str| {
            let event = format!(
                "apiVersion: v1\nkind: Event\nmetadata: {{name: {name}}}\ntype: Warning\nreason: Failed\n\
                 involvedObject: {{kind: Pod, name: db-0, namespace: default}}\n"
            );
            stead.ok(&format!("create -f {}", stead.manifest("event.yaml", &event).display())).await;
        };
        create("a").await;
        let out = Buffer::default();
        let script = async {
            assert_eq!(out.wait_for(expected[0]).await, expected[0]);
            create("b").await;
            assert_eq!(out.wait_for(expected[1]).await, expected[1]);
        };
        stead.during(&["events", "-w", "-o", format], &out, script).await;
    }
}
