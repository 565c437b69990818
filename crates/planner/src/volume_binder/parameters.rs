//! Parses the StorageClass `parameters` of this provisioner and validates PVCs against them.

use std::fmt;

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::api::storage::v1::StorageClass;

use super::provisioner::PROVISIONER;
use crate::objects::name;

const BACKING: &str = "backing";
const FS_TYPE: &str = "fsType";

/// The type of storage that backs a volume.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Backing {
    /// A directory on the node's file system. Its capacity is not enforced.
    #[default]
    Directory,
    /// A fully preallocated file, used with a file system or as a block device.
    Image,
}

impl Backing {
    /// Returns the name used in parameters and annotations.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Directory => "directory",
            Self::Image => "image",
        }
    }
}

impl fmt::Display for Backing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The parameters of a StorageClass.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Parameters {
    /// The type of backing storage.
    pub backing: Backing,
    /// The file system in an image: `ext4` or `xfs`.
    pub fs_type: String,
}

impl Parameters {
    /// Parses the parameters of a StorageClass.
    ///
    /// # Errors
    ///
    /// Returns a message that names the invalid parameter and the fix.
    pub fn from_class(class: &StorageClass) -> Result<Self, String> {
        let mut parameters = Self { fs_type: "ext4".to_owned(), ..Self::default() };
        let class_name = name(&class.metadata);
        let field_path = |key: &str| format!("parameters.{key} of StorageClass {class_name}");
        let entries = class.parameters.iter().flatten();
        for (key, value) in entries {
            match (key.as_str(), value.as_str()) {
                (BACKING, "directory") => parameters.backing = Backing::Directory,
                (BACKING, "image") => parameters.backing = Backing::Image,
                (BACKING, _) => {
                    return Err(format!(
                        "{}: Unsupported value: {value:?}: supported values: \"directory\", \"image\"",
                        field_path(BACKING)
                    ));
                }
                (FS_TYPE, "ext4" | "xfs") => parameters.fs_type.clone_from(value),
                (FS_TYPE, _) => {
                    return Err(format!(
                        "{}: Unsupported value: {value:?}: supported values: \"ext4\", \"xfs\"",
                        field_path(FS_TYPE)
                    ));
                }
                (unknown, _) => {
                    return Err(format!(
                        "{}: {PROVISIONER} supports only the parameters \"{BACKING}\" and \"{FS_TYPE}\"",
                        field_path(unknown)
                    ));
                }
            }
        }
        let options = class.mount_options.iter().flatten().flat_map(|options| options.split(','));
        if options.map(str::trim).any(|option| option == "discard") {
            return Err(format!(
                "mountOptions of StorageClass {class_name}: \"discard\" releases space that is reserved for \
                 the volume: remove it"
            ));
        }
        if parameters.backing == Backing::Directory {
            if class.parameters.iter().flatten().any(|(key, _)| key == FS_TYPE) {
                return Err(format!(
                    "{}: a directory is on the node's own file system: set {BACKING}: image, or remove it",
                    field_path(FS_TYPE)
                ));
            }
            if class.mount_options.iter().flatten().next().is_some() {
                return Err(format!(
                    "mountOptions of StorageClass {class_name}: directory volumes do not support mount \
                     options: set parameters.{BACKING}: image, or remove them"
                ));
            }
        }
        Ok(parameters)
    }
}

/// Returns the reason, if any, that this provisioner cannot provision the PVC with the StorageClass.
pub(super) fn unsupported_reason(claim: &PersistentVolumeClaim, class: &StorageClass) -> Option<String> {
    let parameters = match Parameters::from_class(class) {
        Ok(parameters) => parameters,
        Err(error) => return Some(error),
    };
    let spec = claim.spec.as_ref()?;
    if spec.volume_mode.as_deref() == Some("Block") && parameters.backing == Backing::Directory {
        return Some(format!(
            "spec.volumeMode: \"Block\": StorageClass {} provisions directories: use one with \
             parameters.{BACKING}: image, or set Filesystem",
            name(&class.metadata)
        ));
    }
    None
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn class(fields: &Value) -> StorageClass {
        let mut class = json!({"metadata": {"name": "fast"}, "provisioner": PROVISIONER});
        for (key, value) in fields.as_object().expect("fields") {
            class[key] = value.clone();
        }
        serde_json::from_value(class).expect("a class")
    }

    #[test]
    fn invalid_parameters_have_clear_errors() {
        let cases = [
            (
                json!({"parameters": {"backing": "lvm"}}),
                "parameters.backing of StorageClass fast: Unsupported value: \"lvm\": supported values: \
                 \"directory\", \"image\"",
            ),
            (
                json!({"parameters": {"backing": "image", "fsType": "zfs"}}),
                "parameters.fsType of StorageClass fast: Unsupported value: \"zfs\": supported values: \"ext4\", \
                 \"xfs\"",
            ),
            (
                json!({"parameters": {"fsType": "xfs"}}),
                "parameters.fsType of StorageClass fast: a directory is on the node's own file system: set backing: \
                 image, or remove it",
            ),
            (
                json!({"parameters": {"iops": "3000"}}),
                "parameters.iops of StorageClass fast: stead.dev/local supports only the parameters \
                 \"backing\" and \"fsType\"",
            ),
            (
                json!({"mountOptions": ["noatime,discard"], "parameters": {"backing": "image"}}),
                "mountOptions of StorageClass fast: \"discard\" releases space that is reserved for the \
                 volume: remove it",
            ),
            (
                json!({"mountOptions": ["noatime"]}),
                "mountOptions of StorageClass fast: directory volumes do not support mount options: set \
                 parameters.backing: image, or remove them",
            ),
        ];
        for (fields, expected) in cases {
            assert_eq!(Parameters::from_class(&class(&fields)), Err(expected.to_owned()), "{fields}");
        }
    }

    #[test]
    fn backing_defaults_to_directory_and_fs_type_to_ext4() {
        assert_eq!(Parameters::from_class(&class(&json!({}))).unwrap().backing, Backing::Directory);
        let image = Parameters::from_class(&class(&json!({"parameters": {"backing": "image"}}))).unwrap();
        assert_eq!(image, Parameters { backing: Backing::Image, fs_type: "ext4".to_owned() });
    }
}
