//! Rebuilds the corrupt metadata of a partition from its records.
//!
//! The version vector cannot be recovered and stays empty. That is safe: the node then claims to hold less than it does,
//! peers send the rest again, and merging is idempotent. Its own new writes have a new origin.

use sojourn_model::session::{DecodeLimits, Liveness, Partition, Session};

use crate::engine::disk::salvage;
use crate::engine::partition::metadata::Metadata;
use crate::store::keys::{RecordKey, StoreKey};
use crate::store::{Store, StoreError, Tree};

/// Records that are read at once.
const PAGE_ITEMS: usize = 256;

pub(super) fn rebuild_metadata(store: &dyn Store, partition: Partition) -> Result<Metadata, StoreError> {
    let mut metadata = Metadata { recount: true, ..Metadata::default() };
    let mut after = None;
    loop {
        let range = RecordKey::range(partition, after);
        let page =
            salvage::scan(store, Tree::Records, (&range.from, &range.to), RecordKey::BYTES, PAGE_ITEMS)?;
        if page.is_empty() {
            return Ok(metadata);
        }
        for (place, state) in page {
            let key = RecordKey::decode(&place)?.key;
            // A corrupt record is quarantined when the recount reads it.
            let session =
                state.and_then(|state| Session::decode(&state.into(), &DecodeLimits::default()).ok());
            if session.is_some_and(|session| session.liveness(0) == Liveness::Partial) {
                metadata.partial.insert(key);
            }
            metadata.digest.records += 1;
            after = Some(key);
        }
    }
}
