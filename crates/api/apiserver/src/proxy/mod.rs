//! An HTTP proxy to pods and services (upstream: `apimachinery/pkg/util/proxy`,
//! `pkg/registry/core/{pod,service}/strategy.go` `ResourceLocation`).

mod forward;
mod links;
mod location;

pub(crate) use forward::{ProxyTarget, forward, unreachable};
pub(crate) use location::{
    SchemeNamePort, no_endpoints, pod_address, ready_addresses, service_pod_endpoints,
};
