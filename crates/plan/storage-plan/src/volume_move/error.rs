//! The reasons for which a move fails.

use plan_core::storage::capacity::Unfit;
use plan_core::storage::provisioner::PROVISIONER;

use super::target::Obstacle;

/// The reason for which a move fails. The fields are the names of objects unless noted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages document the variants")]
pub enum MoveError {
    #[error("pvc/{claim} does not exist in namespace {namespace}")]
    NoClaim { namespace: String, claim: String },
    #[error("pvc/{0} is ephemeral, and is deleted with its pod: evict the pod instead")]
    Ephemeral(String),
    #[error("pvc/{0} has no volume to move")]
    Unbound(String),
    #[error("the volume of pvc/{0} was not provisioned by {PROVISIONER}: back it up and restore it instead")]
    ForeignVolume(String),
    #[error(
        "pvc/{claim} is on node {node}, which is {}: start that node, promote a standby copy, or restore a backup",
        if *.is_lost { "lost" } else { "not Ready" }
    )]
    SourceDown { claim: String, node: String, is_lost: bool },
    #[error("a disk that pvc/{0} needs has failed: repair it, promote a standby copy, or restore a backup")]
    SourceDiskFailed(String),
    #[error("{0}")]
    Unsafe(crate::placement::Obstacle),
    /// The refusal that names them.
    #[error("{0}")]
    Hazards(String),
    #[error("there is no node {0}")]
    NoNode(String),
    #[error("the pods cannot run on node {0}: {1}")]
    PodsDoNotFit(String, Obstacle),
    #[error("cannot move to node {0}: {1}")]
    Storage(String, StorageError),
    #[error("no node can take pvc/{claim} ({}): add a node that fits", list(.obstacles))]
    NoTarget { claim: String, obstacles: Vec<(String, Obstacle)> },
    #[error("pod/{0} has no controller that would recreate it: delete the pod first")]
    NoController(String),
    #[error("the template of pod/{pod} sets spec.nodeName to {node}: remove that field first")]
    FixedNode { pod: String, node: String },
    #[error(
        "{needed} pods share pvc/{claim} and must stop together, but poddisruptionbudget/{budget} never allows more \
         than {allowed}: let it allow {needed} disruptions during the move, or scale the workload down first"
    )]
    BudgetTooSmall { claim: String, budget: String, needed: usize, allowed: usize },
    #[error("the pods began to use pvc/{0} during the move: repeat the move")]
    NewClaim(String),
    #[error("pvc/{0} was deleted during the move")]
    ClaimDeleted(String),
    #[error("node {0} was lost during the move")]
    NodeLost(String),
    #[error("pod/{0} was given a node without the scheduler: stop its workload, and repeat the move")]
    BypassedScheduler(String),
    #[error(
        "node {0} does not respond, but its pods may still write: power it off, and run `stead node off {0}` first"
    )]
    MayStillWrite(String),
    #[error("pvc/{0} has no standby copy: restore it from a backup instead")]
    NoStandby(String),
    #[error("the standby copy was on node {0}, which is no longer in the cluster")]
    StandbyRemoved(String),
    #[error("the standby copy of pvc/{claim} on node {node} is missing or incomplete")]
    StandbyIncomplete { claim: String, node: String },
    #[error(
        "a standby copy on node {node} is damaged at byte {offset} of {:?}: start the lost node, restore a backup, or \
         run `stead volume promote {claim} -n {namespace} --accept-damage`",
        .file.chars().take(200).collect::<String>()
    )]
    StandbyDamaged { namespace: String, claim: String, node: String, file: String, offset: u64 },
    #[error(
        "the volume of pvc/{0} is not lost: move it instead, which loses no writes, or unmount its disk if that is \
         damaged"
    )]
    NotLost(String),
    #[error(
        "the standby copies of pvc/{0} and its pod's other volumes are from different times: restore them from a \
         backup instead"
    )]
    StandbysDiffer(String),
    #[error(
        "the standby copies of the consistency group of pvc/{claim} are from different times, so their data may \
         disagree: start its node, or continue with `stead volume promote {claim} -n {namespace} --accept PartialGroup`"
    )]
    GroupDiffers { namespace: String, claim: String },
    #[error(
        "the standby copies of pvc/{claim} on nodes {} may each have writes that another lacks: choose one with {}; the \
         others are kept",
        .nodes.join(" and "),
        choices(.namespace, .claim, .nodes)
    )]
    StandbysDiverged { namespace: String, claim: String, nodes: Vec<String> },
    #[error(
        "the record {:?} of the standby copy of pvc/{claim} on node {node} is damaged: start the lost node, or run \
         `stead volume promote {claim} -n {namespace}`, which verifies the copy",
        .file.chars().take(200).collect::<String>()
    )]
    StandbyRecordDamaged { namespace: String, claim: String, node: String, file: String },
}

/// The reason for which a node cannot store a volume.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages document the variants")]
pub enum StorageError {
    #[error("pvc/{0} has no volume")]
    Unbound(String),
    #[error("there is no StorageClass {0}")]
    NoClass(String),
    #[error("StorageClass {class} has the provisioner {provisioner}: choose a class of {PROVISIONER}")]
    ForeignClass { class: String, provisioner: String },
    /// The provisioner's reason for which the class cannot provide the PVC.
    #[error("{0}")]
    Unsupported(String),
    #[error("it is not in the allowedTopologies of StorageClass {0}")]
    Topology(String),
    #[error("it {0}")]
    Disk(Unfit),
}

fn list(obstacles: &[(String, Obstacle)]) -> String {
    let lines: Vec<String> = obstacles.iter().map(|(node, obstacle)| format!("{node}: {obstacle}")).collect();
    if lines.is_empty() { "there is no other node".to_owned() } else { lines.join("; ") }
}

fn choices(namespace: &str, claim: &str, nodes: &[String]) -> String {
    let commands =
        nodes.iter().map(|node| format!("`stead volume promote {claim} -n {namespace} --to {node}`"));
    Vec::from_iter(commands).join(" or ")
}
