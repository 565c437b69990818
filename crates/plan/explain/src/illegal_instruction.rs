//! Explains a container that executed an instruction that its CPU lacks.

use k8s_openapi::api::core::v1::Pod;
use plan_core::pods::node_name;

use super::stock::STOCK_IMAGES;
use super::{Cause, Explainer, container};

/// The exit code of a process that SIGILL killed, and of the shell that started it.
const SIGILL_EXIT_CODE: i32 = 132;

/// Returns the microarchitecture level that the image's C library has missed, as that of `mysql:8.4` does.
fn missing_level(output: &str) -> Option<&'static str> {
    let (_, rest) = output.split_once("CPU does not support ")?;
    ["x86-64-v2", "x86-64-v3", "x86-64-v4"].into_iter().find(|level| rest.starts_with(level))
}

impl Explainer<'_> {
    /// Returns the cause of a run that ended with SIGILL, or whose shell or C library reported a missing CPU feature.
    pub(crate) fn illegal_instruction(
        &self,
        pod: &Pod,
        container: &str,
        exit_code: i32,
        output: &str,
    ) -> Option<Cause> {
        if let Some(level) = missing_level(output) {
            let (node, image) = (node_name(pod)?, container::image(pod, container));
            let text = format!("{image} needs a CPU with {level}, which node {node} lacks");
            return Some(Cause::new(text).fix(format!(
                "in a virtual machine, select the CPU type `host` or {level}; otherwise use another machine or image"
            )));
        }
        if exit_code != SIGILL_EXIT_CODE && !output.contains("Illegal instruction") {
            return None;
        }
        let (node, image) = (node_name(pod)?, container::image(pod, container));
        // Other images of the same server need the same features.
        let mentions =
            |name: &str| [container, &*image, output].iter().any(|text| text.to_lowercase().contains(name));
        let mut known = STOCK_IMAGES.iter().filter(|stock| mentions(stock.name));
        let Some((product, cpu)) = known.find_map(|stock| Some((stock.product, stock.cpu.as_ref()?))) else {
            let text = format!(
                "the CPU of node {node} rejected an instruction: {image} needs a CPU feature that it lacks, such as \
                 AVX or ARMv8.2, or the program has a bug"
            );
            return Some(Cause::new(text).fix(
                "compare the image's requirements with `lscpu` on that node; in a virtual machine, select the CPU \
                 type `host`",
            ));
        };
        let info = self.world.nodes.get("", node).and_then(|node| node.status.as_ref()?.node_info.as_ref());
        let (feature, hint) = match info.map(|info| &*info.architecture) {
            Some("arm64") => (cpu.arm64.to_owned(), "a Raspberry Pi 5 has it, and earlier models do not"),
            Some("amd64") => (cpu.amd64.to_owned(), "in a virtual machine, select the CPU type `host`"),
            _ => (
                format!("{} (x86-64) or {} (arm64)", cpu.amd64, cpu.arm64),
                "in a virtual machine, select the CPU type `host`",
            ),
        };
        let text = format!(
            "the CPU of node {node} rejected an instruction: {product} {} and later need {feature}",
            cpu.since
        );
        Some(Cause::new(text).fix(format!("run it on a CPU with that feature: {hint}")))
    }
}
