//! Keeps a copy of this node's expiry queue at a neighbor, and takes over the queues of neighbors that have stopped.

use std::sync::Arc;
use std::time::Duration;

use sojourn_base::env::Rng as _;
use sojourn_service::internal::{ExpiryUpdate, ExpiryUpdateOutcome};

use super::queue_copies::TAKEOVER_DELAY;
use super::standby::OutgoingCopy;
use crate::client::SharedServerState;

/// How often changes are sent. A crash loses the events of the keys that were first tracked since then.
const UPDATE_INTERVAL: Duration = Duration::from_millis(100);
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);
/// How long a shutdown waits for the standby, which has all but the latest changes anyway.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(1);

impl SharedServerState {
    pub(crate) async fn exchange_expiry_queues(self: Arc<Self>) {
        loop {
            tokio::time::sleep(UPDATE_INTERVAL).await;
            self.take_over_abandoned_queues().await;
            self.update_standby(false).await;
        }
    }

    /// Lets the standby take over immediately, because it may be the next node to restart.
    pub(crate) async fn hand_over_expiry_queue(&self) {
        self.take_over_abandoned_queues().await;
        if tokio::time::timeout(HANDOVER_TIMEOUT, self.update_standby(true)).await.is_err() {
            sojourn_base::debug!("the standby has not confirmed the handover of the expiry queue");
        }
    }

    async fn take_over_abandoned_queues(&self) {
        let notifier = &self.key_event_notifier;
        loop {
            let keys = notifier.standby.copies.lock().take_abandoned_keys(self.env.clock.monotonic());
            if keys.is_empty() {
                return;
            }
            for (key, at_ms) in keys {
                notifier.expiry_queue.lock().adopt(key, at_ms);
            }
            tokio::task::yield_now().await;
        }
    }

    /// Sends updates until the standby is current, or one of them fails.
    async fn update_standby(&self, is_stopping: bool) {
        let queue = &self.key_event_notifier.expiry_queue;
        let mut outgoing = self.key_event_notifier.outgoing_copy.lock().await;
        loop {
            let now = self.env.clock.monotonic();
            // A node that is not ready may be unable to check its keys. It falls silent, so that its standby takes over.
            let needs_copy = !queue.lock().is_empty() && (is_stopping || self.is_ready());
            *outgoing = self.continue_or_start_copy(outgoing.take(), needs_copy, now);
            let Some(copy) = outgoing.as_mut() else { return queue.lock().stop_copy() };
            let update = &mut copy.next_update;
            if update.changes.is_empty() {
                update.changes = queue.lock().take_changes();
            }
            let is_current = update.changes.is_empty();
            update.is_last = is_current && is_stopping;
            if is_current && !(needs_copy && (is_stopping || now >= copy.updated_at + HEARTBEAT_INTERVAL)) {
                return;
            }
            match self.key_service.send_expiry_update(copy.standby, update.clone()).await {
                ExpiryUpdateOutcome::Applied => {
                    update.is_first = false;
                    update.changes.clear();
                    copy.updated_at = now;
                    if is_current {
                        return;
                    }
                }
                ExpiryUpdateOutcome::UnknownCopy => *outgoing = None,
                ExpiryUpdateOutcome::Failed => return,
            }
        }
    }

    /// A working standby is never replaced, because it would take over the keys of its abandoned copy.
    fn continue_or_start_copy(
        &self,
        current: Option<OutgoingCopy>,
        needs_copy: bool,
        now: Duration,
    ) -> Option<OutgoingCopy> {
        if current.is_none() && !needs_copy {
            return None;
        }
        let candidates = self.key_service.expiry_standby_candidates();
        let failed_standby = match current {
            Some(copy) if candidates.contains(&copy.standby) && now < copy.updated_at + TAKEOVER_DELAY => {
                return Some(copy);
            }
            copy => copy.filter(|copy| copy.next_update.is_first).map(|copy| copy.standby),
        };
        // A neighbor without a Redis port accepts no copy, so the next one gets its turn.
        let failed_position = candidates.iter().position(|node| Some(*node) == failed_standby);
        let position = failed_position.map_or(0, |position| (position + 1) % candidates.len());
        let standby = *candidates.get(position).filter(|_| needs_copy)?;
        self.key_event_notifier.expiry_queue.lock().start_copy();
        let copy_id = self.env.rng.with(|rng| rng.random());
        let next_update = ExpiryUpdate { copy_id, is_first: true, ..ExpiryUpdate::default() };
        Some(OutgoingCopy { standby, next_update, updated_at: now })
    }
}
