//! Recognises a database that exits because a different version wrote its data.

use apimachinery::image_reference::Reference;
use k8s_openapi::api::core::v1::{Pod, PodSpec};
use plan_core::objects::{controller_of, namespace};
use plan_core::pods::spec;
use plan_core::template::revision_template;
use plan_core::workload::{Workload, WorkloadRef};

use super::fix::shell_quote;
use super::stock::{STOCK_IMAGES, Server, StockImage};
use super::{Cause, Explainer, Fix, Remedy, container, image, namespace_flag};

/// Returns the database that wrote the data, according to the output of a server that rejects it.
fn writer_of(output: &str) -> Option<&'static StockImage> {
    STOCK_IMAGES.iter().find(|stock| stock.version_messages.iter().any(|message| output.contains(message)))
}

/// Returns whether a database's output reports that a different version wrote its data.
pub fn reports_version_mismatch(output: &str) -> bool {
    writer_of(output).is_some()
}

/// Returns the numbers with which a version such as `8.4-debian` begins.
fn version_numbers(version: &str) -> Vec<u32> {
    version.split(['.', '-']).map_while(|part| part.parse().ok()).collect()
}

fn image_version(image: &str) -> Vec<u32> {
    let reference = Reference::parse(image).ok();
    reference.as_ref().and_then(Reference::tag).map(version_numbers).unwrap_or_default()
}

impl Explainer<'_> {
    /// Returns the version mismatch that a container's last output reports, if any.
    pub(crate) fn version_mismatch(&self, pod: &Pod, container: &str, output: &str) -> Option<Cause> {
        let stock = writer_of(output)?;
        let product = stock.product;
        let version =
            stock.data_version_prefix.and_then(|prefix| output.split_once(prefix)?.1.split(',').next());
        let writer =
            version.map_or_else(|| format!("another version of {product}"), |v| format!("{product} {v}"));
        let current = container::image(pod, container);
        let previous = self.previous_image(pod, container, &current, version);
        let written = version.map(version_numbers).or_else(|| previous.as_deref().map(image_version));
        let wanted = image_version(&current);
        let is_downgrade = !wanted.is_empty() && written.is_some_and(|written| wanted < written);
        let previous = shell_quote(previous.as_deref().unwrap_or("IMAGE"));
        // Init containers that prepare the data usually run the same image.
        let all = spec(pod)
            .into_iter()
            .flat_map(|spec| spec.init_containers.iter().flatten().chain(&spec.containers));
        let same = all.filter(|other| other.image.as_ref() == Some(&current));
        let images: Vec<String> = same.map(|other| format!("{}={previous}", other.name)).collect();
        let (target, flag) = (image::workload(self, pod), namespace_flag(namespace(&pod.metadata)));
        let command = format!("stead set image {target}{flag} {}", images.join(" "));
        let fix = Fix::run(
            Remedy::RestoreImage,
            format!("keep the PVC, and go back to an image of {writer}"),
            command,
        )
        .then(self.migration(pod, stock, is_downgrade));
        Some(
            Cause::new(format!(
                "version mismatch: the data was written by {writer}, and {current} cannot read it"
            ))
            .fix(fix),
        )
    }

    /// Advises how the data can reach another major version, once the server runs again.
    fn migration(&self, pod: &Pod, stock: &StockImage, is_downgrade: bool) -> Fix {
        let workload = self
            .top_level_owner(pod)
            .and_then(|(kind, ns, name)| Workload::find(self.world, &ns, WorkloadRef::new(&kind, &name)?));
        let mut servers = workload.into_iter().flat_map(Server::all);
        let tools = stock.migration_tools;
        let by_hand =
            Fix::from(format!("changing the major version requires migrating the data with {tools}"));
        let Some(server) = servers.find(|server| server.image == stock && !is_downgrade) else {
            return by_hand;
        };
        let text = match stock.can_import {
            true => "or, once the server runs again, copy it into a newer, replicated database",
            false => "to create a replicated database for that data",
        };
        by_hand.then(server.replacement(self.world, text))
    }

    /// Returns the newest other image in the workload's history, preferring one tagged with the data's version.
    fn previous_image(
        &self,
        pod: &Pod,
        container: &str,
        current: &str,
        version: Option<&str>,
    ) -> Option<String> {
        let images = self.past_specs(pod).into_iter().filter_map(|spec| {
            let mut all = spec.containers.into_iter().chain(spec.init_containers.into_iter().flatten());
            all.find(|other| other.name == container)?.image.filter(|image| image != current)
        });
        let images: Vec<String> = images.collect();
        let has_version = |image: &&String| {
            let rest = version.and_then(|version| image.split_once(&format!(":{version}")));
            rest.is_some_and(|(_, rest)| !rest.starts_with(|c: char| c.is_ascii_alphanumeric()))
        };
        images.iter().rfind(has_version).or(images.last()).cloned()
    }

    /// Returns the pod specs of the revisions of the pod's workload, oldest first.
    fn past_specs(&self, pod: &Pod) -> Vec<PodSpec> {
        let (world, ns) = (self.world, namespace(&pod.metadata));
        let Some((kind, _, name)) = self.top_level_owner(pod) else { return Vec::new() };
        let is_owned =
            |meta| controller_of(meta).is_some_and(|owner| owner.kind == kind && owner.name == name);
        let revisions = world.controller_revisions.in_namespace(ns).filter(|old| is_owned(&old.metadata));
        let revisions = revisions.filter_map(|old| Some((old.revision, revision_template(old).spec?)));
        let sets =
            world.replica_sets.in_namespace(ns).filter(|old| is_owned(&old.metadata)).filter_map(|old| {
                let created = old.metadata.creation_timestamp.as_ref()?.0.as_second();
                Some((created, old.spec.as_ref()?.template.as_ref()?.spec.clone()?))
            });
        let mut specs: Vec<(i64, PodSpec)> = revisions.chain(sets).collect();
        specs.sort_by_key(|(order, _)| *order);
        specs.into_iter().map(|(_, spec)| spec).collect()
    }
}
