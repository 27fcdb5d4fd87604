//! Computes the digests of partitions again that have lost a record: the digest still contains the
//! hash of the lost state, and nobody knows it any more to subtract it.

use std::sync::Arc;

use sojourn_model::session::Partition;

use crate::engine::error::EngineError;
use crate::engine::shared::{Cell, Shared};

/// Records that are read at once.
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
            // Counted under the same lock under which the page was put together. Otherwise a change
            // in between would be counted twice.
            self.page(partition, after, PAGE_ITEMS, |state, records, end| {
                state.recounted(after, records, *end);
            })
            .await?;
        }
    }
}
