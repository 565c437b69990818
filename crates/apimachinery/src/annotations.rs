//! Annotations with a meaning: those by which users ask of stead what stock fields cannot say, and kubectl's own.

/// What all of them begin with.
pub const PREFIX: &str = "stead.dev/";

/// On a StatefulSet: ordinals that it must not use, for instance `1,4-6` ([`crate::ordinals`]). The count of
/// replicas stays what it is.
pub const RESERVE_ORDINALS: &str = "stead.dev/reserve-ordinals";

/// On a StatefulSet: `true` while no pod is to be replaced because of its revision.
pub const PAUSED: &str = "stead.dev/paused";

/// On a StatefulSet: what becomes of a replica whose machine is lost, and with it its volumes. Without it, the replica
/// waits for them.
pub const WHEN_NODE_LOST: &str = "stead.dev/when-node-lost";

/// The value of [`WHEN_NODE_LOST`] by which the replica begins anew on another machine, with empty volumes: for sets
/// whose members copy their data from each other.
pub const REBUILD: &str = "rebuild";

/// All that users can ask of a StatefulSet.
pub const STATEFUL_SET_ANNOTATIONS: [&str; 3] = [RESERVE_ORDINALS, PAUSED, WHEN_NODE_LOST];

/// The manifest that client-side apply has applied last (`k8s.io/api/core/v1.LastAppliedConfigAnnotation`).
pub const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// The most that all annotations of an object may hold together, keys and values (upstream:
/// `TotalAnnotationSizeLimitB`).
pub const MAX_BYTES: usize = 256 << 10;
