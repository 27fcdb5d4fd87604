//! Lets the engine collect old tombstones only while all replicas keep up. A node or region can therefore return
//! after any length of time.

use std::sync::Arc;
use std::time::Duration;

use sojourn_storage::engine::Engine;

use crate::core::collection::CollectionRound;
use crate::driver::ReplicationContext;

const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// A round starts over after this long, because moving a partition invalidates its target.
const ROUND_TIMEOUT: Duration = Duration::from_secs(600);
/// How long after its start a round allows collection. Every tombstone that is due by then is far older than the round.
const PERMISSION_MS: u64 = 3_600_000;
const WARNING_INTERVAL: Duration = Duration::from_secs(3_600);

impl ReplicationContext {
    pub(crate) async fn control_tombstone_collection(self: Arc<Self>, engine: Arc<Engine>) {
        let mut warn_at = self.env.clock.monotonic() + WARNING_INTERVAL;
        loop {
            self.allow_collection_while_alone(&engine).await;
            let start = self.env.clock.now();
            let mut round = CollectionRound::new(start.monotonic);
            let is_complete =
                tokio::time::timeout(ROUND_TIMEOUT, self.complete_round(&mut round)).await.is_ok();
            let now = self.env.clock.monotonic();
            // A time from a fast clock would allow collection for too long.
            if is_complete && let Ok(now_ms) = engine.trusted_wall_ms() {
                engine.maintenance().allow_tombstone_collection_until(
                    start.wall_ms.min(now_ms).saturating_add(PERMISSION_MS),
                );
                warn_at = now + WARNING_INTERVAL;
            } else if now >= warn_at {
                warn_at = now + WARNING_INTERVAL;
                self.warn_about_pause(&round);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn allow_collection_while_alone(&self, engine: &Engine) {
        let is_alone = || self.state.lock().core.topology().peers().is_empty();
        if is_alone() {
            engine.maintenance().allow_tombstone_collection_until(u64::MAX);
            while is_alone() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            engine.maintenance().allow_tombstone_collection_until(0);
        }
    }

    async fn complete_round(&self, round: &mut CollectionRound) {
        while !round.advance(&self.state.lock().core, &*self.local_replica, self.env.clock.monotonic()) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn warn_about_pause(&self, round: &CollectionRound) {
        let awaited = round.awaited_peers(&self.state.lock().core);
        let membership = self.membership();
        let nodes: Vec<_> =
            awaited.iter().filter_map(|id| membership.nodes.get(id)).map(|node| &node.name).collect();
        sojourn_base::warn!(
            ?nodes,
            "old tombstones stay on disk until all nodes are connected and up to date; start the missing nodes, \
             or remove them with `sojourn node remove`"
        );
    }
}
