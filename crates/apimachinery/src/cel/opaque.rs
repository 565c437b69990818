//! Values that only functions look into: addresses, amounts, versions, and questions to the authorizer.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use super::amount::Amount;
use crate::structural::formats::Url;

/// A value of one of Kubernetes' own types.
#[derive(Clone, Debug)]
pub enum Opaque<'a> {
    /// `ip('10.0.0.1')`
    Ip(IpAddr),
    /// `cidr('10.0.0.0/8')`
    Cidr(IpAddr, u8),
    /// `url('https://example.com')`
    Url(Arc<Url>),
    /// `quantity('1Gi')`
    Quantity(Arc<Amount>),
    /// `semver('1.2.3')`
    Semver(Arc<Semver>),
    /// `format.dns1123Label()`
    Format(&'static str),
    /// `authorizer`, and what is made of it.
    Question(Arc<Question<'a>>),
    /// The answer.
    Decision(Arc<Decision>),
}

/// A semantic version (semver.org).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Semver {
    pub(super) numbers: [u64; 3],
    pub(super) before: Vec<String>,
    pub(super) build: String,
}

/// Who can say what users may do.
pub trait Authorizer: Sync {
    /// Whether it is allowed.
    fn decide(&self, question: &Question<'_>) -> Decision;
}

/// What somebody may want to do.
#[derive(Clone)]
pub struct Question<'a> {
    pub(super) authorizer: &'a dyn Authorizer,
    pub(super) step: Step,
    /// `NAMESPACE`, `NAME` of a ServiceAccount; `None`: whoever sends the request.
    pub account: Option<(String, String)>,
    /// The verb.
    pub verb: String,
    /// A path that is none of a resource's.
    pub path: String,
    /// The group.
    pub group: String,
    /// The resource, in plural.
    pub resource: String,
    /// Its part.
    pub subresource: String,
    /// Where it is.
    pub namespace: String,
    /// Its name.
    pub name: String,
}

/// How much of a question has been asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Who,
    Path,
    Group,
    Resource,
}

/// What came of a question.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Decision {
    /// Whether it is allowed.
    pub allowed: bool,
    /// Why.
    pub reason: String,
}

impl<'a> Question<'a> {
    /// `authorizer`: who sends the request, and nothing more.
    pub fn new(authorizer: &'a dyn Authorizer) -> Self {
        let none = String::new;
        Self {
            authorizer,
            step: Step::Who,
            account: None,
            verb: none(),
            path: none(),
            group: none(),
            resource: none(),
            subresource: none(),
            namespace: none(),
            name: none(),
        }
    }

    /// `authorizer.requestResource`: what the request is about.
    #[must_use]
    pub fn about(
        mut self,
        group: &str,
        resource: &str,
        subresource: &str,
        namespace: &str,
        name: &str,
    ) -> Self {
        self.step = Step::Resource;
        self.group = group.to_owned();
        self.resource = resource.to_owned();
        self.subresource = subresource.to_owned();
        self.namespace = namespace.to_owned();
        self.name = name.to_owned();
        self
    }
}

impl fmt::Debug for Question<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} {} {}{}/{}", self.step, self.verb, self.path, self.group, self.resource)
    }
}

pub(super) const IP: &str = "net.IP";
pub(super) const CIDR: &str = "net.CIDR";
pub(super) const URL: &str = "kubernetes.URL";
pub(super) const QUANTITY: &str = "kubernetes.Quantity";
pub(super) const SEMVER: &str = "kubernetes.Semver";
pub(super) const FORMAT: &str = "kubernetes.NamedFormat";
/// The type of `authorizer`.
pub const AUTHORIZER: &str = "kubernetes.authorization.Authorizer";
pub(super) const PATH_CHECK: &str = "kubernetes.authorization.PathCheck";
pub(super) const GROUP_CHECK: &str = "kubernetes.authorization.GroupCheck";
pub(super) const RESOURCE_CHECK: &str = "kubernetes.authorization.ResourceCheck";
pub(super) const DECISION: &str = "kubernetes.authorization.Decision";

impl Opaque<'_> {
    pub(super) fn type_name(&self) -> &'static str {
        match self {
            Self::Ip(_) => IP,
            Self::Cidr(..) => CIDR,
            Self::Url(_) => URL,
            Self::Quantity(_) => QUANTITY,
            Self::Semver(_) => SEMVER,
            Self::Format(_) => FORMAT,
            Self::Question(question) => match question.step {
                Step::Who => AUTHORIZER,
                Step::Path => PATH_CHECK,
                Step::Group => GROUP_CHECK,
                Step::Resource => RESOURCE_CHECK,
            },
            Self::Decision(_) => DECISION,
        }
    }
}

impl PartialEq for Opaque<'_> {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Ip(one), Self::Ip(two)) => one == two,
            (Self::Cidr(one, bits), Self::Cidr(two, others)) => one == two && bits == others,
            (Self::Url(one), Self::Url(two)) => one == two,
            (Self::Quantity(one), Self::Quantity(two)) => one.compare(**two).is_eq(),
            (Self::Semver(one), Self::Semver(two)) => one.cmp_precedence(two).is_eq(),
            (Self::Format(one), Self::Format(two)) => one == two,
            (Self::Decision(one), Self::Decision(two)) => one == two,
            _ => false,
        }
    }
}
