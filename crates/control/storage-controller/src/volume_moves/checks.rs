//! Has nodes compare replicas with their checksums before a promotion.
//!
//! A takeover waits ten seconds for the lost node to respond. The replicas of its volumes are checked meanwhile, and
//! the promotion takes a clean and recent result if the replica has not changed. Otherwise it checks again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use node_rpc::{receive, send};
use parking_lot::Mutex;
use plan_core::World;
use plan_core::nodes::is_ready;
use storage_plan::change_tracking::Damage;
use storage_plan::placement::kept::Listings;
use storage_plan::placement::{Doubt, LocalCopy, Location, home};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;
use tunnel::service::NodeServices;

use crate::{Error, Result};

/// The time for which a clean result is valid.
const MAX_AGE: Duration = Duration::from_secs(30);

/// The checks that precede their promotions, by node and volume. A replica has at most one, and `None` after it.
#[derive(Default)]
pub(super) struct EarlyChecks(Mutex<BTreeMap<(String, String), Option<EarlyCheck>>>);

struct EarlyCheck {
    /// The state before the check.
    copy: LocalCopy,
    /// Yields the end of the check, if it has found no damage.
    task: AbortOnDropHandle<Option<Instant>>,
}

impl EarlyChecks {
    /// Starts to check the replicas of the volumes whose node has not reported since a reset, and is no longer Ready.
    pub(super) fn start(&self, nodes: &Arc<dyn NodeServices>, world: &World, listings: &Listings) {
        let is_stranded = |volume: &str| {
            world.volumes.get("", volume).is_some_and(|volume| {
                let home = home(world, volume);
                Location::of(volume).doubt == Some(Doubt::Reset)
                    && !listings.contains_key(home)
                    && world.nodes.get("", home).is_some_and(|node| !is_ready(node))
            })
        };
        self.0.lock().retain(|(_, volume), _| world.volumes.get("", volume).is_some());
        for (node, listing) in listings {
            for (volume, listed) in listing {
                // The promotion would first commit a prepared instant.
                let is_final =
                    listed.copy.replica.is_some_and(|one| one.committed.is_some() && one.prepared.is_none());
                if is_final && is_stranded(volume) {
                    self.start_once(nodes, node, volume, &listed.copy);
                }
            }
        }
    }

    fn start_once(&self, nodes: &Arc<dyn NodeServices>, node: &str, volume: &str, copy: &LocalCopy) {
        self.0.lock().entry((node.to_owned(), volume.to_owned())).or_insert_with_key(|key| {
            let nodes = Arc::clone(nodes);
            let (node, volume) = key.clone();
            let task = tokio::spawn(async move {
                matches!(request_check(&*nodes, &node, &volume).await, Ok(None)).then(Instant::now)
            });
            Some(EarlyCheck { copy: copy.clone(), task: AbortOnDropHandle::new(task) })
        });
    }

    /// Returns the first damage to a replica, whose current state is `copy`.
    pub(super) async fn find_damage(
        &self,
        nodes: &dyn NodeServices,
        node: &str,
        volume: &str,
        copy: Option<&LocalCopy>,
    ) -> Result<Option<Damage>> {
        let early = self.0.lock().insert((node.to_owned(), volume.to_owned()), None).flatten();
        if let Some(early) = early.filter(|early| Some(&early.copy) == copy)
            && let Ok(Some(ended)) = early.task.await
            && ended.elapsed() <= MAX_AGE
        {
            return Ok(None);
        }
        request_check(nodes, node, volume).await
    }
}

async fn request_check(nodes: &dyn NodeServices, node: &str, volume: &str) -> Result<Option<Damage>> {
    let mut stream = nodes.open(node, node_rpc::services::REPLICA_CHECK).await?;
    send(&mut stream, &volume).await?;
    receive::<Result<_, String>>(&mut stream).await?.map_err(Error::Other)
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures::future::BoxFuture;
    use storage_plan::placement::Replica;
    use tunnel::node_streams::NodeStreams;
    use tunnel::service::ServiceStream;

    use super::*;

    /// A node that counts its checks.
    struct Node {
        damage: Option<Damage>,
        checks: AtomicUsize,
    }

    impl NodeServices for Node {
        fn open<'a>(&'a self, _: &'a str, _: &'a str) -> BoxFuture<'a, io::Result<ServiceStream>> {
            self.checks.fetch_add(1, Ordering::SeqCst);
            let (near, far) = tokio::io::duplex(4096);
            let response = Ok::<_, String>(self.damage.clone());
            tokio::spawn(async move {
                let mut far: ServiceStream = Box::pin(far);
                receive::<String>(&mut far).await?;
                send(&mut far, &response).await
            });
            Box::pin(async { Ok(Box::pin(near) as ServiceStream) })
        }

        fn streams(&self, _: &str) -> io::Result<Arc<dyn NodeStreams>> {
            Err(io::ErrorKind::Unsupported.into())
        }

        fn is_local(&self, _: &str) -> bool {
            true
        }
    }

    fn copy(committed: i64) -> LocalCopy {
        LocalCopy {
            replica: Some(Replica { committed: Some(committed), prepared: None }),
            ..LocalCopy::default()
        }
    }

    #[tokio::test]
    async fn only_a_clean_and_recent_check_of_the_same_instant_replaces_that_of_the_promotion() {
        for (damage, committed, age, expected) in [
            (None, 1, Duration::ZERO, 0),
            (None, 2, Duration::ZERO, 1),
            (None, 1, 2 * MAX_AGE, 1),
            (Some(Damage::default()), 1, Duration::ZERO, 1),
        ] {
            let node = Arc::new(Node { damage: damage.clone(), checks: AtomicUsize::new(0) });
            let nodes: Arc<dyn NodeServices> = Arc::clone(&node) as _;
            let checks = EarlyChecks::default();
            checks.start_once(&nodes, "b", "pv", &copy(1));
            let key = ("b".to_owned(), "pv".to_owned());
            let EarlyCheck { copy: before, task } = checks.0.lock().remove(&key).flatten().unwrap();
            let ended = task.await.unwrap().and_then(|ended| ended.checked_sub(age));
            let task = AbortOnDropHandle::new(tokio::spawn(std::future::ready(ended)));
            checks.0.lock().insert(key, Some(EarlyCheck { copy: before, task }));
            assert_eq!(node.checks.swap(0, Ordering::SeqCst), 1);

            let current = copy(committed);
            assert_eq!(checks.find_damage(&*nodes, "b", "pv", Some(&current)).await.unwrap(), damage);
            assert_eq!(node.checks.swap(0, Ordering::SeqCst), expected);
            // The result serves once, and a later survey starts no check beside the promotion.
            checks.start_once(&nodes, "b", "pv", &current);
            assert!(checks.0.lock().values().all(Option::is_none));
            assert_eq!(checks.find_damage(&*nodes, "b", "pv", Some(&current)).await.unwrap(), damage);
            assert_eq!(node.checks.load(Ordering::SeqCst), 1);
        }
    }
}
