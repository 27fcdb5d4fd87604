//! Limits the number of connections from peers that have not authenticated yet.
//!
//! Rejecting new connections at the limit would let idle sockets lock everyone else out. Instead, a new
//! connection evicts the one that has been idle the longest.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

/// How long a new connection waits at the connection limit before it evicts the longest-idle connection.
/// During a legitimate burst, other connections may finish in that time.
const IDLE_CONNECTION_EVICTION_DELAY: Duration = Duration::from_millis(2);
/// The number of those delays in which a flood replaces all connections. With more, clients would wait for seconds behind
/// it in the listen backlog.
const DELAYS_PER_TURNOVER: usize = 32;

/// A limit on the number of open connections. At the limit, a new connection closes the one that has been
/// idle the longest.
pub struct LruConnectionSlots {
    capacity: usize,
    contended_acquisitions: AtomicUsize,
    /// The token that closes each open connection, keyed by the sequence number of the connection's last
    /// activity. The first entry has been idle the longest.
    eviction_tokens_in_lru_order: Mutex<BTreeMap<u64, CancellationToken>>,
    next_activity_sequence_number: AtomicU64,
}

/// A guard that counts one connection toward the limit, until the guard is dropped or the connection is
/// evicted.
pub struct ConnectionSlot {
    slots: Arc<LruConnectionSlots>,
    /// The sequence number of this connection's last activity, which is its key in
    /// `LruConnectionSlots::eviction_tokens_in_lru_order`. It changes only while that map is locked.
    last_activity_sequence_number: AtomicU64,
    /// A token that is canceled when a newer connection takes this slot. The slot's owner must then close its
    /// connection.
    pub eviction_token: CancellationToken,
}

impl LruConnectionSlots {
    /// Creates `capacity` free connection slots.
    pub fn new(capacity: usize) -> Arc<Self> {
        Arc::new(Self {
            capacity,
            contended_acquisitions: AtomicUsize::new(0),
            eviction_tokens_in_lru_order: Mutex::default(),
            next_activity_sequence_number: AtomicU64::new(0),
        })
    }

    /// Acquires a slot for a new connection. If all slots are still taken after a short wait, evicts the
    /// connection that has been idle the longest.
    pub async fn acquire(self: &Arc<Self>) -> ConnectionSlot {
        let evictions_per_delay = self.capacity.div_ceil(DELAYS_PER_TURNOVER);
        if self.eviction_tokens_in_lru_order.lock().len() >= self.capacity
            && self.contended_acquisitions.fetch_add(1, Ordering::Relaxed).is_multiple_of(evictions_per_delay)
        {
            tokio::time::sleep(IDLE_CONNECTION_EVICTION_DELAY).await;
        }
        let mut holders = self.eviction_tokens_in_lru_order.lock();
        if holders.len() >= self.capacity
            && let Some((_, longest_idle)) = holders.pop_first()
        {
            longest_idle.cancel();
        }
        let activity = self.next_activity_sequence_number.fetch_add(1, Ordering::Relaxed);
        let eviction_token = CancellationToken::new();
        holders.insert(activity, eviction_token.clone());
        ConnectionSlot { slots: self.clone(), last_activity_sequence_number: activity.into(), eviction_token }
    }
}

impl ConnectionSlot {
    /// Marks this slot as the most recently active, so that it is evicted last.
    pub fn mark_active(&self) {
        let mut holders = self.slots.eviction_tokens_in_lru_order.lock();
        let activity = self.slots.next_activity_sequence_number.fetch_add(1, Ordering::Relaxed);
        // An evicted slot is no longer in the map, and must not be inserted again.
        if let Some(evicted) =
            holders.remove(&self.last_activity_sequence_number.swap(activity, Ordering::Relaxed))
        {
            holders.insert(activity, evicted);
        }
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        self.slots.eviction_tokens_in_lru_order.lock().remove(self.last_activity_sequence_number.get_mut());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn full_listen_backlog_drains_within_a_second() {
        let slots = LruConnectionSlots::new(512);
        let mut idle = Vec::new();
        let accept_all = async {
            for _ in 0..4_096 {
                idle.push(slots.acquire().await);
            }
        };
        assert!(tokio::time::timeout(Duration::from_secs(1), accept_all).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn evicts_longest_idle_holder_only_when_full() {
        let slots = LruConnectionSlots::new(2);
        let busy = slots.acquire().await;
        drop(slots.acquire().await);
        let idle = slots.acquire().await;
        busy.mark_active();
        assert!(!idle.eviction_token.is_cancelled());
        let newcomer = slots.acquire().await;
        assert_eq!(
            [busy, idle, newcomer].map(|slot| slot.eviction_token.is_cancelled()),
            [false, true, false]
        );
    }
}
