//! Withholds old records during a rebuild.
//!
//! After a loss of key lists, an old record may belong to a key that was deleted, and whose tombstone the peers have
//! collected. The peers have every other record of that age, so these records are used only if no peer supplies their partition.

use bytes::Bytes;
use sojourn_model::session::{DecodeLimits, Partition, Session, VersionVector};

use crate::engine::disk::salvage::scan_tolerating_corruption;
use crate::engine::{Engine, EngineError, WritesInPeerRecords};
use crate::store::keys::{RecordKey, StoreKey};
use crate::store::{Batch, Store, StoreError, Tree};

/// Sorts after the keys of all partitions, so that a scan for those does not reach these.
const STORE_KEY_PREFIX: [u8; 1] = [0xff];
const RECORDS_PER_PAGE: usize = 256;

fn store_key(record_key: &[u8]) -> Vec<u8> {
    [&STORE_KEY_PREFIX, record_key].concat()
}

/// Merges the value at `key` of [`Tree::Deltas`] into `session`, unless it is missing or corrupt.
pub(super) fn merge_stored_value(
    store: &dyn Store,
    key: &[u8],
    session: &mut Session,
) -> Result<(), StoreError> {
    let value = match store.get(Tree::Deltas, key) {
        Err(StoreError::Corrupt { .. }) => None,
        value => value?,
    };
    if let Some(Ok(stored)) = value.map(|value| Session::decode(&value.into(), &DecodeLimits::default())) {
        session.merge(stored);
    }
    Ok(())
}

/// Returns the change that adds a record or a logged write to the withheld copy.
pub(super) fn withhold(store: &dyn Store, key: RecordKey, mut session: Session) -> Result<Batch, StoreError> {
    let key = store_key(&key.encode());
    merge_stored_value(store, &key, &mut session)?;
    let mut batch = Batch::default();
    batch.put(Tree::Deltas, key, session.encode());
    Ok(batch)
}

/// A corrupt record has no value.
type Page = Vec<(RecordKey, Option<Vec<u8>>)>;

fn read_page(store: &dyn Store, partition: Partition, after: Option<RecordKey>) -> Result<Page, StoreError> {
    let range = RecordKey::range(partition, after.map(|after| after.key));
    let range = (&*store_key(&range.from), &*store_key(&range.to));
    let key_bytes = STORE_KEY_PREFIX.len() + RecordKey::ENCODED_BYTES;
    scan_tolerating_corruption(store, Tree::Deltas, range, key_bytes, RECORDS_PER_PAGE)?
        .into_iter()
        .map(|(key, record)| Ok((RecordKey::decode(&key[STORE_KEY_PREFIX.len()..])?, record)))
        .collect()
}

pub(super) fn delete_withheld_records(store: &dyn Store, partition: Partition) -> Result<(), StoreError> {
    loop {
        let mut batch = Batch::default();
        for (key, _) in read_page(store, partition, None)? {
            batch.remove(Tree::Deltas, store_key(&key.encode()));
        }
        if batch.changes.is_empty() {
            return Ok(());
        }
        store.apply(batch)?;
    }
}

impl Engine {
    pub(super) async fn restore_withheld_records(&self, partition: Partition) -> Result<(), EngineError> {
        let mut after = None;
        loop {
            let page = self
                .shared
                .run_store_operation(move |shared| read_page(&*shared.store, partition, after))
                .await?;
            let Some((last, _)) = page.last() else { return Ok(()) };
            after = Some(*last);
            let records = page.into_iter().filter_map(|(at, record)| Some((at.key, Bytes::from(record?))));
            let writes = WritesInPeerRecords::Unknown { seen: VersionVector::default() };
            self.merge_peer_records(partition, records.collect(), writes).await?;
        }
    }
}
