//! One direction of an emulated WAN link between two regions.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use rand::Rng;
use rand::rngs::StdRng;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::Instant;

use super::conditions::{BandwidthLimiter, InOrderArrivalScheduler, LinkConditions};
use crate::host;

/// Whether an emulated link forwards, holds or rejects traffic.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LinkMode {
    /// The link forwards traffic normally.
    Up,
    /// The link is partitioned. Traffic is held and connections hang until the link is healed.
    Cut,
    /// The link closes existing connections and rejects new ones.
    Reset,
}

/// One direction of the emulated network link between two regions. All connections between those regions
/// share it.
#[derive(Debug)]
pub struct WanLink {
    conditions: LinkConditions,
    mode: watch::Sender<LinkMode>,
    bandwidth_limiter: Mutex<BandwidthLimiter>,
    jitter_rng: Mutex<StdRng>,
    sent_bytes_total: AtomicU64,
}

impl WanLink {
    /// Creates a link that initially forwards traffic, with the given latency, jitter and bandwidth limit.
    pub(crate) fn new(conditions: LinkConditions) -> Self {
        Self {
            conditions,
            mode: watch::Sender::new(LinkMode::Up),
            bandwidth_limiter: Mutex::default(),
            jitter_rng: Mutex::new(host::new_rng()),
            sent_bytes_total: AtomicU64::new(0),
        }
    }

    /// Returns the link's latency, jitter and bandwidth limit.
    pub(crate) fn conditions(&self) -> LinkConditions {
        self.conditions
    }

    /// Returns whether the link currently forwards, holds or rejects traffic.
    pub(crate) fn mode(&self) -> LinkMode {
        *self.mode.borrow()
    }

    /// Returns the total bytes that have entered the link.
    pub(crate) fn sent_bytes_total(&self) -> u64 {
        self.sent_bytes_total.load(Ordering::Relaxed)
    }

    /// Sets whether the link forwards, holds or rejects traffic. The change also applies to existing
    /// connections.
    pub(crate) fn set_mode(&self, mode: LinkMode) {
        self.mode.send_replace(mode);
    }

    /// Records that `bytes` bytes enter the link now. Returns the time at which they arrive at the other end,
    /// given the link's bandwidth, latency and jitter.
    pub(crate) fn schedule_arrival(
        &self,
        arrival_order: &mut InOrderArrivalScheduler,
        bytes: usize,
    ) -> Instant {
        self.sent_bytes_total.fetch_add(bytes as u64, Ordering::Relaxed);
        let sent_at =
            self.bandwidth_limiter.lock().schedule_transmission(host::now(), bytes, &self.conditions);
        let jitter_factor = if self.conditions.jitter.is_zero() {
            0.0
        } else {
            self.jitter_rng.lock().random_range(-1.0..=1.0)
        };
        arrival_order.schedule_next_arrival(sent_at, &self.conditions, jitter_factor)
    }

    /// Waits until data that is due at `arrival` may be delivered: that time has passed and the link is up.
    /// If the link is partitioned, waits until it heals, and then for the link's latency once more.
    pub(crate) async fn wait_for_delivery(&self, arrival: Instant) {
        tokio::time::sleep_until(arrival).await;
        let mut mode = self.mode.subscribe();
        while *mode.borrow_and_update() != LinkMode::Up {
            if mode.changed().await.is_err() {
                return;
            }
            tokio::time::sleep(self.conditions.one_way_latency).await;
        }
    }

    /// Waits until the link enters the `Reset` mode, in which connections must close.
    pub(crate) async fn wait_for_reset(&self) {
        let mut mode = self.mode.subscribe();
        // The sender lives as long as this link, so an error cannot happen.
        let _ = mode.wait_for(|mode| *mode == LinkMode::Reset).await;
    }
}
