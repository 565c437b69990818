//! Serves `volumefiles`: relays files between a client, the nodes and the repositories ([`node_rpc::files`]).
//!
//! No object records a request. A node changes a volume only once it has received the whole tree, and keeps its own
//! journal from then on, so a request that is cut off is simply repeated.

mod omit;
mod relay;
mod source;

use std::io;
use std::time::Duration;

use node_rpc::files::node::{self, Action, Extent, Options, Owner};
use node_rpc::files::{Difference, Failure, Message, Operation, Outcome, Request};
use plan_core::World;
use plan_core::objects::guarded_patch;
use plan_core::storage::SELECTED_NODE;
use plan_core::storage::matching::{volume_name, waits_for_consumer};
use serde_json::json;
use storage_plan::file_access::databases::companions;
use storage_plan::file_access::owner::user_of;
use storage_plan::file_access::{OnNode, Refusal, for_reading, for_writing, select_node};
use storage_plan::restore::placement::assigned_node;
use tunnel::service::ServiceStream;

use crate::{Context, Error};
use relay::{Client, NodeStream, Reader};

/// The time for a PVC to get its volume.
const PROVISIONING_TIMEOUT: Duration = Duration::from_mins(2);

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        error.to_string().into()
    }
}

fn failure(error: impl std::fmt::Display) -> Failure {
    format!("{error}").into()
}

/// An authorized request with a normal path.
struct Session<'a> {
    cx: &'a Context,
    request: &'a Request,
    /// Whether the user may restore every namespace.
    is_admin: bool,
}

impl Context {
    /// Serves a request that the API server has authorized, and whose path is normal.
    ///
    /// # Errors
    ///
    /// Fails if the client has disconnected. Other failures are reported to it.
    pub async fn serve_files(
        &self,
        request: &Request,
        is_admin: bool,
        client: ServiceStream,
    ) -> io::Result<()> {
        let mut client = Client::new(client);
        let result = Session { cx: self, request, is_admin }.run(&mut client).await.map_err(|failure| {
            let copy = request.copy.as_ref().map(|copy| format!(" in {copy}")).unwrap_or_default();
            Failure { message: format!("pvc/{}{copy}: {failure}", request.claim), ..failure }
        });
        if let Err(failure) = &result {
            tracing::debug!(
                namespace = request.namespace,
                "cannot {} files: {failure}",
                request.operation.as_str()
            );
        }
        client.finish(result).await
    }
}

impl Session<'_> {
    async fn run(&self, client: &mut Client) -> Result<Outcome, Failure> {
        let path = &self.request.path;
        let now = self.cx.now().as_millisecond();
        match self.request.operation {
            Operation::List => {
                let mut reader = self.open_reader(Extent::Listing).await?;
                reader.start().await?;
                relay::download(reader, client, path, false).await
            }
            Operation::Download => {
                let mut reader = self.open_reader(Extent::Tree).await?;
                let totals = reader.start().await?;
                client.send(&Message::Start(totals)).await?;
                relay::download(reader, client, path, self.request.accepts_queries).await
            }
            Operation::Upload => {
                let volume = self.provision().await?;
                relay::upload(client, self.open_node(volume, Action::Upload).await?, path).await
            }
            Operation::Restore => self.restore(client, now).await,
            Operation::Changes => self.changes().await,
            Operation::Undo => {
                let volume = self.writable()?.ok_or_else(|| failure("it has no volume"))?;
                let id = self.request.change.clone().unwrap_or_default();
                self.open_node(volume, Action::Undo(id, now)).await?.result().await
            }
        }
    }

    async fn restore(&self, client: &mut Client, now: i64) -> Result<Outcome, Failure> {
        let existing = self.writable()?;
        let is_dry_run = self.request.dry_run;
        let mut reader = self.open_reader(if is_dry_run { Extent::Entries } else { Extent::Tree }).await?;
        // This fails for a copy that lacks the path, before a volume is provisioned for it.
        let totals = reader.start().await?;
        client.send(&Message::Start(totals)).await?;
        let node = match existing {
            None if is_dry_run => return Ok(Outcome { totals, ..Outcome::default() }),
            Some(volume) if is_dry_run => return self.check(reader, volume, client).await,
            _ => {
                self.open_node(self.provision().await?, Action::Restore(self.request.change.clone(), now))
                    .await?
            }
        };
        relay::restore(reader, node, client).await
    }

    /// Checks a restore with the entries from `reader`. The copy's content is read only if nothing else differs.
    async fn check(&self, reader: Reader, volume: OnNode, client: &mut Client) -> Result<Outcome, Failure> {
        let node = self.open_node(volume.clone(), Action::Check).await?;
        let mut outcome = relay::restore(reader, node, client).await?;
        if outcome.difference == Difference::InContentAtMost {
            let mut reader = self.open_reader(Extent::Tree).await?;
            reader.start().await?;
            let node = self.open_node(volume, Action::Compare).await?;
            outcome.difference = relay::restore(reader, node, client).await?.difference;
        }
        Ok(outcome)
    }

    /// Returns the files that are read together with the path. A restore needs the logs of a database in one file.
    fn companions(&self) -> Vec<String> {
        if self.request.operation == Operation::Restore { companions(&self.request.path) } else { Vec::new() }
    }

    fn upload_owner(&self) -> Owner {
        let Request { namespace, claim, path, operation, keep_owners, .. } = self.request;
        if *operation != Operation::Upload || *keep_owners {
            return Owner::Sender;
        }
        let pod = user_of(&self.cx.informers.world(), namespace, claim, path);
        pod.map_or(Owner::FirstPod, |pod| Owner::Pod(json!(pod)))
    }

    /// `stead restore --undo` asks this of every PVC, so one that cannot have changes is no error.
    async fn changes(&self) -> Result<Outcome, Failure> {
        let volume = for_reading(&self.cx.informers.world(), &self.request.namespace, &self.request.claim);
        match volume {
            Ok(Some(volume)) => self.open_node(volume, Action::Changes).await?.result().await,
            Err(refusal @ Refusal::Moving(_)) => Err(failure(refusal)),
            // A Restore that holds the PVC is later than all of its changes.
            Ok(None) | Err(_) => Ok(Outcome::default()),
        }
    }

    fn writable(&self) -> Result<Option<OnNode>, Failure> {
        for_writing(&self.cx.informers.world(), &self.request.namespace, &self.request.claim).map_err(failure)
    }

    /// Returns the PVC's volume for writing. Selects a node for a PVC that waits for its first pod.
    async fn provision(&self) -> Result<OnNode, Failure> {
        let Request { namespace, claim, .. } = self.request;
        if let Some(volume) = self.writable()? {
            return Ok(volume);
        }
        let provision = async {
            while let Some((action, version)) = self.select_node()? {
                match self.cx.executor.execute_action(&action).await {
                    Ok(()) => break,
                    Err(error) if error.is_stale() => self.wait_for_update(version.as_deref()).await,
                    Err(error) => return Err(failure(error)),
                }
            }
            self.cx.wait_for(|world| for_writing(world, namespace, claim).transpose()).await.map_err(failure)
        };
        tokio::time::timeout(PROVISIONING_TIMEOUT, provision).await.map_err(|_| {
            failure(format!("it has not got a volume: see `stead why pvc/{claim} -n {namespace}`"))
        })?
    }

    /// Waits until the PVC no longer has this resource version.
    async fn wait_for_update(&self, version: Option<&str>) {
        let updated = |world: &World| {
            let claim = world.claims.get(&self.request.namespace, &self.request.claim);
            claim.is_none_or(|claim| claim.metadata.resource_version.as_deref() != version).then_some(())
        };
        self.cx.wait_for(updated).await;
    }

    /// Returns the write that selects a node and the resource version that it requires, unless none is needed.
    fn select_node(&self) -> Result<Option<(plan_core::Action, Option<String>)>, Failure> {
        let world = self.cx.informers.world();
        let claim = world.claims.get(&self.request.namespace, &self.request.claim);
        let claim = claim.ok_or_else(|| failure(Refusal::Missing))?;
        if assigned_node(&world, claim).is_some()
            || volume_name(claim).is_some()
            || !waits_for_consumer(&world, claim)
        {
            return Ok(None);
        }
        let node = select_node(&world, claim).map_err(failure)?;
        tracing::info!(
            namespace = self.request.namespace,
            "selected node {node} for the files of pvc/{}",
            self.request.claim
        );
        let patch = json!({"metadata": {"annotations": {SELECTED_NODE: node}}});
        Ok(Some((guarded_patch(&**claim, patch), claim.metadata.resource_version.clone())))
    }

    async fn open_node(&self, OnNode { node, name }: OnNode, action: Action) -> io::Result<NodeStream> {
        let Request { namespace, claim, path, copy, .. } = self.request.clone();
        let time = self.cx.now().as_millisecond();
        let options = Options { companions: self.companions(), copy, time, owner: self.upload_owner() };
        let mut stream = self.cx.nodes.open(&node, node_rpc::services::VOLUME_FILES).await?;
        node_rpc::send(&mut stream, &node::Request { namespace, claim, volume: name, path, action, options })
            .await?;
        Ok(NodeStream::new(node, stream))
    }
}
