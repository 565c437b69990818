//! Huge pages. Reserving them changes a kernel-wide setting, so this runs only in a virtual machine.

use crate::harness::Stead;

const PODS: &str = r#"
apiVersion: v1
kind: Pod
metadata: {name: reserve}
spec:
  restartPolicy: Never
  containers:
  - {name: main, image: busybox, securityContext: {privileged: true}, command: [sh, -c, "echo 8 > /proc/sys/vm/nr_hugepages"]}
---
apiVersion: v1
kind: Pod
metadata: {name: huge}
spec:
  terminationGracePeriodSeconds: 0
  volumes: [{name: huge, emptyDir: {medium: HugePages}}]
  containers:
  - name: main
    image: busybox
    command: [sleep, "100000"]
    resources: {requests: {cpu: 10m}, limits: {hugepages-2Mi: 4Mi}}
    env: [{name: MIB, valueFrom: {resourceFieldRef: {resource: limits.hugepages-2Mi, divisor: 1Mi}}}]
    volumeMounts: [{name: huge, mountPath: /huge}]
"#;

pub(super) fn are_scheduled_and_limited(stead: &Stead) {
    stead.apply(PODS);
    stead.wait("condition=Ready", "pod/huge");
    let node = format!("node {}", stead.field("pod huge", ".spec.nodeName"));
    assert_eq!(stead.field(&node, ".status.allocatable.hugepages-2Mi"), "16Mi");
    let memory = |list: &str| {
        let text = stead.field(&node, &format!(".status.{list}.memory"));
        apimachinery::quantity::Quantity::parse(&text).expect("a quantity").value()
    };
    assert_eq!(memory("capacity") - memory("allocatable"), 16 << 20);
    let script = "echo $MIB; cat /sys/fs/cgroup/hugetlb.2MB.rsvd.max; \
                  fallocate -l 4194304 /huge/a && echo fits; fallocate -l 2097152 /huge/b || echo limited";
    assert_eq!(stead.shell("huge", script), "4\n4194304\nfits\nlimited\n");
    stead.run("delete pod huge reserve");
}
