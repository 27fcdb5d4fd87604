//! Rebuilds the digests of partitions that have lost a record. The old digest still includes the lost
//! record's hash, which cannot be subtracted without the lost state.

use std::sync::Arc;

use sojourn_model::session::Partition;

use crate::engine::error::EngineError;
use crate::engine::shared::{Cell, Shared};

/// The number of records to read per scan.
const PAGE_ITEMS: usize = 256;

impl Shared {
    pub(in crate::engine) async fn recount_digests(self: &Arc<Self>) {
        for (number, cell) in self.cells.iter().enumerate() {
            let partition = Partition(u16::try_from(number).unwrap_or(u16::MAX));
            if let Err(error) = self.recount(partition, cell).await {
                sojourn_base::warn!(
                    %error,
                    partition = partition.0,
                    "cannot recompute the partition digest; will retry"
                );
            }
        }
    }

    async fn recount(self: &Arc<Self>, partition: Partition, cell: &Cell) -> Result<(), EngineError> {
        loop {
            let after = match cell.state.lock().recount() {
                Some(recount) => recount.upto(),
                None => return Ok(()),
            };
            // Hash the page while holding the lock under which it was assembled. Otherwise, a concurrent
            // change would be counted incorrectly.
            self.page(partition, after, PAGE_ITEMS, |state, records, end| {
                state.recounted(after, records, *end);
            })
            .await?;
        }
    }
}
