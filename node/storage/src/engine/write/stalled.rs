//! The queue of local writes that are waiting for a checkpoint to make room.
//!
//! Each step of a checkpoint makes room for a few dozen writes. Waking thousands for it would cost more than the
//! step, and would admit them in no particular order.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;

/// The number of writes that one step of a checkpoint wakes. Each one that is admitted wakes another.
const WRITES_WOKEN_PER_STEP: usize = 16;

/// The monotonic time at which a write began to wait, and a number that breaks ties.
type QueuePosition = (Duration, u64);

#[derive(Default)]
pub(in crate::engine) struct StalledWriteQueue {
    /// Dropping a sender wakes its write. A woken write is not listed, so one whose future is no longer polled
    /// cannot block the others.
    sleeping: Mutex<BTreeMap<QueuePosition, oneshot::Sender<()>>>,
    arrival_count: AtomicU64,
}

/// A write's position in the queue. The write keeps it if it wakes and finds no room.
pub(super) struct StalledWrite<'a> {
    queue: &'a StalledWriteQueue,
    position: QueuePosition,
}

impl StalledWriteQueue {
    pub(super) fn join(&self, now: Duration) -> StalledWrite<'_> {
        StalledWrite { queue: self, position: (now, self.arrival_count.fetch_add(1, Ordering::Relaxed)) }
    }

    /// Returns the monotonic time since which the oldest write has been waiting.
    pub(super) fn stalled_since(&self) -> Option<Duration> {
        self.sleeping.lock().first_key_value().map(|((since, _), _)| *since)
    }

    pub(in crate::engine) fn wake_oldest(&self) {
        let mut sleeping = self.sleeping.lock();
        std::iter::from_fn(|| sleeping.pop_first()).take(WRITES_WOKEN_PER_STEP).for_each(drop);
    }

    pub(in crate::engine) fn wake_all(&self) {
        self.sleeping.lock().clear();
    }
}

impl StalledWrite<'_> {
    /// Returns a future that completes at this write's next turn. It is registered before it is first polled.
    pub(super) fn next_turn(&self) -> oneshot::Receiver<()> {
        let (sender, receiver) = oneshot::channel();
        self.queue.sleeping.lock().insert(self.position, sender);
        receiver
    }
}

impl Drop for StalledWrite<'_> {
    fn drop(&mut self) {
        let mut sleeping = self.queue.sleeping.lock();
        sleeping.remove(&self.position);
        // There may be room for the next write too.
        sleeping.pop_first();
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot::error::TryRecvError;

    use super::*;

    fn woken(turns: &mut [oneshot::Receiver<()>]) -> Vec<usize> {
        (0..turns.len()).filter(|index| turns[*index].try_recv() == Err(TryRecvError::Closed)).collect()
    }

    #[test]
    fn writes_wake_in_order_and_keep_their_position() {
        let queue = StalledWriteQueue::default();
        let mut writes: Vec<_> = (0..200).map(|ms| queue.join(Duration::from_millis(ms))).collect();
        let mut turns: Vec<_> = writes.iter().map(StalledWrite::next_turn).collect();
        queue.wake_oldest();
        assert_eq!(woken(&mut turns), Vec::from_iter(0..16));

        turns[5] = writes[5].next_turn();
        assert_eq!(queue.stalled_since(), Some(Duration::from_millis(5)));
        writes.drain(..2).for_each(drop);
        assert_eq!(woken(&mut turns), Vec::from_iter(0..17));

        queue.wake_all();
        assert_eq!((woken(&mut turns).len(), queue.stalled_since()), (200, None));
    }
}
