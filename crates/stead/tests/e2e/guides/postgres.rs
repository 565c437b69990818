//! Runs the guides to PostgreSQL and its maintenance on one database, while clients write.

use super::Guide;
use crate::examples::{Writer, assert_no_lost_writes};
use crate::harness::images::archive;
use crate::harness::{Stead, until};

const IMAGE: &str = "timescale/timescaledb-ha:pg17.10-ts2.28.2-all-oss";

struct Shop {
    stead: Stead,
    guide: Guide,
}

impl Shop {
    fn sql(&self, query: &str) -> String {
        self.stead.run(&format!("connect shop -- -Atc '{query}'")).trim().to_owned()
    }

    fn url(&self) -> String {
        self.stead.run("connect shop --url --internal").trim().to_owned()
    }

    fn primary(&self) -> String {
        self.stead.field("configmap/shop-leader", ".metadata.annotations.leader")
    }

    fn login_error(&self, url: &str) -> String {
        let output = self.stead.try_run(&format!("exec shop-0 -c postgres -- psql '{url}' -wc select"));
        String::from_utf8_lossy(&output.stderr).into_owned()
    }

    /// Runs `action` while a client opens a connection for each write. Returns the number of failed attempts.
    fn under_writes(&self, name: &str, action: impl FnOnce()) -> usize {
        self.sql(&format!("create table {name} (n int)"));
        let write = format!("timeout 60 psql \"{}\" -c \"insert into {name} values ($n)\"", self.url());
        let writer = Writer::start(&self.stead, name, IMAGE, &write);
        action();
        writer.wait_for_ack_after(writer.wait_for_ack_after(0));
        println!("measured: {name}: the longest pause between writes was {:.1?}", writer.longest_ack_gap());
        let failures = writer.failed_attempts();
        assert_no_lost_writes(writer.finish(), &self.sql(&format!("select $$w$$ || n from {name}")));
        failures
    }

    fn change_password(&self) {
        let old = self.url();
        assert!(self.login_error(&old.replace("=require", "=disable")).contains("no encryption"));
        let change = || drop(self.guide.run(&self.stead, "Change the password"));
        assert_eq!(self.under_writes("rotation", change), 0);
        let failures = self.under_writes("renewal", || {
            self.guide.run(&self.stead, "Revoke the old password");
            until("the old password is refused", || self.login_error(&old).contains("authentication failed"));
            self.renew_certificate();
        });
        assert_eq!(failures, 0);
        assert_eq!(self.sql("select tableowner from pg_tables where tablename = $$renewal$$"), "app");
    }

    fn renew_certificate(&self) {
        let served = |pod: &str, port: &str| {
            let script = format!("openssl s_client -connect localhost:{port} | openssl x509 -noout -serial");
            self.stead.try_run(&format!("exec {pod} -c postgres -- sh -c '{script}'")).stdout
        };
        let old = served("shop-0", "8008");
        assert!(old.starts_with(b"serial="));
        super::reissue_certificate(&self.stead, "shop");
        for pod in ["shop-0", "shop-1", "shop-2"] {
            for port in ["5432 -starttls postgres", "6432 -starttls postgres", "8008"] {
                until("the new certificate is served", || ![&old[..], b""].contains(&&*served(pod, port)));
            }
        }
    }

    fn use_pooler(&self) {
        assert!(self.guide.run(&self.stead, "Pool connections").ends_with("app|f\n"));
        let pooled = "exec shop-0 -c postgres -- env PGPORT=6432 sh /scripts/connect.sh";
        let backend = || self.stead.run(&format!("{pooled} app shop-pooler -Atc 'select pg_backend_pid()'"));
        assert_eq!(backend(), backend());
        assert_eq!(self.stead.run(&format!("{pooled} admin shop-pooler -Atc 'select user'")), "postgres\n");
        for user in ["app2", "postgres", "replicator"] {
            for password in ["", ":wrong"] {
                let error = self.login_error(&format!("postgresql://{user}{password}@shop-pooler:6432/app"));
                assert!(
                    ["authentication failed", "no password", "no such user"]
                        .iter()
                        .any(|text| error.contains(text)),
                    "{user}{password}: {error}"
                );
            }
        }
        assert!(
            self.login_error("postgresql://app2@shop-pooler:6432/app?sslmode=disable")
                .contains("SSL required")
        );
    }

    fn reject_invalid_secrets(&self) {
        let url = self.url();
        let set = |user: &str| {
            self.stead.run(&format!(
                r#"patch secret shop-credentials -p '{{"stringData":{{"username":"{user}"}}}}'"#
            ))
        };
        let log = || self.stead.run(&format!("logs {} -c postgres", self.primary()));
        for (user, reason) in [("", "username is empty"), ("postgres", "username is reserved")] {
            set(user);
            until(reason, || log().contains(reason));
            assert_eq!(self.login_error(&url), "");
        }
        set("app2");
        assert!(!log().contains("secret-word"));
    }

    /// A primary on a lost node keeps its label.
    fn remove_stale_label(&self) {
        let labels = ["name=postgres", "instance=shop", "component=database"];
        let labels = labels.map(|label| format!("app.kubernetes.io/{label}")).join(",");
        // An owner prevents the StatefulSet from adopting and deleting the pod.
        let uid = self.stead.field("svc/shop", ".metadata.uid");
        let owner = serde_json::json!({"apiVersion": "v1", "kind": "Service", "name": "shop", "uid": uid, "controller": true});
        let pod =
            serde_json::json!({"metadata": {"ownerReferences": [owner]}, "spec": {"schedulerName": "none"}});
        self.stead
            .run(&format!("run shop-8 --image={IMAGE} --labels={labels},role=primary --overrides '{pod}'"));
        until("the label is removed", || self.stead.field("pod/shop-8", ".metadata.labels.role").is_empty());
        self.stead.run("delete pod shop-8");
    }

    fn maintain(&self) {
        let stead = &self.stead;
        let guide = Guide::open("databases/postgres.md")
            .replace("\"$IMAGE\"", "postgres-ha:next --setting log_min_duration_statement=500");
        guide.run(stead, "Change a setting without a restart");
        stead.run(&format!("image import --name postgres-ha:next '{}'", archive("timescaledb-ha").display()));
        self.under_writes("upgrade", || drop(guide.run(stead, "Upgrade to a minor version")));
        assert_eq!(stead.field("pod/shop-0", ".spec.containers[0].image"), "postgres-ha:next");
        assert_eq!(self.sql("show log_min_duration_statement"), "500ms");
        guide.run(stead, "Change a setting");
        assert_eq!(self.sql("show work_mem"), "16MB");
        assert!(stead.expect_failure("scale sts/shop --replicas 1").contains("--replicas 1 --apply"));

        self.under_writes("shrinking", || {
            guide.run(stead, "Change the number of servers");
            stead.wait("delete", "pod/shop-2");
        });
        let old = self.primary();
        let log = stead.follow(&format!("logs {old} -c postgres -f"));
        self.under_writes("switchover", || drop(guide.run(stead, "Switch over")));
        while !log.line().contains("handing over the primary role") {}
        assert_ne!(self.primary(), old);
        self.use_pooler();
        self.under_writes("single", || {
            guide.shell(stead, "stead new postgres shop --replicas 1 --apply");
            stead.wait("delete", "pod/shop-1");
        });
    }

    fn requires_replica(&self) -> bool {
        let config = self.stead.field("configmap/shop-config", ".metadata.annotations.config");
        serde_json::from_str::<serde_json::Value>(&config).expect("JSON")["synchronous_mode_strict"] == true
    }

    /// Grows from one server to three, which no node accepts at first, and then stops both replicas.
    fn grow(&self) {
        let stead = &self.stead;
        let node = stead.field("pod/shop-0", ".spec.nodeName");
        let set_node = |command: &str| drop(stead.run(&format!("{command} {node}")));
        let while_unschedulable = || {
            stead.wait("jsonpath={.spec.replicas}=3", "sts/shop");
            // The primary reads the number of servers before it applies the Secret.
            let applied = || stead.run("logs shop-0 -c postgres").matches("applied the credentials").count();
            let before = applied();
            stead.run(r#"patch secret shop-credentials -p '{"stringData":{"admin-password":"growing"}}'"#);
            until("the primary has seen the change", || applied() > before);
            assert!(!self.requires_replica());
            self.sql("insert into growing values (null); delete from growing where n is null");
            assert_eq!(stead.run("connect shop --read -- -Atc 'select pg_is_in_recovery()'").trim(), "f");
        };
        self.under_writes("growing", || {
            set_node("cordon");
            std::thread::scope(|scope| {
                scope.spawn(|| stead.run("new postgres shop --replicas 3 --apply"));
                while_unschedulable();
                set_node("uncordon");
            });
        });
        assert_eq!(stead.field("svc/shop-read", ".spec.selector.role"), "replica");
        until("commits need a replica", || self.requires_replica());
        set_node("cordon");
        stead.run("delete pod shop-1 shop-2");
        super::key_value::wait_for_output(stead, "why sts/shop", "commits wait for a replica");
        stead.run("new postgres shop --replicas 1 --apply --wait=false");
        self.sql("create table alone ()");
        set_node("uncordon");
    }
}

#[test]
#[ignore = "needs root, image timescaledb-ha"]
fn credentials_change_and_servers_restart_without_losing_writes() {
    let guide = Guide::open("databases/postgres.md")
        .replace("--expose", "--memory 256Mi --set pooler=transaction")
        .replace("$ stead new", "$ KUBECONFIG=ann.kubeconfig stead new")
        .replace("NEW PASSWORD", r#"secret-word \u0027 \" $x %s \\ {}"#);
    let shop = Shop { stead: Stead::start("guide-postgres", &["timescaledb-ha"]), guide };
    shop.guide.shell(&shop.stead, "stead user add ann --role admin -n default > ann.kubeconfig");
    shop.guide.run(&shop.stead, "Create a database");
    assert_eq!(
        shop.stead.run("connect shop --admin --read -- -Atc 'select user, pg_is_in_recovery()'"),
        "postgres|t\n"
    );
    shop.change_password();
    shop.reject_invalid_secrets();
    shop.remove_stale_label();
    shop.maintain();
    shop.grow();
    shop.guide.run(&shop.stead, "Delete the database");
    let remaining = || shop.stead.run("get all,pvc,cm,secret,sa,role,rolebinding,pdb,netpol -o name");
    until("every object is deleted", || !remaining().contains("shop"));
}
