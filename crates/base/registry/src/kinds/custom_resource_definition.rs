//! `apiextensions.k8s.io/v1` CustomResourceDefinition: adds a kind at runtime ([`crate::custom`]).
//!
//! Name conflicts are checked during the write, so the kind is served from the next request on.

mod names;
mod operator;
mod versions;

use apimachinery::field::{FieldError, Path};
use apimachinery::meta::ObjectExt;
use apimachinery::names as rules;
use apimachinery::status::Status;
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::admission::webhooks::check_client;
use crate::check::{self, ErrorList, Errors};
use crate::custom::{ESTABLISHED, condition};
use crate::kind::{ClusterView, Column, Kind, Scope, Strategy, Subresource};
use crate::print::{self, NAME, column, wide};
use crate::semantics::Semantics;
use crate::subresource_strategies::FinalizeStrategy;
use crate::value::{boolean, default_to, items, list_in, object, object_in, set, text};

/// The registry entry for CustomResourceDefinition.
pub(crate) static KIND: Kind = Kind {
    group: "apiextensions.k8s.io",
    version: "v1",
    kind: "CustomResourceDefinition",
    plural: "customresourcedefinitions",
    singular: "customresourcedefinition",
    short_names: &["crd", "crds"],
    categories: &["api-extensions"],
    scope: Scope::Cluster,
    subresources: &[Subresource::Status],
    ephemeral: false,
    deferred_status_sync: false,
    has_generation: true,
    semantics: Semantics { defines_kinds: true, allows_unconditional_update: false, ..Semantics::DEFAULT },
    strategy: &Rules,
};

/// The finalizer that keeps a CRD until its custom resources are deleted.
const CLEANUP_FINALIZER: &str = "customresourcecleanup.apiextensions.k8s.io";
/// The annotation that records approval to use a protected Kubernetes API group.
const APPROVAL_ANNOTATION: &str = "api-approved.kubernetes.io";

/// The naming rule for CRDs.
const NAME_RULE: &str = "must be spec.names.plural+\".\"+spec.group";

const COLUMNS: &[Column] = &[
    NAME,
    column("Scope", "string", "Cluster/Namespaced"),
    column("Versions", "string", "Served versions"),
    column("Created At", "date", "The creation time of the CRD."),
    wide("Group", "string", "API group"),
    wide("Kind", "string", "CustomResource kind"),
    wide("ShortNames", "string", "Short names"),
    wide("Established", "boolean", "Established status"),
];

/// Upstream: `apiextensions-apiserver/pkg/registry/customresourcedefinition`.
struct Rules;

impl Strategy for Rules {
    fn set_defaults(&self, definition: &mut Value) {
        let Some(spec) = object(definition, "spec") else { return };
        if let Some(names) = object_in(spec, "names") {
            let kind = names.get("kind").map(text).unwrap_or_default().to_owned();
            if !kind.is_empty() {
                default_to(names, "singular", kind.to_lowercase());
                default_to(names, "listKind", format!("{kind}List"));
            }
        }
        if let Some(conversion) = object_in(spec, "conversion") {
            default_to(conversion, "strategy", "None");
            let service =
                conversion.get_mut("webhook").and_then(|hook| hook.pointer_mut("/clientConfig/service"));
            if let Some(service) = service.and_then(Value::as_object_mut) {
                default_to(service, "port", 443);
            }
        }
    }

    fn prepare_for_create(&self, definition: &mut Value) {
        set(definition, "status", json!({}));
    }

    fn admit(&self, new: &mut Value, _old: Option<&Value>, cluster: &dyn ClusterView) -> Result<(), Status> {
        record_stored_version(new);
        names::accept_names(new, cluster.catalogue(), cluster.now());
        Ok(())
    }

    fn validate(&self, definition: &Value) -> Vec<FieldError> {
        let mut errors = Errors::new();
        let spec = &definition["spec"];
        let group = text(&spec["group"]);
        let plural = text(&spec["names"]["plural"]);
        let name = definition.name();
        if self.validate_name(name).is_ok() && name != format!("{plural}.{group}") {
            errors.add(FieldError::invalid(&Path::new("metadata").child("name"), name, NAME_RULE));
        }
        let path = Path::new("spec");
        check::required_name(&mut errors, &path.child("group"), group, rules::dns1123_subdomain);
        if !group.is_empty() && !group.contains('.') {
            let detail = "should be a domain with at least one dot";
            errors.add(FieldError::invalid(&path.child("group"), group, detail));
        }
        check::one_of(&mut errors, &path.child("scope"), &spec["scope"], &["Cluster", "Namespaced"]);
        versions::check(&mut errors, spec);
        names::check(&mut errors, &path.child("names"), &spec["names"]);
        check_conversion(&mut errors, &path.child("conversion"), &spec["conversion"]);
        if boolean(&spec["preserveUnknownFields"]) {
            let detail = "cannot set to true, set x-kubernetes-preserve-unknown-fields to true in \
                spec.versions[*].schema instead";
            errors.add(FieldError::invalid(&path.child("preserveUnknownFields"), true, detail));
        }
        versions::check_stored(&mut errors, definition);
        check_api_approval(&mut errors, definition);
        operator::check(&mut errors, definition);
        errors
    }

    /// Checks the name's syntax. Comparing it with the spec needs the whole CRD.
    fn validate_name(&self, name: &str) -> Result<(), String> {
        rules::dns1123_subdomain(name)?;
        if name.matches('.').count() < 2 { Err(NAME_RULE.to_owned()) } else { Ok(()) }
    }

    fn validate_create(&self, definition: &Value) -> Vec<FieldError> {
        let mut errors = Errors::new();
        versions::check_costs(&mut errors, &definition["spec"], &Value::Null);
        errors
    }

    fn validate_update(&self, new: &Value, old: &Value) -> Vec<FieldError> {
        let mut errors = Errors::new();
        let path = Path::new("spec");
        versions::check_costs(&mut errors, &new["spec"], &old["spec"]);
        let new = &new["spec"];
        let old_spec = &old["spec"];
        if condition(old, ESTABLISHED).is_some_and(|established| established["status"] == "True") {
            check::immutable(&mut errors, &path.child("scope"), &new["scope"], &old_spec["scope"]);
            let field_path = path.child("names").child("kind");
            check::immutable(&mut errors, &field_path, &new["names"]["kind"], &old_spec["names"]["kind"]);
        }
        check::immutable(&mut errors, &path.child("group"), &new["group"], &old_spec["group"]);
        let field_path = path.child("names").child("plural");
        check::immutable(&mut errors, &field_path, &new["names"]["plural"], &old_spec["names"]["plural"]);
        errors
    }

    fn warnings(&self, definition: &Value) -> Vec<String> {
        let spec = &definition["spec"];
        let mut warnings = Vec::new();
        if crate::custom::is_built_in(text(&spec["group"]), text(&spec["names"]["plural"])) {
            let kind = text(&spec["names"]["kind"]);
            warnings.push(format!("{kind} is built into stead: this CustomResourceDefinition has no effect"));
        }
        warnings
    }

    fn columns(&self) -> &'static [Column] {
        COLUMNS
    }

    fn row(&self, definition: &Value, _now: Timestamp) -> Vec<Value> {
        let spec = &definition["spec"];
        let served = items(&spec["versions"]).iter().filter(|version| boolean(&version["served"]));
        let mut versions: Vec<String> = served
            .map(|version| {
                let stored = if boolean(&version["storage"]) { "(storage)" } else { "" };
                format!("{}{stored}", text(&version["name"]))
            })
            .collect();
        versions.sort();
        let short_names: Vec<&str> = items(&spec["names"]["shortNames"]).iter().map(text).collect();
        let is_established =
            condition(definition, ESTABLISHED).is_some_and(|established| established["status"] == "True");
        vec![
            print::name(definition),
            spec["scope"].clone(),
            versions.join(",").into(),
            definition.meta_str("creationTimestamp").into(),
            spec["group"].clone(),
            spec["names"]["kind"].clone(),
            short_names.join(",").into(),
            is_established.into(),
        ]
    }

    fn finalize_strategy(&self) -> &dyn FinalizeStrategy {
        self
    }
}

impl FinalizeStrategy for Rules {
    fn mark_terminating(&self, definition: &mut Value) {
        let since = definition.meta_str("deletionTimestamp").to_owned();
        let finalizers = list_in(definition.meta_mut(), "finalizers");
        if let Some(finalizers) =
            finalizers.filter(|existing| !existing.iter().any(|finalizer| finalizer == CLEANUP_FINALIZER))
        {
            finalizers.push(CLEANUP_FINALIZER.into());
        }
        let pending = "CustomResourceDefinition marked for deletion; CustomResource deletion will begin soon";
        names::set_condition(definition, "Terminating", true, "InstanceDeletionPending", pending, &since);
    }

    /// A CRD is always marked as terminating first, whether or not it has custom resources.
    fn has_spec_finalizers(&self, definition: &Value) -> bool {
        !definition.is_terminating()
    }
}

/// Adds the storage version to `status.storedVersions`. Objects may exist in every past storage version.
fn record_stored_version(definition: &mut Value) {
    let stored = items(&definition["spec"]["versions"]).iter().find(|version| boolean(&version["storage"]));
    let Some(name) = stored.map(|version| version["name"].clone()) else { return };
    let versions = object(definition, "status").and_then(|status| list_in(status, "storedVersions"));
    if let Some(versions) = versions.filter(|versions| !versions.contains(&name)) {
        versions.push(name);
    }
}

/// Upstream: `validateCustomResourceConversion`.
fn check_conversion(errors: &mut Errors, path: &Path, conversion: &Value) {
    if conversion.is_null() {
        return;
    }
    check::one_of(errors, &path.child("strategy"), &conversion["strategy"], &["None", "Webhook"]);
    let field_path = path.child("webhookClientConfig");
    let webhook = &conversion["webhook"];
    let versions = path.child("conversionReviewVersions");
    if conversion["strategy"] != "Webhook" {
        if !webhook.is_null() {
            let detail = "should not be set when strategy is not set to Webhook";
            errors.add(FieldError::forbidden(&field_path, detail));
        }
        return;
    }
    let client = &webhook["clientConfig"];
    if client.is_null() {
        errors.add(FieldError::required(&field_path, "required when strategy is set to Webhook"));
    } else {
        check_client(errors, &field_path, client);
    }
    let review_versions = items(&webhook["conversionReviewVersions"]);
    if review_versions.is_empty() {
        errors.add(FieldError::required(&versions, ""));
    } else if !review_versions.iter().any(|version| version == "v1" || version == "v1beta1") {
        let detail = "must include at least one of v1, v1beta1";
        errors.add(FieldError::invalid(&versions, review_versions.to_vec(), detail));
    }
}

/// Upstream: `validateAPIApproval`.
fn check_api_approval(errors: &mut Errors, definition: &Value) {
    let group = text(&definition["spec"]["group"]);
    let is_protected = ["k8s.io", "kubernetes.io"]
        .iter()
        .any(|domain| group.strip_suffix(domain).is_some_and(|rest| rest.is_empty() || rest.ends_with('.')));
    let annotation = definition.annotation(APPROVAL_ANNOTATION).unwrap_or_default();
    let is_url =
        annotation.split_once("://").is_some_and(|(scheme, host)| !scheme.is_empty() && !host.is_empty());
    if !is_protected || annotation.starts_with("unapproved") || is_url {
        return;
    }
    let path = Path::new("metadata").child("annotations").key(APPROVAL_ANNOTATION);
    let reference = "see https://github.com/kubernetes/enhancements/pull/1111";
    let detail = format!("protected groups must have approval annotation {APPROVAL_ANNOTATION:?}");
    errors.add(match annotation {
        "" => FieldError::required(&path, format!("{detail}, {reference}")),
        annotation => {
            let detail =
                format!("{detail} with either a URL or a reason starting with \"unapproved\", {reference}");
            FieldError::invalid(&path, annotation, detail)
        }
    });
}
