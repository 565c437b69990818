//! The errors of a restore that a retry cannot fix.

const CLONE: &str = "create a PVC with the snapshot as its dataSource";

/// The reason why a restore is impossible.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum Rejection {
    #[error("{0} is not in the backup")]
    NotInBackup(String),
    #[error("{0} owns no PVC in the backup: also select its data with --only sts/NAME or --only pvc/NAME")]
    OwnsNoClaim(String),
    #[error(
        "pvc/{claim} of {owner} did not exist at the time of the copy and would be ahead of the others: \
         remove that replica and its PVC, or delete {owner}, and restore again"
    )]
    NewerReplica { claim: String, owner: String },
    #[error(
        "{change} since the copy was made, so the operator could make a lagging member the primary: switch back to \
         the former primary, or run `stead backup create -n {namespace}` and `stead delete {resource} -n {namespace}`; \
         once the PVCs are gone, `stead restore` with --from returns a snapshot or a backup with its roles"
    )]
    OtherRoles { change: String, resource: String, namespace: String },
    #[error(
        "{resource} has another status.{field} than when the copy was made, so it would reject that data: run \
         `stead backup create -n {namespace}` and `stead delete {resource} -n {namespace}`, and then `stead restore` \
         with --from"
    )]
    OtherIdentity { resource: String, field: String, namespace: String },
    #[error("a rehearsal cannot start {workload}: {reason}; try the change on a separate installation")]
    CannotStart { workload: String, reason: String },
    #[error(
        "namespace {0} is being deleted: restore it once it is gone; `stead why ns/{0}` shows what remains"
    )]
    NamespaceTerminating(String),
    #[error("a Restore of another namespace is using the same PVCs: wait for it")]
    ConcurrentElsewhere,
    #[error("restore {0} is using the same PVCs: wait for it, or delete it")]
    Concurrent(String),
    #[error(
        "{workload} uses {feature}, so its copy could overwrite the original's data: restore only its PVCs, \
         or add --no-isolation"
    )]
    HostAccess { workload: String, feature: &'static str },
    #[error(
        "namespace {0} has pods, which isolating the copy would disconnect: choose a new namespace, or add \
         --no-isolation"
    )]
    NamespaceInUse(String),
    #[error(
        "namespace {namespace} already has a different {object}: choose another namespace, or add \
         --keep-objects"
    )]
    ObjectExists { namespace: String, object: String },
    #[error("namespace {namespace} already has pvc/{claim}: delete it, or choose another namespace")]
    ClaimExists { namespace: String, claim: String },
    #[error(
        "image {image} is imported only for the original's namespace: create namespace {namespace}, run \
         `stead image import {image} -n {namespace}`, and restore again"
    )]
    CopyLacksImage { image: String, namespace: String },
    #[error(
        "groupsnapshot/{0} does not exist or is not complete: `stead get groupsnapshots` lists the snapshots"
    )]
    GroupSnapshotMissing(String),
    #[error("secret/{0} with the objects of the snapshot was deleted or changed: add --keep-objects")]
    SavedObjectsMissing(String),
    #[error(
        "{copy} is not a copy of pvc/{claim} that you can restore: `stead volume copies {claim}` lists them"
    )]
    CopyMissing { claim: String, copy: String },
    #[error("{workload} has no container {container:?}: `stead describe {workload}` lists them")]
    ContainerMissing { workload: String, container: String },
    #[error(
        "{0} is paused, and would start its current revision on the restored data: run `stead rollout resume {0}`"
    )]
    Paused(String),
    #[error(
        "image {image} is no longer {id}, which wrote the data: import that build under this name again, or restore \
         only the data with `stead volume rollback`"
    )]
    ImageReplaced { image: String, id: String },
    #[error("pvc/{0} no longer exists")]
    ClaimMissing(String),
    #[error("pvc/{0} is being deleted or belongs to a pod: restore it once it is gone")]
    ClaimTerminating(String),
    #[error(
        "pvc/{claim} is too small: it has {capacity}, and the data to restore needs {needed}; expand it \
         with `stead volume resize`, or create it with a larger size"
    )]
    TooSmall { claim: String, capacity: String, needed: String },
    #[error("pvc/{0} has another volumeMode than its saved data: delete the PVC, or use --to-namespace")]
    VolumeMode(String),
    #[error("stead cannot replace the data in the PV of pvc/{0}: use --to-namespace")]
    NotReplaceable(String),
    #[error("pvc/{claim} is on node {node}, which is not Ready: start the node, or {advice}")]
    NodeNotReady { claim: String, node: String, advice: String },
    #[error("{0}")]
    UnmanagedPod(String),
    #[error("no node is Ready to store pvc/{0}")]
    NoNode(String),
    #[error("pvc/{claim} has no volume: {advice}, or use --to-namespace")]
    NoVolume { claim: String, advice: String },
    #[error("the volume of pvc/{claim} does not belong to exactly one node: {advice}, or use --to-namespace")]
    AmbiguousNode { claim: String, advice: String },
    #[error("cannot restore pvc/{claim}: {reason}")]
    Csi { claim: String, reason: String },
    #[error("volumesnapshot/{0} does not exist")]
    SnapshotMissing(String),
    #[error("volumesnapshot/{0} is not ready to use")]
    SnapshotNotReady(String),
    #[error("volumesnapshot/{0} has no PVC to roll back: {CLONE}")]
    SnapshotWithoutClaim(String),
    #[error("volumesnapshot/{0} is on no node of this cluster: {CLONE}, or choose another copy")]
    SnapshotElsewhere(String),
    #[error(
        "volumesnapshot/{snapshot} is on node {node}, which is not Ready: start it, or choose another copy"
    )]
    SnapshotUnreachable { snapshot: String, node: String },
    #[error("restore/{0} does not exist in namespace {1}")]
    RestoreMissing(String, String),
    #[error("restore/{0} has already been undone by restore/{1}")]
    AlreadyUndone(String, String),
    #[error(
        "restore/{restore} has changed the version of {workload} since that data was written: reverse it first, with \
         --undo={restore}, or restore only the data, with --from {volume} --keep-objects"
    )]
    OtherVersion { workload: String, restore: String, volume: String },
    #[error("restore/{0} has replaced nothing in namespace {1}, so it cannot be undone")]
    NothingReplaced(String, String),
    #[error(
        "the replaced data of pvc/{claim} is in the trash of node {node}, which is not Ready: start the node"
    )]
    TrashUnreachable { claim: String, node: String },
    #[error(
        "the replaced data of pvc/{claim} is no longer in the trash of node {node}: restore a backup instead"
    )]
    NotInTrash { claim: String, node: String },
    #[error(
        "{0} has 0 replicas in the backup, so a rehearsal would test nothing: choose another backup, or scale \
         up a copy made with --to-namespace"
    )]
    NoReplicas(String),
    #[error(
        "the rehearsal does not fit into the unused quota of namespace {namespace} ({reason}): raise the \
         quota"
    )]
    Quota { namespace: String, reason: String },
}
