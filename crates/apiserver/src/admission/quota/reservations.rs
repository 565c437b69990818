//! Writes under way that take room: they may come or not, and until that is known nobody else gets it.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use planner::resource_quota::{QuotaAmounts, sum};
use store::{Event, Revision, Store, Versioned};

/// All of them.
#[derive(Default)]
pub(super) struct Reservations(Mutex<Vec<Arc<Reservation>>>);

/// One write.
pub(super) struct Reservation {
    pub(super) key: String,
    pub(super) namespace: String,
    pub(super) write_id: WriteId,
    /// What it takes, by quota.
    pub(super) amounts: Vec<(String, QuotaAmounts)>,
}

/// How a write is known when the store tells of it.
pub(super) enum WriteId {
    /// The object that it makes.
    Uid(String),
    /// What it replaces. Another write in its place makes it fail.
    Replaces(Revision),
}

/// Room that is kept for one write until that is over.
pub(in super::super) struct ReservationGuard {
    reservations: Arc<Reservations>,
    reservation: Arc<Reservation>,
}

impl Drop for ReservationGuard {
    fn drop(&mut self) {
        self.reservations.remove(&self.reservation);
    }
}

impl Reservations {
    /// Keeps room while the answer lives.
    pub(super) fn reserve(self: &Arc<Self>, reservation: Reservation) -> ReservationGuard {
        let reservation = Arc::new(reservation);
        self.lock().push(Arc::clone(&reservation));
        ReservationGuard { reservations: Arc::clone(self), reservation }
    }

    fn remove(&self, reservation: &Arc<Reservation>) {
        self.lock().retain(|existing| !Arc::ptr_eq(existing, reservation));
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Arc<Reservation>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Reservation {
    fn is_settled(&self, previous: Option<&Versioned>, current: Option<&Versioned>) -> bool {
        match &self.write_id {
            WriteId::Uid(uid) => current.is_some_and(|created| {
                created.value.windows(uid.len()).any(|window| window == uid.as_bytes())
            }),
            WriteId::Replaces(revision) => previous.is_some_and(|old| old.revision == *revision),
        }
    }
}

/// Those that were under way at one moment, without those of which the store has told since: these are counted already.
pub(super) struct PendingReservations<'p> {
    reservations: &'p Reservations,
    remaining: Vec<Arc<Reservation>>,
}

impl<'p> PendingReservations<'p> {
    pub(super) fn snapshot(reservations: &'p Reservations) -> Self {
        Self { reservations, remaining: reservations.lock().clone() }
    }

    /// The store tells of a write.
    pub(super) fn apply_event(&mut self, event: &Event) {
        self.settle(event.key(), |reservation| {
            reservation.is_settled(event.previous.as_ref(), event.current.as_ref())
        });
    }

    /// Looks at what is there, where the store has told too much to hear all of it.
    pub(super) async fn resync(&mut self, store: &dyn Store) -> Result<(), store::Error> {
        let keys: Vec<String> = self.remaining.iter().map(|reservation| reservation.key.clone()).collect();
        for key in keys {
            let (stored, _) = store.get(&key).await?;
            self.settle(&key, |reservation| match reservation.write_id {
                WriteId::Uid(_) => reservation.is_settled(None, stored.as_ref()),
                WriteId::Replaces(_) => !reservation.is_settled(stored.as_ref(), None),
            });
        }
        Ok(())
    }

    fn settle(&mut self, key: &str, is_settled: impl Fn(&Reservation) -> bool) {
        let reservations = self.reservations;
        self.remaining.retain(|reservation| {
            let is_settled = reservation.key == key && is_settled(reservation);
            if is_settled {
                reservations.remove(reservation);
            }
            !is_settled
        });
    }

    /// What they take of one quota.
    pub(super) fn reserved_for(&self, namespace: &str, quota: &str) -> QuotaAmounts {
        let in_namespace = self.remaining.iter().filter(|reservation| reservation.namespace == namespace);
        sum(in_namespace
            .flat_map(|reservation| &reservation.amounts)
            .filter(|(name, _)| name == quota)
            .map(|(_, amounts)| amounts))
    }
}
