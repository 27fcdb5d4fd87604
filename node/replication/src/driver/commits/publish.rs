//! Applies the writes of a committed intent on this node.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use sojourn_model::session::{Dot, Key, Partition};
use sojourn_storage::engine::{Engine, EngineError};
use sojourn_storage::internal::PublishOptions;

use crate::commit::{Intent, Publisher, StagedWrite};
use crate::driver::ReplicationContext;
use crate::driver::ack_waiters::{AckCondition, RegionAck};

const RETRY_DELAY: Duration = Duration::from_millis(100);
/// The wait for the region is repeated, so this only limits how long a canceled one stays queued.
const ACK_TIMEOUT: Duration = Duration::from_secs(5);
const BYTES_PER_YIELD: usize = 128 << 10;

impl ReplicationContext {
    /// Returns the partitions of the published writes. The outcome is fixed, so this retries until the set changes.
    pub(super) async fn publish_intent(
        self: &Arc<Self>,
        engine: &Engine,
        intent: &Intent,
        publisher: Publisher,
    ) -> BTreeSet<Partition> {
        let me = self.local_origin.replica;
        let writes: Vec<&StagedWrite> = match publisher {
            Publisher::Owner => intent.writes.iter().filter(|write| write.owner == me).collect(),
            Publisher::Replica => {
                // Until then, an excluded node that has not staged the intent may still serve reads.
                self.wait_for_leases().await;
                let state = self.state.lock();
                intent
                    .writes
                    .iter()
                    .filter(|write| state.core.topology().serves_reads(me, write.partition))
                    .collect()
            }
        };
        let mut has_failed = false;
        while let Err(error) = self.publish_writes(engine, intent, &writes, publisher).await {
            if !std::mem::replace(&mut has_failed, true) {
                sojourn_base::warn!(%error, "cannot apply a committed Redis transaction; retrying");
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
        writes.iter().map(|write| write.partition).collect()
    }

    async fn publish_writes(
        self: &Arc<Self>,
        engine: &Engine,
        intent: &Intent,
        writes: &[&StagedWrite],
        publisher: Publisher,
    ) -> Result<(), EngineError> {
        let options = PublishOptions {
            ack: intent.needs_sync || intent.needs_confirmations,
            skips_duplicate: publisher == Publisher::Replica,
        };
        engine.monitor().check_writable()?;
        let mut published: Vec<(Key, Partition, Dot)> = Vec::with_capacity(writes.len());
        let mut last_block = 0;
        let mut bytes = 0;
        for write in writes {
            if let Some(logged) = engine.publish_prepared_write(write.key, &write.entry, options).await? {
                published.push((write.key, write.partition, logged.dot));
                last_block = logged.log_block_number;
            }
            bytes += write.entry.len();
            if bytes >= BYTES_PER_YIELD {
                bytes = 0;
                tokio::task::yield_now().await;
            }
        }
        if let Some(observer) = self.commits.observer().filter(|_| intent.needs_confirmations) {
            observer.record_published(intent.id, &published);
        }
        let is_replicated = publisher == Publisher::Owner && self.wait_for_members(&published).await;
        if intent.needs_sync {
            // The members forget the intent next, so its writes must be as durable as it is.
            engine.wait_until_log_synced().await?;
            if publisher == Publisher::Owner {
                join_all(
                    published.iter().map(|(_, partition, dot)| self.wait_for_region_sync(*partition, *dot)),
                )
                .await;
            }
        } else if !is_replicated && !published.is_empty() {
            engine.wait_until_log_block_written(last_block).await?;
        }
        Ok(())
    }

    /// Returns whether another node has each of the writes.
    async fn wait_for_members(&self, published: &[(Key, Partition, Dot)]) -> bool {
        loop {
            let status = self.partition_ownership.owners_and_leases.read().failover_status();
            let writes = published.iter().map(|(_, partition, dot)| (*partition, dot.seq)).collect();
            match self.wait_for_region(writes, AckCondition::AllWithoutFailover(status), ACK_TIMEOUT).await {
                RegionAck::Replicated => return true,
                RegionAck::OnlyLocal => return false,
                RegionAck::FailedOver | RegionAck::TimedOut => tokio::time::sleep(RETRY_DELAY).await,
            }
        }
    }

    async fn wait_for_leases(&self) {
        loop {
            let changed = self.partition_ownership.view_change_notifier.notified();
            if self.partition_ownership.owners_and_leases.read().has_leases(self.env.clock.monotonic()) {
                return;
            }
            changed.await;
        }
    }
}
