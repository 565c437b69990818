//! Explains a generated database whose data has not finished moving after a change of `--replicas`.

use apimachinery::annotations::SCALING;
use apimachinery::partitions::Scaling;
use k8s_openapi::api::apps::v1::StatefulSet;
use plan_core::objects::{annotation, label, name, namespace};

use super::{Cause, Fix, Remedy, namespace_flag, shell_quote};

/// Returns the unfinished change, if any. It raises no alert, because the time that a move takes has no limit.
pub(crate) fn unfinished_scaling(set: &StatefulSet) -> Option<Cause> {
    let meta = &set.metadata;
    let Scaling { from, to } = Scaling::parse(annotation(meta, SCALING)?)?;
    let app = shell_quote(label(meta, "app.kubernetes.io/name")?);
    let scale = |text: &str, count: u32| {
        let flag = namespace_flag(namespace(meta));
        Fix::run(
            Remedy::Scale,
            text,
            format!("stead new {app} {}{flag} --replicas {count} --apply", name(meta)),
        )
    };
    let resume = scale("if the command has exited, run it again to continue", to);
    let subject = format!("statefulset/{} has not finished moving its data", name(meta));
    Some(if from == to {
        Cause::expected(format!("{subject} among {to} members")).fix(resume)
    } else {
        Cause::expected(format!("{subject} from {from} to {to} members"))
            .fix(resume.then(scale("or cancel it", from)))
    })
}
