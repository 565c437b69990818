//! Connections whose TLS handshake is not done yet. It takes milliseconds: when there are too many, the oldest is
//! closed, so that a client that opens connections and sends nothing keeps nobody else out.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::oneshot;

/// Bounds how many there are at once. Cheap to clone: all clones are one.
#[derive(Clone)]
pub(crate) struct HandshakeLimit {
    max_pending: usize,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    /// The oldest first. Dropping the sender tells a connection to close.
    waiting: VecDeque<(u64, oneshot::Sender<()>)>,
    next_id: u64,
}

/// One handshake, until it is dropped.
pub(crate) struct Handshake {
    limit: HandshakeLimit,
    id: u64,
    eviction: oneshot::Receiver<()>,
}

impl HandshakeLimit {
    /// At most so many at once.
    pub(crate) fn new(max_pending: usize) -> Self {
        Self { max_pending, state: Arc::default() }
    }

    /// Begins one more; the oldest makes room where there are too many.
    pub(crate) fn begin(&self) -> Handshake {
        let (sender, eviction) = oneshot::channel();
        let mut state = self.lock();
        let id = state.next_id;
        state.next_id += 1;
        if state.waiting.len() >= self.max_pending {
            state.waiting.pop_front();
        }
        state.waiting.push_back((id, sender));
        Handshake { limit: self.clone(), id, eviction }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Handshake {
    /// Resolves when it has to make room for others.
    pub(crate) async fn evicted(&mut self) {
        let _ = (&mut self.eviction).await;
    }
}

impl Drop for Handshake {
    fn drop(&mut self) {
        let mut state = self.limit.lock();
        if let Ok(index) = state.waiting.binary_search_by_key(&self.id, |(id, _)| *id) {
            state.waiting.remove(index);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn oldest_handshake_is_evicted_and_finished_ones_free_slots() {
        let limit = HandshakeLimit::new(2);
        let is_evicted = |handshake: &mut Handshake| handshake.evicted().now_or_never().is_some();
        let [mut first, mut second] = [limit.begin(), limit.begin()];
        assert!(!is_evicted(&mut first) && !is_evicted(&mut second));
        let mut third = limit.begin();
        assert!(is_evicted(&mut first) && !is_evicted(&mut second) && !is_evicted(&mut third));
        drop((first, second));
        let mut fourth = limit.begin();
        assert!(!is_evicted(&mut third) && !is_evicted(&mut fourth));
    }
}
