//! Rebuilds a partition's corrupt metadata from its records.
//!
//! The version vector cannot be recovered, and stays empty. That is safe: the node reports fewer writes than
//! it has, peers resend them, and merging is idempotent. New local writes use a new origin, so no dot is
//! reused.

use sojourn_model::session::{DecodeLimits, Partition, Session, SessionValidity};

use super::withheld::{merge_stored_value, withhold};
use crate::engine::disk::salvage;
use crate::engine::partition::deleted_expiries::DeletedExpiries;
use crate::engine::partition::metadata::PartitionMetadata;
use crate::store::keys::{RecordKey, StoreKey};
use crate::store::{Store, StoreError, Tree};

/// The number of records to read from the store at a time.
const RECORDS_PER_PAGE: usize = 256;

/// Withholds the records for which `is_too_old` returns true.
pub(super) fn rebuild_partition_metadata(
    store: &dyn Store,
    partition: Partition,
    is_too_old: impl Fn(&Session) -> bool,
) -> Result<PartitionMetadata, StoreError> {
    let mut metadata = PartitionMetadata {
        needs_digest_rebuild: true,
        deleted_expiries: DeletedExpiries::unknown(),
        ..PartitionMetadata::default()
    };
    let mut after = None;
    loop {
        let range = RecordKey::range(partition, after);
        let page = salvage::scan_tolerating_corruption(
            store,
            Tree::Records,
            (&range.from, &range.to),
            RecordKey::ENCODED_BYTES,
            RECORDS_PER_PAGE,
        )?;
        if page.is_empty() {
            return Ok(metadata);
        }
        for (store_key, state) in page {
            let key = RecordKey::decode(&store_key)?.key;
            // A corrupt record is counted here, and quarantined later when the digest rebuild reads it.
            let mut session =
                state.and_then(|state| Session::decode(&state.into(), &DecodeLimits::default()).ok());
            after = Some(key);
            if let Some(session) = session.as_mut().filter(|session| is_too_old(session)) {
                merge_stored_value(store, &store_key, session)?;
            }
            if let Some(session) = session.take_if(|session| is_too_old(session)) {
                let mut batch = withhold(store, RecordKey { partition, key }, session)?;
                batch.remove(Tree::Deltas, store_key.clone());
                batch.remove(Tree::Records, store_key);
                store.apply(batch)?;
                continue;
            }
            if session.is_some_and(|session| session.liveness(0) == SessionValidity::Partial) {
                metadata.incomplete_record_keys.insert(key);
            }
            metadata.digest.records += 1;
        }
    }
}
