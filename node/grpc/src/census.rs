//! How many sessions live here, by namespace.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use sojourn_model::session::{Key, Partition, SecretHash, SessionView};
use sojourn_service::coordinator::Target;
use sojourn_storage::store::Store;

use super::handler::Handler;
use super::status::Failure;

/// Records that one count looks at.
const RECORDS_MAX: usize = 4_096;

/// Records read in one go.
const SCAN_RECORDS: usize = 256;

/// For how long the sessions of the node are counted: whoever asks how it is has an answer soon, however busy it is.
const COUNT_MAX: Duration = Duration::from_millis(50);

/// What was counted in a partition.
#[derive(Debug, Default)]
pub(super) struct Census {
    /// Records that live, by namespace. In the global partition these are principals and policies.
    pub(super) live: BTreeMap<String, u64>,
    /// The other records, by namespace.
    pub(super) ended: BTreeMap<String, u64>,
    /// Where to go on; none: nothing is left.
    pub(super) rest_after: Option<Key>,
    looked_at: usize,
}

impl Handler {
    /// What a node has on its disk, and what still fits there, asked for where waiting for it holds nobody up; 0 and
    /// none if it cannot be told.
    pub(super) async fn disk_bytes(&self, store: &Arc<dyn Store>) -> (u64, Option<u64>) {
        let store = store.clone();
        let ask = move || (store.disk_bytes().unwrap_or_default(), store.free_bytes().unwrap_or_default());
        self.coordinator.env.spawn.run_blocking(ask).await.unwrap_or_default()
    }

    /// Counts in one partition, from a key on, until enough records have been looked at.
    ///
    /// # Errors
    /// The disk fails, or the time is not certain.
    pub(super) async fn count(&self, partition: Partition, after: Option<Key>) -> Result<Census, Failure> {
        self.count_some(partition, after, RECORDS_MAX).await
    }

    /// How many sessions live in the partitions that this node serves. With more than [`RECORDS_MAX`] records, or
    /// than can be looked at within [`COUNT_MAX`], it is reckoned from those: which key a record has says nothing of it.
    ///
    /// # Errors
    /// The disk fails, or the time is not certain.
    pub(super) async fn live_sessions(&self) -> Result<u64, Failure> {
        let partitions = (0..=u16::MAX).map(Partition).take(self.coordinator.partition_count as usize);
        let (mut live, mut looked_at, mut records) = (0, 0, 0);
        let ends = self.coordinator.env.clock.monotonic() + COUNT_MAX;
        for partition in partitions.filter(|partition| self.coordinator.router.is_here(*partition)) {
            records += self.coordinator.engine.records(partition);
            if looked_at == 0 || looked_at < RECORDS_MAX && self.coordinator.env.clock.monotonic() < ends {
                let census = self.count_some(partition, None, RECORDS_MAX - looked_at).await?;
                live += census.live.values().sum::<u64>();
                looked_at += census.looked_at;
            }
        }
        let looked_at = looked_at as u64;
        if records <= looked_at {
            return Ok(live);
        }
        let reckoned = u128::from(live) * u128::from(records) / u128::from(looked_at.max(1));
        Ok(u64::try_from(reckoned).unwrap_or(u64::MAX))
    }

    async fn count_some(
        &self,
        partition: Partition,
        after: Option<Key>,
        records_max: usize,
    ) -> Result<Census, Failure> {
        let mut census = Census { rest_after: after, ..Census::default() };
        while census.looked_at < records_max {
            let items_max = SCAN_RECORDS.min(records_max - census.looked_at);
            let page = self.coordinator.engine.scan(partition, census.rest_after, items_max).await?;
            let now_ms = self.coordinator.engine.trusted_wall_ms()?;
            for (key, state) in &page {
                let target = Target { key: *key, partition, shown: SecretHash::FIRST };
                let is_live = self.coordinator.is_live(target, state, now_ms).await?;
                let counts = if is_live { &mut census.live } else { &mut census.ended };
                let view = SessionView::open(state, &self.coordinator.decode_limits)?;
                *counts.entry(view.namespace().to_owned()).or_default() += 1;
            }
            census.looked_at += page.len();
            census.rest_after = page.last().filter(|_| page.len() == items_max).map(|(key, _)| *key);
            if census.rest_after.is_none() {
                break;
            }
        }
        Ok(census)
    }
}
