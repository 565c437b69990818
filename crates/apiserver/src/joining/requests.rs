//! Grants and signs requests for certificates: upstream's csrapproving, csrsigning and csrcleaner.

use std::time::Duration;

use apimachinery::meta::ObjectExt;
use apimachinery::status::Status;
use apimachinery::time;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use futures::StreamExt;
use jiff::{SignedDuration, Timestamp};
use planner::nodes::JOINED;
use registry::rbac::Attributes;
use registry::{Kind, Subresource};
use serde_json::{Value, json};

use super::signers::{Asked, Signer};
use crate::api::ApiServer;
use crate::authz;
use crate::exchange::route::Target;
use crate::objects::codec;
use crate::objects::life::Part;
use crate::objects::ownership::Author;
use crate::objects::storage::Update;
use crate::pki::Pki;
use crate::user::UserInfo;

const GROUP: &str = "certificates.k8s.io";
const PLURAL: &str = "certificatesigningrequests";
/// The pause after a failure.
const AGAIN: Duration = Duration::from_secs(1);
/// The longest wait for an expiry: the wall clock may step.
const CLOCK_CHECK: Duration = Duration::from_secs(30);
/// How long requests are kept that are answered, and others (upstream: `certificates/cleaner`).
const KEEP_ANSWERED: SignedDuration = SignedDuration::from_hours(1);
const KEEP_OPEN: SignedDuration = SignedDuration::from_hours(24);

impl ApiServer {
    /// Looks after requests for certificates, for ever. Where there is none, it waits for the first.
    pub async fn sign_certificates(&self, pki: &Pki) {
        let Some(kind) = registry::by_resource(GROUP, "v1", PLURAL) else { return };
        let prefix = registry::storage_prefix(kind);
        loop {
            let seen = self.store().revision();
            let pause = match self.look_at_requests(kind, &prefix, pki).await {
                Ok(next) => next,
                Err(status) => {
                    tracing::warn!("cannot look after requests for certificates: {status}");
                    Some(AGAIN)
                }
            };
            let changed = async {
                if let Ok(mut changes) = self.store().watch(&prefix, seen)
                    && changes.next().await.is_some()
                {
                    return;
                }
                // The store has gone elsewhere, or ended.
                tokio::time::sleep(AGAIN).await;
            };
            match pause {
                None => changed.await,
                Some(pause) => drop(tokio::time::timeout(pause.min(CLOCK_CHECK), changed).await),
            }
        }
    }

    /// Answers all that can be answered. When the next one is to be removed; `None` where there is none.
    async fn look_at_requests(
        &self,
        kind: &'static Kind,
        prefix: &str,
        pki: &Pki,
    ) -> Result<Option<Duration>, Status> {
        let mut next = None::<Duration>;
        for request in self.objects(prefix).await? {
            let name = request.name().to_owned();
            let target = Target { kind, namespace: String::new(), name, subresource: None };
            let left = rest(&request, self.clock().now());
            let answered = match left {
                None => self.forget(&target).await,
                Some(_) if is_answered(&request) => Ok(()),
                Some(_) => self.answer_request(&target, &request, pki).await,
            };
            match answered {
                // Somebody was quicker, and what became of it is looked at again.
                Err(status) if matches!(status.reason, "NotFound" | "Conflict") => {}
                answered => answered?,
            }
            next = next.into_iter().chain(left).min();
        }
        Ok(next)
    }

    async fn forget(&self, target: &Target) -> Result<(), Status> {
        let stored = self.read(target).await?;
        self.remove(target, stored.revision)
            .await
            .map(drop)
            .map_err(|error| Status::internal(error.to_string()))
    }

    async fn answer_request(&self, target: &Target, request: &Value, pki: &Pki) -> Result<(), Status> {
        let Some(signer) = Signer::of(request) else { return Ok(()) };
        let asked = Asked::read(request).and_then(|asked| asked.check(signer).map(|()| asked));
        let is_approved = has(request, "Approved");
        let asked = match asked {
            Ok(asked) => asked,
            Err(why) if is_approved => {
                return self.decide_request(target, "Failed", "SignerValidationFailure", &why).await;
            }
            // A person may still look at it.
            Err(_) => return Ok(()),
        };
        let node = asked.node().filter(|_| signer == Signer::Node);
        let uid = match node {
            None if !is_approved => return Ok(()),
            None => None,
            Some(node) => {
                if !is_approved && !self.may_be_given(request, &asked).await? {
                    return Ok(());
                }
                let uid = self.node_for(node, request, asked.is_by(said(request, "username"))).await?;
                if uid.is_none() && !is_approved {
                    let why = format!(
                        "there is a node {node} already: choose another name with --node-name, or remove that node first \
                         with `stead node remove {node}`"
                    );
                    return self.decide_request(target, "Denied", "NameTaken", &why).await;
                }
                uid
            }
        };
        if !is_approved {
            let why = "Auto approving kubelet client certificate after SubjectAccessReview.";
            self.decide_request(target, "Approved", "AutoApproved", why).await?;
        }
        let certificate = match pki.sign(asked, uid.as_deref()) {
            Ok(certificate) => BASE64_STANDARD.encode(certificate),
            Err(error) => {
                return self.decide_request(target, "Failed", "SigningError", &error.to_string()).await;
            }
        };
        self.change_request(target, Part::Status, |request| {
            request["status"]["certificate"] = certificate.as_str().into();
        })
        .await
    }

    /// Whether who asks for a node's certificate may have it without a person's word.
    async fn may_be_given(&self, request: &Value, asked: &Asked) -> Result<bool, Status> {
        let spec = &request["spec"];
        let mut user = spec.clone();
        user["user"] = spec["username"].clone();
        let user = UserInfo::from_review(&user);
        let subresource = if asked.is_by(&user.name) { "selfnodeclient" } else { "nodeclient" };
        let right = Attributes {
            verb: "create",
            group: GROUP,
            resource: PLURAL,
            subresource,
            ..Attributes::default()
        };
        Ok(authz::decide(self, &user, &right).await?.allowed)
    }

    /// The uid of the node that a certificate is for. One that comes in gets its object now: `None` when there is one
    /// of that name already.
    async fn node_for(
        &self,
        name: &str,
        request: &Value,
        is_its_own: bool,
    ) -> Result<Option<String>, Status> {
        let target = Target {
            kind: &registry::NODE,
            namespace: String::new(),
            name: name.to_owned(),
            subresource: None,
        };
        if is_its_own {
            return Ok(Some(said(request, "uid").to_owned()).filter(|uid| !uid.is_empty()));
        }
        let node = json!({"apiVersion": "v1", "kind": "Node", "spec": {}, "metadata": {"name": name,
            "labels": {"kubernetes.io/hostname": name}, "annotations": {JOINED: request.uid()}}});
        let stored = match self.make(&target, node, false, &Author::Server, &mut Vec::new()).await {
            Err(status) if status.reason == "AlreadyExists" => self.read(&target).await?,
            made => made?,
        };
        let node = codec::decode(&stored)?;
        let is_for_this = node["metadata"]["annotations"][JOINED] == request.uid();
        Ok((is_for_this || has(request, "Approved")).then(|| node.uid().to_owned()))
    }

    async fn decide_request(
        &self,
        target: &Target,
        kind: &str,
        reason: &str,
        why: &str,
    ) -> Result<(), Status> {
        let now = time::format_seconds(self.clock().now());
        let condition = json!({"type": kind, "status": "True", "reason": reason, "message": why,
            "lastUpdateTime": now, "lastTransitionTime": now});
        let part = if kind == "Failed" { Part::Status } else { Part::Approval };
        self.change_request(target, part, |request| {
            let held = request["status"]["conditions"].as_array().cloned().unwrap_or_default();
            request["status"]["conditions"] = held.into_iter().chain([condition.clone()]).collect();
        })
        .await
    }

    async fn change_request(
        &self,
        target: &Target,
        part: Part,
        change: impl Fn(&mut Value) + Send + Sync,
    ) -> Result<(), Status> {
        let subresource = if part == Part::Status { Subresource::Status } else { Subresource::Approval };
        let target = Target { subresource: Some(subresource), ..target.clone() };
        let (author, warnings) = (&Author::Server, &mut Vec::new());
        let update = Update { target: &target, part, dry_run: false, author, warnings };
        let change = |old: &Value, _: &mut Vec<String>| {
            let mut new = old.clone();
            change(&mut new);
            Ok(new)
        };
        self.update(update, change).await.map(drop)
    }
}

fn said<'a>(request: &'a Value, field: &str) -> &'a str {
    request["spec"][field].as_str().unwrap_or_default()
}

fn has(request: &Value, condition: &str) -> bool {
    let mut conditions = request["status"]["conditions"].as_array().into_iter().flatten();
    conditions.any(|held| held["type"] == condition)
}

/// Whether nothing more is to come.
fn is_answered(request: &Value) -> bool {
    request["status"]["certificate"].is_string() || has(request, "Denied") || has(request, "Failed")
}

/// How long a request is kept from `now` on; `None` when it is to go.
fn rest(request: &Value, now: Timestamp) -> Option<Duration> {
    let made: Timestamp = request.meta_str("creationTimestamp").parse().unwrap_or(now);
    let keep = if is_answered(request) { KEEP_ANSWERED } else { KEEP_OPEN };
    Duration::try_from(keep - now.duration_since(made)).ok().filter(|left| !left.is_zero())
}
