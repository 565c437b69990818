//! The role of a machine. No file stores it: it follows from the credentials and the state in the data directory.

use std::path::PathBuf;

use anyhow::Result;

use super::Instance;
use crate::files;

/// The node's credentials from before a reset, with which the server can rejoin the former ones.
const FORMER_NODE_KUBECONFIG: &str = "pki/former-node-kubeconfig";

/// The role of a machine in its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// It has neither state nor credentials.
    New,
    /// The only server.
    Standalone,
    /// The only server since a takeover, reset or restore. The former servers may have done the same.
    Survivor,
    /// One of several servers.
    Server,
    /// A node of a remote server.
    Worker,
    /// A node of a remote server that runs an etcd member instead of pods.
    Witness,
}

impl Role {
    /// Returns whether the node has no API server, and so neither the CA's key nor an admin's kubeconfig.
    pub fn is_agent(self) -> bool {
        matches!(self, Self::Worker | Self::Witness)
    }

    /// Returns whether the node reaches the API with a node's certificate, instead of in its own process.
    pub fn is_member(self) -> bool {
        self.is_agent() || self == Self::Server
    }
}

impl Instance {
    /// Reads the role. A file that cannot be examined counts as present, so that opening it fails instead.
    pub fn role(&self) -> Role {
        if self.has_state() {
            if files::may_exist(&self.node_kubeconfig()) {
                Role::Server
            } else if files::may_exist(&self.former_node_kubeconfig()) {
                Role::Survivor
            } else {
                Role::Standalone
            }
        } else if !files::may_exist(&self.kubeconfig()) {
            Role::New
        } else if files::may_exist(&self.witness().dir) {
            Role::Witness
        } else {
            Role::Worker
        }
    }

    fn former_node_kubeconfig(&self) -> PathBuf {
        self.dir.join(FORMER_NODE_KUBECONFIG)
    }

    /// Turns a [`Role::Server`] into a [`Role::Standalone`], after the others were removed.
    pub fn become_standalone(&self) -> Result<()> {
        volumes::tear_down(&self.former_node_kubeconfig())?;
        volumes::tear_down(&self.node_kubeconfig())?;
        Ok(())
    }

    /// Turns a [`Role::Server`] into a [`Role::Survivor`]. Other roles stay.
    pub fn become_survivor(&self) -> Result<()> {
        if !files::may_exist(&self.node_kubeconfig()) {
            return Ok(());
        }
        let credentials = std::fs::read_to_string(self.node_kubeconfig())?;
        files::replace(&self.former_node_kubeconfig(), &credentials, 0o600)?;
        Ok(volumes::tear_down(&self.node_kubeconfig())?)
    }

    /// Turns a [`Role::Survivor`] into a [`Role::Server`] again. Other roles stay.
    pub fn become_server_again(&self) -> Result<()> {
        if self.role() != Role::Survivor {
            return Ok(());
        }
        let credentials = std::fs::read_to_string(self.former_node_kubeconfig())?;
        files::replace(&self.node_kubeconfig(), &credentials, 0o600)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn role_follows_the_files() {
        let home = tempfile::tempdir().unwrap();
        let instance = Instance::open(home.path()).unwrap();
        let after_writing = |path: PathBuf| {
            std::fs::write(path, "credentials").unwrap();
            instance.role()
        };
        assert_eq!(instance.role(), Role::New);
        assert_eq!(after_writing(instance.kubeconfig()), Role::Worker);
        assert_eq!(after_writing(instance.witness().dir), Role::Witness);
        assert_eq!(after_writing(instance.store_record()), Role::Standalone);
        instance.become_survivor().unwrap();
        assert_eq!(instance.role(), Role::Standalone);
        assert_eq!(after_writing(instance.node_kubeconfig()), Role::Server);
        // Each change is repeated after a crash.
        for _ in 0..2 {
            instance.become_survivor().unwrap();
            assert_eq!(instance.role(), Role::Survivor);
        }
        for _ in 0..2 {
            instance.become_server_again().unwrap();
            assert_eq!(instance.role(), Role::Server);
        }
        assert_eq!(std::fs::read_to_string(instance.node_kubeconfig()).unwrap(), "credentials");
        instance.become_standalone().unwrap();
        assert_eq!(instance.role(), Role::Standalone);
    }

    #[test]
    fn unreadable_files_do_not_change_the_role() {
        let home = tempfile::tempdir().unwrap();
        let instance = Instance::open(home.path()).unwrap();
        let after_breaking = |path: PathBuf| {
            std::os::unix::fs::symlink(&path, &path).unwrap();
            instance.role()
        };
        assert_eq!(after_breaking(instance.kubeconfig()), Role::Worker);
        assert_eq!(after_breaking(instance.witness().dir), Role::Witness);
        assert_eq!(after_breaking(instance.state()), Role::Standalone);
        assert_eq!(after_breaking(instance.former_node_kubeconfig()), Role::Survivor);
        assert_eq!(after_breaking(instance.node_kubeconfig()), Role::Server);
        instance.become_survivor().unwrap_err();
    }
}
