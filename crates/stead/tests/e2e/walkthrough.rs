//! Walks through the life cycle of a PostgreSQL StatefulSet, with real servers of a supported version.

use crate::harness::{Client, Stead, Timeline};

/// The password Secret, which a user adds to the example manifest along with the StorageClass.
const SECRET: &str = "
apiVersion: v1
kind: Secret
metadata: {name: postgres-secret}
stringData: {password: hunter2}
";
const FAST_SSD: &str = "
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: fast-ssd}
provisioner: stead.dev/local
volumeBindingMode: WaitForFirstConsumer
";

#[test]
#[ignore = "needs root"]
fn works_with_built_in_commands() {
    walk_through("walkthrough", Client::Stead);
}

#[test]
#[ignore = "needs root, x86-64"]
fn works_with_kubectl() {
    walk_through("walkthrough-kubectl", Client::Kubectl);
}

fn walk_through(name: &str, client: Client) {
    let mut walkthrough = Walkthrough::begin(name, client);
    walkthrough.three_servers_come_up_in_order();
    walkthrough.replica_dns_names_resolve_from_another_pod();
    walkthrough.deleted_pod_is_recreated_with_its_volume();
    walkthrough.scaling_is_ordered_and_keeps_claims();
    walkthrough.updates_roll_from_the_highest_down();
    walkthrough.a_partition_holds_the_lower_ordinals_back();
    walkthrough.on_delete_waits_for_manual_deletion();
    walkthrough.a_deleted_set_leaves_its_data();
    walkthrough.rollout_survives_daemon_crash();
}

struct Walkthrough {
    stead: Stead,
    timeline: Timeline,
}

impl Walkthrough {
    fn begin(name: &str, client: Client) -> Self {
        let stead = Stead::start(name, &["postgres", "myapp"]).with_client(client);
        let timeline = Timeline::watch(&stead.kubeconfig());
        Self { stead, timeline }
    }

    /// Runs `query` from the client pod against the host `server`, once it accepts connections.
    fn sql(&self, server: &str, query: &str) -> String {
        let script = format!(
            "until pg_isready -q -h {server}; do sleep 0.1; done; \
             PGPASSWORD=hunter2 psql -qtA -h {server} -U postgres -c \"{query}\""
        );
        self.stead.shell("app", &script).trim().to_owned()
    }

    fn wait_for_rollout(&self) {
        self.stead.run("rollout status statefulset/postgres --timeout=120s");
        // There is no readiness probe, and the image ignores its stop signal until the server runs.
        for pod in self.stead.field("pods -l app=postgres", ".items[*].metadata.name").split_whitespace() {
            self.stead.shell(pod, "until pg_isready -q -h 127.0.0.1; do sleep 0.1; done");
        }
    }

    /// Returns the names of the existing pods.
    fn pods(&self) -> String {
        self.stead.field("pods -l app=postgres", ".items[*].metadata.name")
    }

    fn set_partition(&self, partition: u32) {
        let strategy = format!(r#"{{"type":"RollingUpdate","rollingUpdate":{{"partition":{partition}}}}}"#);
        let patch = format!(r#"{{"spec":{{"updateStrategy":{strategy}}}}}"#);
        self.stead.run(&format!("patch statefulset postgres -p '{patch}'"));
    }

    fn images(&self) -> String {
        self.stead.field("pods -l app=postgres", ".items[*].spec.containers[0].image")
    }

    fn three_servers_come_up_in_order(&mut self) {
        self.stead.apply(SECRET);
        self.stead.apply(FAST_SSD);
        self.stead.apply_example("postgres/postgres.yaml");
        self.wait_for_rollout();
        assert_eq!(
            self.timeline.take(),
            [
                "+postgres-0",
                "postgres-0 ready",
                "+postgres-1",
                "postgres-1 ready",
                "+postgres-2",
                "postgres-2 ready"
            ],
            "each only after its predecessor is Ready"
        );
        let phases = self.stead.field("pvc", ".items[*].status.phase");
        assert_eq!(phases, "Bound Bound Bound");
        let claims = self.stead.field("pvc", ".items[*].metadata.name");
        assert_eq!(claims, "data-postgres-0 data-postgres-1 data-postgres-2");
        let volumes = self.stead.field("pvc", ".items[*].spec.volumeName");
        let distinct: std::collections::HashSet<&str> = volumes.split(' ').collect();
        assert_eq!(distinct.len(), 3, "every server has a volume of its own: {volumes}");
    }

    fn replica_dns_names_resolve_from_another_pod(&mut self) {
        self.stead.apply_example("postgres/client");
        self.stead.wait("condition=Ready", "pod/app");
        assert_eq!(
            self.stead.shell("app", "echo $DB_PRIMARY_HOST $DB_REPLICA_HOST").trim(),
            "postgres-0.database postgres-1.database"
        );
        self.sql("postgres-0.database", "create table users(name text)");
        self.sql("postgres-0.database", "insert into users values (0)");
        assert_eq!(self.sql("postgres-0.database", "select name from users"), "0");
        // The three servers are independent: the second is reachable but does not have the table.
        assert_eq!(self.sql("postgres-1.database.default.svc.cluster.local", "select 1"), "1");
        self.sql("postgres-1.database", "create table users(name text)");
        self.sql("postgres-1.database", "insert into users values (1)");
    }

    fn deleted_pod_is_recreated_with_its_volume(&mut self) {
        self.timeline.take();
        let uid = |walkthrough: &Self| walkthrough.stead.field("pod postgres-1", ".metadata.uid");
        let volume = |walkthrough: &Self| walkthrough.stead.field("pvc data-postgres-1", ".spec.volumeName");
        let (old, disk) = (uid(self), volume(self));
        self.stead.replace_pod("postgres-1");
        self.wait_for_rollout();
        assert_ne!(uid(self), old, "a new pod");
        assert_eq!(volume(self), disk, "the same disk");
        assert_eq!(self.sql("postgres-1.database", "select name from users"), "1");
        assert_eq!(
            self.timeline.take(),
            ["postgres-1 terminating", "-postgres-1", "+postgres-1", "postgres-1 ready"]
        );
    }

    fn scaling_is_ordered_and_keeps_claims(&mut self) {
        self.stead.run("scale statefulset postgres --replicas=5");
        self.wait_for_rollout();
        assert_eq!(
            self.timeline.take(),
            ["+postgres-3", "postgres-3 ready", "+postgres-4", "postgres-4 ready"]
        );
        self.sql("postgres-4.database", "create table users(name text)");
        self.sql("postgres-4.database", "insert into users values (4)");

        self.stead.run("scale statefulset postgres --replicas=2");
        self.stead.wait("delete", "pod/postgres-2");
        assert_eq!(
            self.timeline.take(),
            [
                "postgres-4 terminating",
                "-postgres-4",
                "postgres-3 terminating",
                "-postgres-3",
                "postgres-2 terminating",
                "-postgres-2"
            ],
            "each fully gone before the next"
        );
        assert_eq!(self.stead.field("pvc", ".items[*].status.phase"), "Bound Bound Bound Bound Bound");

        self.stead.run("scale statefulset postgres --replicas=5");
        self.wait_for_rollout();
        assert_eq!(self.sql("postgres-4.database", "select name from users"), "4");
        self.stead.run("scale statefulset postgres --replicas=3");
        self.stead.wait("delete", "pod/postgres-3");
        self.timeline.take();
    }

    fn updates_roll_from_the_highest_down(&mut self) {
        self.stead.run("set image statefulset/postgres postgres=postgres:17.10");
        self.wait_for_rollout();
        assert_eq!(
            self.timeline.take(),
            [
                "postgres-2 terminating",
                "-postgres-2",
                "+postgres-2",
                "postgres-2 ready",
                "postgres-1 terminating",
                "-postgres-1",
                "+postgres-1",
                "postgres-1 ready",
                "postgres-0 terminating",
                "-postgres-0",
                "+postgres-0",
                "postgres-0 ready",
            ],
            "each waits for the one before"
        );
        assert_eq!(self.images(), "postgres:17.10 postgres:17.10 postgres:17.10");
        assert_eq!(self.sql("postgres-0.database", "select name from users"), "0");
    }

    fn a_partition_holds_the_lower_ordinals_back(&mut self) {
        self.set_partition(2);
        self.stead.run("set image statefulset/postgres postgres=postgres:17");
        self.wait_for_rollout();
        assert_eq!(self.images(), "postgres:17.10 postgres:17.10 postgres:17");
        self.set_partition(0);
        self.wait_for_rollout();
        assert_eq!(self.images(), "postgres:17 postgres:17 postgres:17");
        self.timeline.take();
    }

    fn on_delete_waits_for_manual_deletion(&mut self) {
        self.stead.run(
            r#"patch statefulset postgres --type=merge -p '{"spec":{"updateStrategy":{"type":"OnDelete","rollingUpdate":null}}}'"#,
        );
        self.stead.run("set image statefulset/postgres postgres=postgres:17.10");
        // The controller has observed the new template but does not replace any pod.
        let generation = self.stead.field("statefulset postgres", ".metadata.generation");
        self.stead
            .wait(&format!("jsonpath={{.status.observedGeneration}}={generation}"), "statefulset/postgres");
        assert_eq!(self.timeline.take(), [""; 0]);
        self.stead.replace_pod("postgres-2");
        assert_eq!(self.images(), "postgres:17 postgres:17 postgres:17.10");
        self.stead.run(
            r#"patch statefulset postgres --type=merge -p '{"spec":{"updateStrategy":{"type":"RollingUpdate"}}}'"#,
        );
        self.wait_for_rollout();
        self.timeline.take();
    }

    fn a_deleted_set_leaves_its_data(&mut self) {
        self.stead.run("delete statefulset postgres");
        for pod in ["postgres-0", "postgres-1", "postgres-2"] {
            self.stead.wait("delete", &format!("pod/{pod}"));
        }
        assert_eq!(self.pods(), "");
        assert_eq!(self.stead.field("pvc", ".items[*].status.phase"), "Bound Bound Bound Bound Bound");
        self.stead.apply_example("postgres/postgres.yaml");
        self.wait_for_rollout();
        assert_eq!(self.sql("postgres-0.database", "select name from users"), "0");
        assert_eq!(self.sql("postgres-1.database", "select name from users"), "1");
        self.timeline.take();
    }

    fn rollout_survives_daemon_crash(&mut self) {
        self.set_partition(2);
        self.stead.run("set image statefulset/postgres postgres=postgres:17.10");
        self.wait_for_rollout();
        // One of three pods is updated. Kill stead just as the rest of the rollout begins.
        self.set_partition(0);
        self.stead.kill();
        self.stead.up();
        self.timeline = Timeline::watch(&self.stead.kubeconfig());
        self.wait_for_rollout();
        assert_eq!(self.images(), "postgres:17.10 postgres:17.10 postgres:17.10");
        assert_eq!(self.sql("postgres-0.database", "select name from users"), "0");
        let events = self.timeline.take();
        for pod in ["postgres-0", "postgres-1", "postgres-2"] {
            let created = events.iter().filter(|event| **event == format!("+{pod}")).count();
            assert!(created <= 1, "{pod} was made {created} times: {events:?}");
        }
        let restarts =
            self.stead.field("pods -l app=postgres", ".items[*].status.containerStatuses[0].restartCount");
        assert_eq!(restarts, "0 0 0", "no server was restarted by the crash of its manager");
    }
}
