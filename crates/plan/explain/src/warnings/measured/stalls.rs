//! Warns about pods that spend their time waiting for memory or for disks.
//!
//! The kernel's averages span minutes whatever the alert delay is, so a start, a checkpoint or a backup does not count.

use k8s_openapi::api::core::v1::Pod;
use plan_core::objects::{controller_of, is_terminating, name, namespace};
use plan_core::pod_owners::owner_of;
use plan_core::pods::{long_running_containers, node_name};
use planner::alert::Severity;

use crate::measurements::PodMeasurement;
use crate::warnings::{AlertName, Evaluation, Inputs, Subject, Warning};
use crate::{Cause, Fix, Remedy, edit_fix};

/// The percentages of the last minute above which the alerts fire. They resolve at half of that.
const MEMORY_PERCENT: u8 = 10;
const IO_PERCENT: u8 = 50;
/// The percentage of the last five minutes that disks must exceed too, because bursts of I/O are normal.
const SUSTAINED_IO_PERCENT: u8 = 25;

pub(super) fn evaluate(inputs: &Inputs<'_>, found: &mut Evaluation) {
    for pod in inputs.world.pods.iter() {
        found
            .warnings
            .extend(inputs.measurements.of_pod(pod).and_then(|measured| check(inputs, pod, measured)));
    }
}

fn check(inputs: &Inputs<'_>, pod: &Pod, measured: &PodMeasurement) -> Option<Warning> {
    // A batch job is expected to run as fast as its slowest resource allows.
    if is_terminating(&pod.metadata) || controller_of(&pod.metadata).is_some_and(|owner| owner.kind == "Job")
    {
        return None;
    }
    let subject = || Subject::new("Pod", namespace(&pod.metadata), name(&pod.metadata));
    let exceeds = |alert: AlertName, percent: u8, threshold: u8| {
        percent > threshold || (percent > threshold / 2 && inputs.is_firing(&subject().key(alert, "")))
    };
    let warning = |alert: AlertName, percent: u8, resource: &str, fix: Fix| {
        let cause =
            Cause::new(format!("{} is slow: it waits for {resource} {percent}% of the time", subject()));
        Warning { is_advisory: true, ..Warning::new(alert, Severity::Warning, subject(), cause.fix(fix)) }
    };
    let memory = measured.memory_stall.last_minute;
    let io = measured.io_stall;
    // A pod that lacks memory also waits for the disk, from which it rereads its pages.
    if exceeds(AlertName::MemoryStalled, memory, MEMORY_PERCENT) {
        return Some(warning(AlertName::MemoryStalled, memory, "memory", memory_fix(inputs, pod)));
    }
    let is_stalled = exceeds(AlertName::IoStalled, io.last_minute, IO_PERCENT)
        && exceeds(AlertName::IoStalled, io.last_five_minutes, SUSTAINED_IO_PERCENT);
    is_stalled.then(|| warning(AlertName::IoStalled, io.last_minute, "disk I/O", io_fix(inputs, pod)))
}

fn memory_fix(inputs: &Inputs<'_>, pod: &Pod) -> Fix {
    let free = |text: &str| Fix::run(Remedy::Inspect, text, "stead top nodes");
    let mut limits =
        long_running_containers(pod).filter_map(|container| container.resources.as_ref()?.limits.as_ref());
    if !limits.any(|limits| limits.contains_key("memory")) {
        return free("free memory on its node; to see the usage");
    }
    let owner = owner_of(inputs.world, pod).unwrap_or_else(|| format!("pod/{}", name(&pod.metadata)));
    edit_fix("raise resources.limits.memory", &owner, namespace(&pod.metadata))
        .then(free("or check whether its node is short of memory"))
}

fn io_fix(inputs: &Inputs<'_>, pod: &Pod) -> Fix {
    let text = "reduce the load on its disk, or move its volume to a faster one; to time the disks";
    Fix::run(Remedy::Inspect, text, "stead check").on_node(inputs.world, node_name(pod))
}
