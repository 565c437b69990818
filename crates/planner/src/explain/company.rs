//! Pods that want to be near others, far from them, or spread with them: what of that a node cannot give.

use k8s_openapi::api::core::v1::{Node, Pod};
use serde_json::{Value, json};

use super::{Cause, Fix, Remedy, Walk, flag};
use crate::objects::{controller_of, name, namespace};
use crate::scheduler::{Refusal, Wishes, kept_away_by};

/// Where pods say whom they do not want near.
const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";

impl Walk<'_> {
    /// Why other pods, or the lack of them, keep the pod from the node; nothing for refusals of other kinds.
    pub(super) fn company(&self, pod: &Pod, node: &Node, refusal: &Refusal<'_>) -> Option<Cause> {
        let node_name = name(&node.metadata);
        let constraints = "spec.topologySpreadConstraints";
        Some(match refusal {
            Refusal::KeepsApart | Refusal::Unwelcome => {
                self.apart(pod, node, matches!(refusal, Refusal::KeepsApart))
            }
            Refusal::Lonely => {
                let wanted = Wishes::of(pod).near;
                let wanted = wanted.iter().map(|term| format!("{} ({})", term.selector(), term.topology_key));
                let wanted = wanted.collect::<Vec<_>>().join(" and ");
                Cause::new(format!(
                    "node/{node_name} is not near the pods that spec.affinity.podAffinity requires: {wanted}"
                ))
                .fix("start such a pod first, or make it a wish: preferredDuringSchedulingIgnoredDuringExecution")
            }
            Refusal::NoPlace(label) => {
                Cause::new(format!("node/{node_name} lacks the label {label}, by which {constraints} spread pods"))
                    .fix(Fix::run(Remedy::LabelNode, "say where the node is", format!("stead label node {node_name} {label}=here")))
            }
            Refusal::Uneven(label) => Cause::new(format!(
                "with this pod on node/{node_name}, pods would be spread more unevenly by {label} than {constraints} allow"
            ))
            .fix("set its whenUnsatisfiable to ScheduleAnyway, or add nodes elsewhere"),
            _ => return None,
        })
    }

    /// Two pods of which one does not want the other near.
    fn apart(&self, pod: &Pod, node: &Node, by_own_wish: bool) -> Cause {
        let node_name = name(&node.metadata);
        let Some((other, label)) = kept_away_by(self.world, node, pod, by_own_wish) else {
            return Cause::new(format!("pods near node/{node_name} and this one are to be kept apart"));
        };
        let one_place = match label.as_str() {
            "kubernetes.io/hostname" => "on one node".to_owned(),
            label => format!("where {label} is the same"),
        };
        let there = format!("pod/{}{}", name(&other.metadata), flag(namespace(&other.metadata)));
        let (whose, who) = if by_own_wish { ("its", pod) } else { ("that pod's", other) };
        let text =
            format!("{there} runs on node/{node_name}, and {whose} podAntiAffinity forbids both {one_place}");
        let text = match self.world.nodes.len() {
            1 => format!("{text}; there is no other node"),
            _ => text,
        };
        // Its template may have changed since: then it alone still keeps others away.
        let is_outdated =
            !by_own_wish && self.maker(pod).is_some_and(|maker| self.maker(other) == Some(maker));
        Cause::new(text).fix(match is_outdated {
            true => super::hold::replace_pod("replace that pod, whose template has changed since", other),
            false => self.let_together(who),
        })
    }

    /// Kind, namespace and name of the object whose template a pod is made from.
    pub(super) fn maker(&self, pod: &Pod) -> Option<(String, String, String)> {
        let home = namespace(&pod.metadata);
        let owner = controller_of(&pod.metadata)?;
        let above = self.world.find(&owner.kind, home, &owner.name);
        let top = above.as_ref().and_then(|owner| controller_of(owner.metadata())).unwrap_or(owner);
        Some((top.kind.clone(), home.to_owned(), top.name.clone()))
    }

    /// How pods are let onto one node that keep apart.
    fn let_together(&self, pod: &Pod) -> Fix {
        // A Job's template is immutable, and other kinds keep theirs elsewhere or do not roll it out.
        let is_patchable = |kind: &str| matches!(kind, "StatefulSet" | "Deployment" | "DaemonSet");
        let Some((kind, home, name)) = self.maker(pod).filter(|(kind, ..)| is_patchable(kind)) else {
            return format!(
                "create the pod anew without spec.affinity.podAntiAffinity.{REQUIRED}, or delete the other one"
            ).into();
        };
        let patch = json!({"spec": {"template": {"spec":
            {"affinity": {"podAntiAffinity": {REQUIRED: Value::Null}}}}}});
        let command =
            format!("stead patch {}/{name}{} --type merge -p '{patch}'", kind.to_lowercase(), flag(&home));
        Fix::from(
            "let them share a node: set the Helm chart's value for it (often podAntiAffinityPreset: soft)",
        )
        .then(Fix::run(Remedy::DropAntiAffinity, "or remove the rule", command))
    }
}
