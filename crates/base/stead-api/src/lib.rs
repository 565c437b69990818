//! The kinds of `stead.dev/v1`.
//!
//! The API drops fields that its schema lacks. `tests/schema/` derives that schema from these types and their doc
//! comments.

pub mod alert;
pub mod backup;
pub mod branch;
pub mod change;
pub mod group;
pub mod maintenance;
pub mod meta;
pub mod restore;
pub mod standby;
mod upstream;
pub mod volume_move;
pub mod workload;

/// The group and version of stead's own kinds.
pub const API_VERSION: &str = "stead.dev/v1";
/// The namespace of repository Secrets, and of objects that cover the whole cluster.
pub const SYSTEM_NAMESPACE: &str = "kube-system";

/// Implements `Resource`, `Metadata` and `Codec` for a kind of version `v1`. The default group is `stead.dev`.
#[macro_export]
macro_rules! resource {
    ($type:ident, $scope:ident, $plural:literal) => {
        $crate::resource!($type, $scope, $plural, "stead.dev");
    };
    ($type:ident, $scope:ident, $plural:literal, $group:literal) => {
        impl k8s_openapi::Resource for $type {
            const API_VERSION: &'static str = concat!($group, "/v1");
            const GROUP: &'static str = $group;
            const KIND: &'static str = stringify!($type);
            const VERSION: &'static str = "v1";
            const URL_PATH_SEGMENT: &'static str = $plural;
            type Scope = k8s_openapi::$scope;
        }

        impl k8s_openapi::Metadata for $type {
            type Ty = k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

            fn metadata(&self) -> &Self::Ty {
                &self.metadata
            }

            fn metadata_mut(&mut self) -> &mut Self::Ty {
                &mut self.metadata
            }
        }

        codec::codec!($type);
    };
}
