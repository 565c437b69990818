//! Values that are saved in the data directory for later starts.

use std::io::ErrorKind;

use anyhow::{Context, Result};
use network::Ipv4Cidr;

use super::{Instance, NODE_NAME, POD_CIDR, SERVERS, SERVICE_CIDR};
use crate::files;

impl Instance {
    /// Saves the pod CIDR for the next start and for `stead down`, which has no flag for it.
    pub fn save_pod_cidr(&self, pod_cidr: Ipv4Cidr) -> Result<()> {
        self.save(POD_CIDR, &pod_cidr.to_string())
    }

    /// Returns the pod CIDR, or `None` if this instance never ran a node.
    pub fn pod_cidr(&self) -> Result<Option<Ipv4Cidr>> {
        self.load_cidr(POD_CIDR)
    }

    /// Saves the service CIDR for the next start, because pods rely on Service IPs.
    pub fn save_service_cidr(&self, service_cidr: Ipv4Cidr) -> Result<()> {
        self.save(SERVICE_CIDR, &service_cidr.to_string())
    }

    /// Returns the service CIDR of the last start, or `None` before the first start or after one by an older release.
    pub fn service_cidr(&self) -> Result<Option<Ipv4Cidr>> {
        self.load_cidr(SERVICE_CIDR)
    }

    /// Saves the node name for the next start: pods are bound to it, and the hostname may change.
    pub fn save_node_name(&self, name: &str) -> Result<()> {
        self.save(NODE_NAME, name)
    }

    /// The node's name at the last start; `None` when this instance never had a node.
    pub fn node_name(&self) -> Result<Option<String>> {
        self.load(NODE_NAME)
    }

    /// Saves the server addresses, each as `host:port`.
    pub fn save_servers(&self, servers: &[String]) -> Result<()> {
        self.save(SERVERS, &servers.join("\n"))
    }

    /// Returns the last known server addresses.
    pub fn servers(&self) -> Result<Vec<String>> {
        Ok(self.load(SERVERS)?.iter().flat_map(|text| text.lines()).map(str::to_owned).collect())
    }

    fn load_cidr(&self, name: &str) -> Result<Option<Ipv4Cidr>> {
        let Some(text) = self.load(name)? else { return Ok(None) };
        let range = text.parse().with_context(|| format!("{} is damaged", self.dir.join(name).display()));
        range.map(Some)
    }

    pub(super) fn save(&self, name: &str, text: &str) -> Result<()> {
        files::replace(&self.dir.join(name), text, 0o644)
    }

    fn load(&self, name: &str) -> Result<Option<String>> {
        let path = self.dir.join(name);
        match std::fs::read_to_string(&path) {
            // Older releases could leave an empty file when the disk was full.
            Ok(text) => Ok(Some(text.trim().to_owned()).filter(|text| !text.is_empty())),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
        }
    }
}
