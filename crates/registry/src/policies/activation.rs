//! What expressions see of a request (upstream: `apiserver/pkg/admission/plugin/cel`).

use std::sync::LazyLock;

use apimachinery::cel::{AUTHORIZER, Authorizer, AuthzCheck, Env, Opaque, Scope, Type, Value as Cel};
use apimachinery::schema::Schema;
use serde_json::Value;

/// A request as policies and the `matchConditions` of webhooks see it. All but the write is null where there is none.
#[derive(Clone, Copy)]
pub struct Activation<'a> {
    /// `admission.k8s.io/v1.AdmissionRequest`; its `object` and `oldObject` are not looked at.
    pub request: &'a Value,
    /// The object as it is to be.
    pub object: &'a Value,
    /// The object as it is.
    pub old_object: &'a Value,
    /// The namespace that it is in.
    pub namespace: &'a Value,
    /// The parameters of a policy.
    pub params: &'a Value,
    /// Who can say what the user may do.
    pub authorizer: &'a dyn Authorizer,
}

impl<'a> Activation<'a> {
    /// The variables of expressions.
    pub(super) fn scope(&self) -> Scope<'a> {
        let dynamic = |value: &'a Value| Cel::from_json(value, &Type::Dyn);
        let to_cel = |check| Cel::Opaque(Opaque::AuthzCheck(std::sync::Arc::new(check)));
        let request_field =
            |pointer: &str| self.request.pointer(pointer).and_then(Value::as_str).unwrap_or_default();
        let resource_check = AuthzCheck::new(self.authorizer).for_resource(
            request_field("/requestResource/group"),
            request_field("/requestResource/resource"),
            request_field("/requestSubResource"),
            request_field("/namespace"),
            request_field("/name"),
        );
        Scope::new([
            ("object", dynamic(self.object)),
            ("oldObject", dynamic(self.old_object)),
            ("request", dynamic(self.request)),
            ("namespaceObject", Cel::from_json(self.namespace, &namespace_type())),
            ("params", dynamic(self.params)),
            ("authorizer", to_cel(AuthzCheck::new(self.authorizer))),
            ("authorizer.requestResource", to_cel(resource_check)),
        ])
    }
}

/// The variables with their types; those of the object, when somebody knows it.
pub(super) fn env(object: &Type, params: Option<Type>) -> Env {
    let mut env = Env::new([
        ("object", object.clone()),
        ("oldObject", object.clone()),
        ("request", REQUEST.clone()),
        ("namespaceObject", namespace_type()),
        ("authorizer", Type::Opaque(AUTHORIZER)),
    ]);
    if let Some(params) = params {
        env.set("params", params);
    }
    env
}

fn namespace_type() -> Type {
    Schema::builtin().type_named("core.v1.Namespace").map_or(Type::Dyn, Type::BuiltIn)
}

/// `kubernetes.AdmissionRequest`: without `uid`, which says nothing here.
static REQUEST: LazyLock<Type> = LazyLock::new(|| {
    let text = || Type::String;
    let texts = || Type::list(Type::String);
    let kind = || {
        let fields = [("group", text()), ("version", text()), ("kind", text())];
        Type::object("kubernetes.GroupVersionKind", fields)
    };
    let resource = || {
        let fields = [("group", text()), ("version", text()), ("resource", text())];
        Type::object("kubernetes.GroupVersionResource", fields)
    };
    let user = [
        ("username", text()),
        ("uid", text()),
        ("groups", texts()),
        ("extra", Type::map(Type::String, texts())),
    ];
    let fields = [
        ("kind", kind()),
        ("resource", resource()),
        ("subResource", text()),
        ("requestKind", kind()),
        ("requestResource", resource()),
        ("requestSubResource", text()),
        ("name", text()),
        ("namespace", text()),
        ("operation", text()),
        ("userInfo", Type::object("kubernetes.UserInfo", user)),
        ("dryRun", Type::Bool),
        ("options", Type::Dyn),
    ];
    Type::object("kubernetes.AdmissionRequest", fields)
});
