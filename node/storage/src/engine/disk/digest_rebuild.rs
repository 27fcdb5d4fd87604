//! Rebuilds the digests of partitions that have lost a record. The old digest still includes the lost
//! record's hash, which cannot be subtracted without the lost state.

use std::sync::Arc;

use sojourn_model::session::Partition;

use crate::engine::error::EngineError;
use crate::engine::partition::ScanScope;
use crate::engine::shared::{EngineShared, SharedPartitionState};

/// The number of records to read and hash at a time.
const RECORDS_PER_PAGE: usize = 256;

impl EngineShared {
    pub(in crate::engine) async fn rebuild_digests(self: &Arc<Self>) {
        for (number, cell) in self.partition_states.iter().enumerate() {
            let partition = Partition(u16::try_from(number).unwrap_or(u16::MAX));
            if let Err(error) = self.rebuild_digest(partition, cell).await {
                sojourn_base::warn!(
                    %error,
                    partition = partition.0,
                    "cannot recompute the partition digest; will retry"
                );
            }
        }
    }

    async fn rebuild_digest(
        self: &Arc<Self>,
        partition: Partition,
        cell: &SharedPartitionState,
    ) -> Result<(), EngineError> {
        loop {
            let after = match cell.state.lock().digest_rebuild() {
                Some(rebuild) => rebuild.last_scanned_key(),
                None => return Ok(()),
            };
            // Hash the page while holding the lock under which it was assembled. Otherwise, a concurrent
            // change would be counted incorrectly.
            self.read_record_page(
                partition,
                ScanScope::AllRecords,
                after,
                RECORDS_PER_PAGE,
                |state, records, end| {
                    state.advance_digest_rebuild(after, records, *end);
                },
            )
            .await?;
        }
    }
}
