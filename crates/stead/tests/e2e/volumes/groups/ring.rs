//! A StatefulSet whose volumes show whether they were captured at one instant.

use std::fs;
use std::path::PathBuf;

use crate::harness::{Stead, until};

/// Each pod repeatedly stores its predecessor's counter plus one. At any instant, no counter is therefore more than one
/// ahead of its predecessor's. Files in the volume control the hooks.
const MANIFEST: &str = r#"
apiVersion: v1
kind: Service
metadata: {name: ring}
spec: {clusterIP: None, publishNotReadyAddresses: true, selector: {app: ring}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: ring, labels: {stead.dev/consistency-group: ring}}
spec:
  replicas: 3
  serviceName: ring
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: ring}}
  template:
    metadata:
      labels: {app: ring}
      annotations:
        stead.dev/before-snapshot: '["sh", "-c", "touch hooked; while [ -e hold ]; do sleep 0.1; done; [ ! -e fail ]"]'
        stead.dev/after-snapshot: '["rm", "-f", "hooked"]'
        stead.dev/snapshot-timeout-seconds: "180"
        stead.dev/max-freeze-seconds: "600"
    spec:
      terminationGracePeriodSeconds: 1
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: ring}}}
      containers:
      - name: main
        image: busybox
        workingDir: /data
        command:
        - sh
        - -c
        - |
          [ -e counter ] || echo 0 > counter
          cp counter /at-start
          httpd -p 8080 -h /data
          previous=ring-$(( (${HOSTNAME##*-} + 2) % 3 )).ring
          while sleep 0.05; do
            n=`timeout 3 wget -q -O - http://$previous:8080/counter` && [ "$n" -ge `cat counter` ] &&
              echo $((n + 1)) > next && mv next counter
          done
        startupProbe: {httpGet: {port: 8080, path: /counter}, failureThreshold: 100}
        livenessProbe: {httpGet: {port: 8080, path: /counter}, periodSeconds: 1, timeoutSeconds: 4, failureThreshold: 1}
        volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 100Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: observer, labels: {stead.dev/consistency-group: ring}}
spec:
  nodeName: b
  terminationGracePeriodSeconds: 1
  containers: [{name: main, image: busybox, command: [sleep, "1000000"]}]
"#;

pub(super) struct Member {
    pub(super) pod: String,
    node: String,
    /// The volume's directory on its node.
    pub(super) data: PathBuf,
}

/// The members, by ordinal.
pub(super) struct Ring(pub(super) [Member; 3]);

impl Ring {
    pub(super) fn deploy(stead: &Stead) -> Self {
        stead.apply(MANIFEST);
        stead.wait_for_pod_ready("observer");
        let ring = Self([0, 1, 2].map(|ordinal| {
            let pod = format!("ring-{ordinal}");
            stead.wait_for_pod_ready(&pod);
            let volume = stead.field(&format!("pvc/data-{pod}"), ".spec.volumeName");
            let data = stead.field(&format!("pv/{volume}"), ".spec.local.path").into();
            Member { node: stead.field(&format!("pod/{pod}"), ".spec.nodeName"), data, pod }
        }));
        // Without a barrier, this volume would be captured much later than the others.
        for file in 0..300 {
            fs::write(ring.0[1].data.join(format!("ballast-{file}")), [1; 4096]).expect("a file");
        }
        ring.wait_for_progress();
        ring
    }

    pub(super) fn on(&self, node: &str) -> &Member {
        self.0.iter().find(|member| member.node == node).expect("one pod on each node")
    }

    pub(super) fn wait_for_progress(&self) {
        let counter = || parse(&fs::read_to_string(self.0[0].data.join("counter")).expect("a counter"));
        let start = counter();
        until("the counters advance", || counter() > start + 6);
    }

    /// Returns the directories of a GroupSnapshot's data.
    pub(super) fn snapshot_dirs(&self, stead: &Stead, snapshot: &str) -> [PathBuf; 3] {
        [0, 1, 2].map(|index| {
            let name =
                stead.field(&format!("groupsnapshot/{snapshot}"), &format!(".status.snapshots[{index}]"));
            let uid = stead.field(&format!("vs/{name}"), ".metadata.uid");
            self.0[index].data.join(format!("../../snapshot-{uid}"))
        })
    }

    /// Asserts that a GroupSnapshot is consistent, and returns its counters.
    pub(super) fn check_snapshot(&self, stead: &Stead, snapshot: &str) -> [u64; 3] {
        let read = |dir: PathBuf| parse(&crate::volumes::read_in_snapshot(stead, &dir, "counter"));
        consistent(self.snapshot_dirs(stead, snapshot).map(read))
    }

    /// Asserts that the pods started on consistent volumes, and returns those counters.
    pub(super) fn check_start(&self, stead: &Stead) -> [u64; 3] {
        consistent(self.0.each_ref().map(|member| {
            stead.wait_for_pod_ready(&member.pod);
            parse(&stead.shell(&member.pod, "cat /at-start"))
        }))
    }
}

fn parse(text: &str) -> u64 {
    text.trim().parse().expect("a number")
}

fn consistent(counters: [u64; 3]) -> [u64; 3] {
    for index in 0..3 {
        let possible = 1..=counters[(index + 2) % 3] + 1;
        assert!(
            possible.contains(&counters[index]),
            "the volumes were captured at different times: {counters:?}"
        );
    }
    counters
}

/// Returns whether the kernel reports the containers of the pod with this uid as frozen.
pub(super) fn is_frozen(uid: &str) -> bool {
    let read = |path: PathBuf| fs::read_to_string(path).unwrap_or_default();
    let container = format!("/pod{uid}/c-");
    let mut cgroups =
        fs::read_dir("/proc").expect("/proc").flatten().map(|entry| read(entry.path().join("cgroup")));
    let cgroups = cgroups.find(|text| text.contains(&container)).expect("the pod has a process");
    cgroups.lines().filter_map(|line| line.splitn(3, ':').nth(2)).any(|path| {
        let state = |mount: &str, file: &str| read(format!("/sys/fs/cgroup/{mount}{path}/{file}").into());
        ["", "unified"].iter().any(|mount| state(mount, "cgroup.events").contains("frozen 1"))
            || state("freezer", "freezer.state").contains("FROZEN")
    })
}
