//! Recovers from a repair of the store that could not determine which records were lost.
//!
//! Any record may then be missing or outdated. The node keeps its records, because some writes may exist nowhere else,
//! but forgets which writes it has received. It serves nothing until replication has merged in the partitions of
//! intact replicas.
//!
//! The loss of log blocks that no checkpoint includes needs the same merge, but leaves the records consistent.

use std::sync::atomic::Ordering;

use sojourn_model::session::Partition;

use super::withheld::delete_withheld_records;
use crate::engine::{Engine, EngineError};
use crate::store::keys::REBUILD_MARKER_KEY;
use crate::store::save_metadata;

impl Engine {
    /// Unstable. Returns whether this node has lost unknown records, and must not serve its data to anyone.
    #[doc(hidden)]
    #[must_use]
    pub fn is_rebuilding(&self) -> bool {
        self.shared.is_rebuilding.load(Ordering::Acquire)
    }

    /// Unstable. Records that every partition except `uncopied` has been copied from an intact replica.
    ///
    /// # Errors
    /// Fails if the disk fails.
    #[doc(hidden)]
    pub async fn finish_rebuild(&self, uncopied: &[Partition]) -> Result<(), EngineError> {
        for partition in uncopied {
            self.restore_withheld_records(*partition).await?;
        }
        // No metadata from before the repair may remain on disk.
        self.shared.partition_states.iter().for_each(|cell| cell.state.lock().mark_metadata_changed());
        self.maintenance.persist().await?;
        self.shared
            .run_store_operation(|shared| {
                for partition in shared.config.partitions() {
                    delete_withheld_records(&*shared.store, partition)?;
                }
                shared.require_database_purge()?;
                save_metadata(&*shared.store, &REBUILD_MARKER_KEY, None)
            })
            .await?;
        self.shared.is_rebuilding.store(false, Ordering::Release);
        Ok(())
    }
}
