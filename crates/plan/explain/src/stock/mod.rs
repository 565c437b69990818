//! Explains the database servers that run an official image, whose behaviour a manifest does not show.

mod images;
pub(crate) mod password;
mod replication;
#[cfg(test)]
mod tests;

use apimachinery::annotations::TEMPLATE_REVISION;
use k8s_openapi::api::core::v1::Container;
use plan_core::World;
use plan_core::objects::{annotation, controller_of, name};
use plan_core::stateful_sets::identity::pod_name;
use plan_core::stateful_sets::ordinals::Ordinals;
use plan_core::workload::Workload;

pub(crate) use images::STOCK_IMAGES;
pub use images::{Account, StockImage};
use password::InitialPasswords;
pub use replication::Unreplicated;

use crate::changed_config::changed_config;
use crate::refused_user::refused_user;
use crate::{Chain, Fix, Remedy, namespace_flag};

const ENTRYPOINT: &str = "docker-entrypoint.sh";
/// The longest name that `stead new` accepts.
const MAX_DATABASE_NAME: usize = 40;

/// Explains the servers that look healthy, but do not replicate, ignore a changed password, or refuse a user. `kind`
/// selects one kind of workload.
pub fn problems(world: &World, kind: Option<&str>) -> Chain {
    let mut causes = Vec::new();
    for workload in Workload::all(world) {
        if kind.is_some_and(|kind| kind != workload.reference().kind()) {
            continue;
        }
        causes.extend(Unreplicated::find(world, workload).map(|found| found.cause()));
        causes.extend(refused_user(world, workload));
        causes
            .extend(InitialPasswords::changed(world, workload).and_then(|_| changed_config(world, workload)));
    }
    Chain { causes }
}

/// The container of a workload that runs the server of a stock image.
#[derive(Clone, Copy)]
pub(crate) struct Server<'w> {
    pub(crate) image: &'static StockImage,
    pub(crate) workload: Workload<'w>,
    pub(crate) container: &'w Container,
}

impl<'w> Server<'w> {
    /// Returns the servers of a workload, unless `stead new` or an operator manages them.
    pub(crate) fn all(workload: Workload<'w>) -> impl Iterator<Item = Self> {
        let meta = workload.metadata();
        let is_managed = annotation(meta, TEMPLATE_REVISION).is_some() || controller_of(meta).is_some();
        let containers =
            workload.pod_spec().filter(|_| !is_managed).into_iter().flat_map(|spec| &spec.containers);
        containers
            .filter_map(move |container| Some(Self { image: server_image(container)?, workload, container }))
    }

    /// Returns the name of the first pod, or a placeholder if a Deployment has none.
    fn first_pod(&self, world: &World) -> String {
        let first = match self.workload {
            Workload::StatefulSet(set) => {
                Ordinals::for_set(set).iter().next().map(|first| pod_name(set, first))
            }
            Workload::Deployment(_) => {
                self.workload.pods(world).iter().map(|pod| name(&pod.metadata).to_owned()).min()
            }
        };
        first.unwrap_or_else(|| "POD".to_owned())
    }

    /// Advises creating a generated database, which copies this server if its template can.
    pub(crate) fn replacement(&self, world: &World, text: &str) -> Fix {
        let (app, own_name) = (self.image.template, name(self.workload.metadata()));
        let mut target = format!("{own_name}-ha");
        if target.len() > MAX_DATABASE_NAME || target.contains('.') || target.starts_with(char::is_numeric) {
            target = format!("{app}-ha");
        }
        let import = match self.workload {
            _ if !self.image.can_import => String::new(),
            Workload::StatefulSet(_) if self.workload.replicas() == 1 => {
                format!(" --import-from sts/{own_name}")
            }
            _ => format!(" --import-from pod/{}", self.first_pod(world)),
        };
        let flag = namespace_flag(self.workload.namespace());
        Fix::run(Remedy::NewDatabase, text, format!("stead new {app} {target}{import} --apply{flag}"))
    }
}

/// Returns the stock image whose server a container runs.
pub fn server_image(container: &Container) -> Option<&'static StockImage> {
    StockImage::of(container.image.as_deref()?).filter(|image| runs_server(image, container))
}

/// Returns whether the container starts the server, and not a client or an unknown script.
fn runs_server(image: &StockImage, container: &Container) -> bool {
    let arguments = container.command.iter().chain(&container.args).flatten();
    let words = Vec::from_iter(arguments.flat_map(|argument| argument.split_whitespace()));
    let is_server = |word: &str| {
        let program = word.rsplit('/').next().unwrap_or(word);
        program == ENTRYPOINT || image.programs.contains(&program)
    };
    // The entrypoints pass options and configuration files to the server.
    let Some(first) = words.first() else { return true };
    first.starts_with('-')
        || first.ends_with(".conf")
        || is_server(first)
        || words.windows(2).any(|pair| matches!(pair[0], "exec" | "-c" | "-ec" | "&&") && is_server(pair[1]))
}
