//! A connection limit for peers that have not authenticated.
//!
//! Rejecting new connections would let idle sockets lock everyone else out. Here the longest idle holder gives way.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

/// How long a newcomer waits before it evicts. When many real clients connect at once, some finish in this time.
const EVICTION_DELAY: Duration = Duration::from_millis(2);

pub struct EvictingSlots {
    capacity: usize,
    /// By the number of their last activity.
    holders: Mutex<BTreeMap<u64, CancellationToken>>,
    activities: AtomicU64,
}

/// Occupied until it is dropped or evicted.
pub struct Slot {
    slots: Arc<EvictingSlots>,
    /// Changes only under the lock of the holders.
    activity: AtomicU64,
    /// The holder must close its connection when this is cancelled.
    pub evicted: CancellationToken,
}

impl EvictingSlots {
    pub fn new(capacity: usize) -> Arc<Self> {
        Arc::new(Self { capacity, holders: Mutex::default(), activities: AtomicU64::new(0) })
    }

    pub async fn acquire(self: &Arc<Self>) -> Slot {
        if self.holders.lock().len() >= self.capacity {
            tokio::time::sleep(EVICTION_DELAY).await;
        }
        let mut holders = self.holders.lock();
        if holders.len() >= self.capacity
            && let Some((_, idlest)) = holders.pop_first()
        {
            idlest.cancel();
        }
        let activity = self.activities.fetch_add(1, Ordering::Relaxed);
        let evicted = CancellationToken::new();
        holders.insert(activity, evicted.clone());
        Slot { slots: self.clone(), activity: activity.into(), evicted }
    }
}

impl Slot {
    /// Makes this holder the last to be evicted.
    pub fn touch(&self) {
        let mut holders = self.slots.holders.lock();
        let activity = self.slots.activities.fetch_add(1, Ordering::Relaxed);
        if let Some(evicted) = holders.remove(&self.activity.swap(activity, Ordering::Relaxed)) {
            holders.insert(activity, evicted);
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.slots.holders.lock().remove(self.activity.get_mut());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_full_pool_evicts_and_the_longest_idle_holder_goes() {
        let slots = EvictingSlots::new(2);
        let busy = slots.acquire().await;
        drop(slots.acquire().await);
        let idle = slots.acquire().await;
        busy.touch();
        assert!(!idle.evicted.is_cancelled());
        let newcomer = slots.acquire().await;
        assert_eq!([busy, idle, newcomer].map(|slot| slot.evicted.is_cancelled()), [false, true, false]);
    }
}
