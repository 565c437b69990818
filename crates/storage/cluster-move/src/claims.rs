//! Assigns a StatefulSet's PVCs to its replicas and builds their counterparts for the destination.

use apimachinery::annotations::RESERVE_ORDINALS;
use apimachinery::meta::ObjectExt;
use apimachinery::ordinals::ReservedOrdinals;
use apimachinery::quantity::Quantity;
use codec::Codec;
use k8s_openapi::api::core::v1::Pod;
use plan_core::pods::writes_to;
use serde_json::{Value, json};

use crate::state::ANNOTATION;

/// The annotation that marks the default StorageClass.
const DEFAULT_CLASS_ANNOTATION: &str = "storageclass.kubernetes.io/is-default-class";
/// The domains of the annotations with which tools track a PVC, or exempt it from pruning.
const DEPLOYMENT_TOOL_DOMAINS: [&str; 3] = ["argoproj.io/", "fluxcd.io/", "helm.sh/"];
/// The annotations of a PVC whose volume was provisioned for it.
const PROVISIONER_ANNOTATIONS: [&str; 2] =
    ["volume.kubernetes.io/storage-provisioner", "volume.beta.kubernetes.io/storage-provisioner"];

/// A PVC to move.
#[derive(Clone, Debug, PartialEq)]
pub struct Claim {
    /// The PVC's name in both the source and the destination.
    pub name: String,
    /// The ordinal of the replica that uses the PVC, or of the first replica if the PVC is shared.
    pub ordinal: i64,
    /// The name of the PVC's volume claim template, if any.
    pub template: Option<String>,
    /// The PVC object in the source cluster.
    pub object: Value,
}

/// Returns the StatefulSet's pod ordinals for `replicas` replicas, skipping reserved ordinals (a stead extension).
pub fn ordinals(set: &Value, replicas: i64) -> Vec<i64> {
    let start = set["spec"]["ordinals"]["start"].as_i64().unwrap_or(0);
    let reserved =
        ReservedOrdinals::parse(set.annotation(RESERVE_ORDINALS).unwrap_or_default()).unwrap_or_default();
    reserved.free_from(start).take(usize::try_from(replicas).unwrap_or(0)).collect()
}

/// Returns whether the pod ordinals are contiguous from the start ordinal, as in upstream Kubernetes.
pub fn are_ordinals_contiguous(set: &Value, replicas: i64) -> bool {
    let ordinals = ordinals(set, replicas);
    ordinals.windows(2).all(|pair| pair[0] + 1 == pair[1])
        && ordinals
            .first()
            .is_none_or(|first| *first == set["spec"]["ordinals"]["start"].as_i64().unwrap_or(0))
}

/// Returns the PVCs that the StatefulSet's replicas use, among `all` PVCs of its namespace.
///
/// # Errors
///
/// Returns a message if a PVC cannot be moved.
pub fn claims(set: &Value, replicas: i64, all: &[Value]) -> Result<Vec<Claim>, String> {
    let find = |name: &str| all.iter().find(|claim| claim.name() == name);
    let ordinals = ordinals(set, replicas);
    let mut claims = Vec::new();
    let templates = set["spec"]["volumeClaimTemplates"].as_array().map(Vec::as_slice).unwrap_or_default();
    for &ordinal in &ordinals {
        for template in templates {
            let name = format!("{}-{}-{ordinal}", template.name(), set.name());
            // A replica that never ran has no PVC to move.
            if let Some(object) = find(&name) {
                let template = Some(template.name().to_owned());
                let object = object.clone();
                claims.push(Claim { name, ordinal, template, object });
            }
        }
    }
    let volumes =
        set["spec"]["template"]["spec"]["volumes"].as_array().map(Vec::as_slice).unwrap_or_default();
    for volume in volumes {
        let Some(name) = volume["persistentVolumeClaim"]["claimName"].as_str() else { continue };
        let object =
            find(name).ok_or_else(|| format!("PVC {name}, which its pods mount, does not exist"))?.clone();
        claims.push(Claim {
            name: name.to_owned(),
            ordinal: ordinals.first().copied().unwrap_or(0),
            template: None,
            object,
        });
    }
    match claims.iter().find(|claim| claim.object["spec"]["volumeMode"] == "Block") {
        Some(block) => {
            Err(format!("PVC {} is a block device, and only filesystem volumes can be moved", block.name))
        }
        None => Ok(claims),
    }
}

/// Returns the names of PVCs that match the StatefulSet's templates but were left unused by a scale-down.
pub fn unused_claims<'c>(set: &Value, used: &[Claim], all: &'c [Value]) -> Vec<&'c str> {
    let templates = set["spec"]["volumeClaimTemplates"].as_array().into_iter().flatten();
    let prefixes: Vec<String> =
        templates.map(|template| format!("{}-{}-", template.name(), set.name())).collect();
    let matches_template = |name: &&str| {
        let rest = prefixes.iter().find_map(|start| name.strip_prefix(start.as_str()));
        rest.is_some_and(|rest| rest.parse::<u32>().is_ok())
    };
    all.iter()
        .map(ObjectExt::name)
        .filter(matches_template)
        .filter(|name| used.iter().all(|claim| claim.name != *name))
        .collect()
}

/// Returns the name of the default StorageClass.
pub fn default_class(available: &[Value]) -> Option<&str> {
    available
        .iter()
        .find(|class| class.annotation(DEFAULT_CLASS_ANNOTATION) == Some("true"))
        .map(ObjectExt::name)
}

/// Selects a PVC's destination StorageClass: the requested class, else the class of the same name, else the default.
///
/// # Errors
///
/// Returns a message that lists the available classes.
pub fn select_storage_class(
    claim: &Claim,
    requested: Option<&str>,
    available: &[Value],
) -> Result<String, String> {
    let source_class = claim.object["spec"]["storageClassName"].as_str();
    let names = || available.iter().map(ObjectExt::name);
    let known = |name: &&str| names().any(|available| available == *name);
    if let Some(requested) = requested {
        return match known(&requested) {
            true => Ok(requested.to_owned()),
            false => Err(format!(
                "the destination has no StorageClass {requested}; {}",
                describe_classes(available)
            )),
        };
    }
    source_class.filter(known).or(default_class(available)).map(str::to_owned).ok_or_else(|| {
        let source_class = source_class.unwrap_or("<none>");
        format!(
            "PVC {} has the class {source_class}, but the destination has neither that class nor a default: \
             choose one with --storage-class; {}",
            claim.name,
            describe_classes(available)
        )
    })
}

fn describe_classes(classes: &[Value]) -> String {
    let names: Vec<&str> = classes.iter().map(ObjectExt::name).collect();
    if names.is_empty() { "it has none".to_owned() } else { format!("it has {}", names.join(", ")) }
}

impl Claim {
    /// Returns the larger of the PVC's requested size and its capacity.
    pub fn size(&self) -> Quantity {
        let size = |value: &Value| Quantity::from_value(value).ok();
        let requested = size(&self.object["spec"]["resources"]["requests"]["storage"]);
        let capacity = size(&self.object["status"]["capacity"]["storage"]);
        requested.max(capacity).unwrap_or_else(|| Quantity::from_bytes(0))
    }

    /// Builds the PVC to create in the destination.
    pub fn for_destination(&self, namespace: &str, class: &str, annotation: (&str, &str)) -> Value {
        let modes = self.object["spec"]["accessModes"].clone();
        let mut claim = json!({
            "apiVersion": "v1",
            "kind": "PersistentVolumeClaim",
            "metadata": {"name": self.name, "namespace": namespace, "annotations": {annotation.0: annotation.1}},
            "spec": {
                "accessModes": modes,
                "storageClassName": class,
                "resources": {"requests": {"storage": self.size().to_string()}},
            },
        });
        if let Some(labels) = self.object.meta_map("labels") {
            claim["metadata"]["labels"] = labels.clone().into();
        }
        // Other annotations may configure the source's storage driver.
        let clean = crate::clean::sanitize(&self.object, namespace, &[].into());
        for (key, value) in clean.meta_map("annotations").into_iter().flatten() {
            if DEPLOYMENT_TOOL_DOMAINS.iter().any(|domain| key.contains(domain)) {
                claim["metadata"]["annotations"][key] = value.clone();
            }
        }
        claim
    }

    /// Returns the PVC of the same name among `all`, unless it has no volume or is being deleted.
    pub fn counterpart(&self, all: &[Value]) -> Option<Self> {
        let object = all.iter().find(|other| other.name() == self.name)?;
        let has_data = object["status"]["phase"] == "Bound" && !object.is_terminating();
        has_data.then(|| Self { object: object.clone(), ..self.clone() })
    }

    /// Builds an empty PVC like this one in the same namespace. The moves of `set` delete it while it has their label.
    pub fn temporary(&self, name: &str, set: &str) -> Value {
        let spec = &self.object["spec"];
        let mut claim = json!({
            "apiVersion": "v1",
            "kind": "PersistentVolumeClaim",
            "metadata": {"name": name, "namespace": self.object.namespace(), "labels": {ANNOTATION: set}},
            "spec": {
                "accessModes": spec["accessModes"],
                "resources": {"requests": {"storage": self.size().to_string()}},
            },
        });
        // The class of a static PV provisions nothing, unlike the default class.
        if PROVISIONER_ANNOTATIONS.iter().any(|key| self.object.annotation(key).is_some()) {
            claim["spec"]["storageClassName"] = spec["storageClassName"].clone();
        }
        claim
    }

    /// Builds a [temporary](Self::temporary) PVC that restores a snapshot of this one.
    pub fn from_snapshot(&self, snapshot: &Value, name: &str, set: &str) -> Value {
        let restored = Quantity::from_value(&snapshot["status"]["restoreSize"]).ok();
        let size = restored.map_or_else(|| self.size(), |size| size.max(self.size()));
        let mut claim = self.temporary(name, set);
        claim["spec"]["storageClassName"] = self.object["spec"]["storageClassName"].clone();
        claim["spec"]["resources"]["requests"]["storage"] = size.to_string().into();
        claim["spec"]["dataSource"] =
            json!({"apiGroup": "snapshot.storage.k8s.io", "kind": "VolumeSnapshot", "name": snapshot.name()});
        claim
    }

    /// Returns whether the containers of a pod spec can write to the PVC through a volume that names it.
    pub fn is_writable_in(&self, pod_spec: &Value) -> bool {
        let pod = Pod::read(json!({"metadata": {}, "spec": pod_spec}).into());
        // A spec that cannot be parsed may write.
        pod.ok().is_none_or(|pod| writes_to(&pod, &self.name))
    }

    /// Returns whether the PVC is a shared one that the StatefulSet only reads.
    pub fn is_read_only_for(&self, set: &Value) -> bool {
        self.template.is_none() && !self.is_writable_in(&set["spec"]["template"]["spec"])
    }

    /// Returns whether the PVC has the `ReadWriteOncePod` access mode.
    pub fn is_read_write_once_pod(&self) -> bool {
        self.object["spec"]["accessModes"]
            .as_array()
            .is_some_and(|modes| modes.iter().any(|m| m == "ReadWriteOncePod"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claim(name: &str, class: &str) -> Value {
        json!({"metadata": {"name": name}, "spec": {"storageClassName": class, "accessModes": ["ReadWriteOnce"],
            "volumeName": "pv", "resources": {"requests": {"storage": "1Gi"}}},
            "status": {"capacity": {"storage": "2Gi"}}})
    }

    fn set() -> Value {
        json!({"metadata": {"name": "db"}, "spec": {"ordinals": {"start": 1},
            "volumeClaimTemplates": [{"metadata": {"name": "data"}}],
            "template": {"spec": {"volumes": [{"persistentVolumeClaim": {"claimName": "shared"}}]}}}})
    }

    #[test]
    fn shared_pvcs_are_assigned_to_first_replica() {
        let all =
            [claim("data-db-1", "a"), claim("data-db-2", "a"), claim("data-db-3", "a"), claim("shared", "a")];
        let found = claims(&set(), 2, &all).expect("claims");
        assert_eq!(unused_claims(&set(), &found, &all), ["data-db-3"]);
        let found: Vec<_> = found.iter().map(|claim| (claim.name.as_str(), claim.ordinal)).collect();
        assert_eq!(found, [("data-db-1", 1), ("data-db-2", 2), ("shared", 1)]);
        let missing = claims(&set(), 2, &all[..3]).expect_err("a claim is missing");
        assert_eq!(missing, "PVC shared, which its pods mount, does not exist");
    }

    #[test]
    fn reserved_ordinals_are_skipped() {
        let mut set = set();
        assert!(are_ordinals_contiguous(&set, 3));
        set["metadata"]["annotations"] = json!({RESERVE_ORDINALS: "2"});
        assert_eq!(ordinals(&set, 3), [1, 3, 4]);
        assert!(!are_ordinals_contiguous(&set, 3) && are_ordinals_contiguous(&set, 1));
    }

    #[test]
    fn pvc_gets_existing_storage_class() {
        let found =
            claims(&set(), 1, &[claim("data-db-1", "fast"), claim("shared", "fast")]).expect("claims");
        let class_of = |name: &str, is_default: &str| json!({"metadata": {"name": name, "annotations": {DEFAULT_CLASS_ANNOTATION: is_default}}});
        let fast = class_of("fast", "false");
        let gp3 = class_of("gp3", "true");
        let other = class_of("other", "false");
        let chosen = |requested, available: &[Value]| select_storage_class(&found[0], requested, available);
        assert_eq!(chosen(None, &[gp3.clone(), fast.clone()]), Ok("fast".to_owned()));
        assert_eq!(chosen(None, &[other.clone(), gp3.clone()]), Ok("gp3".to_owned()));
        assert_eq!(chosen(Some("other"), &[other.clone(), gp3]), Ok("other".to_owned()));
        let error = chosen(None, &[other]).expect_err("no class");
        assert!(error.contains("has the class fast") && error.ends_with("it has other"), "{error}");
        let destination_pvc = found[0].for_destination("new", "gp3", ("mark", "x"));
        assert_eq!(
            destination_pvc["spec"],
            json!({"accessModes": ["ReadWriteOnce"], "storageClassName": "gp3",
            "resources": {"requests": {"storage": "2Gi"}}})
        );
    }
}
