//! Stores the commit machine's state as local records in the log (data format 13).
//!
//! | record ID | content |
//! |---|---|
//! | `0` | The settled `InSyncSet`. |
//! | `1`, intent ID, index | A piece of a length-delimited `Intent`. |
//! | `2`, intent ID | One byte, which marks the intent as committed. |
//!
//! Numbers are big-endian, and an ID is padded with zeros. A crash can leave only some pieces of an intent. No other node
//! has then relied on it, or it has retired.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use sojourn_model::session::Key;
use sojourn_proto::replication::v1 as pb;
use sojourn_storage::engine::{Engine, EngineError};

use crate::commit::{Decision, Intent, JournalEntry, SavedState};
use crate::driver::wire::commit::{decode_intent, decode_set, encode_intent, encode_set};
use crate::in_sync::InSyncSet;

const SETTLED_ID: Key = Key([0; 16]);
const PIECE_TAG: u8 = 1;
const DECISION_TAG: u8 = 2;
/// Keeps log blocks at their usual size.
const PIECE_BYTES: usize = 256 << 10;

/// Turns journal entries into changes of local records. An empty value deletes a record.
#[derive(Default)]
pub(super) struct Journal {
    /// The records of each intent, in the order in which they were written.
    record_ids: BTreeMap<u64, Vec<Key>>,
    /// The previous release cannot read local records, so this waits for the finalization or the first intent.
    unwritten_set: Option<InSyncSet>,
}

fn record_id(tag: u8, intent: u64, index: u32) -> Key {
    Key((u128::from(tag) << 120 | u128::from(intent) << 56 | u128::from(index) << 24).to_be_bytes())
}

impl Journal {
    pub(super) fn open(engine: &Engine) -> (Self, SavedState) {
        let (mut journal, saved) = Self::restore(engine.local_records());
        let torn: Vec<u64> =
            journal.record_ids.keys().copied().filter(|id| !saved.intents.contains_key(id)).collect();
        for id in torn {
            // After a disk error, the next start tries again.
            let _ = journal.write(engine, JournalEntry::Erase(id));
        }
        (journal, saved)
    }

    pub(super) fn write(&mut self, engine: &Engine, entry: JournalEntry) -> Result<(), EngineError> {
        let changes = self.encode(entry, engine.is_upgrade_finalized());
        changes.into_iter().try_for_each(|(id, value)| engine.put_local_record(id, value))
    }

    /// `records` must be sorted.
    fn restore(records: Vec<(Key, Bytes)>) -> (Self, SavedState) {
        let mut saved = SavedState::default();
        let mut by_intent = BTreeMap::<u64, Vec<(Key, Bytes)>>::new();
        for (id, value) in records {
            if id == SETTLED_ID {
                saved.settled = pb::InSyncSet::decode(value)
                    .ok()
                    .and_then(|set| decode_set(set).ok())
                    .unwrap_or_default();
            } else {
                by_intent.entry((u128::from_be_bytes(id.0) >> 56) as u64).or_default().push((id, value));
            }
        }
        let mut journal = Self::default();
        for (id, records) in by_intent {
            saved.intents.extend(restore_intent(id, &records).map(|restored| (id, restored)));
            journal.record_ids.insert(id, records.into_iter().map(|(id, _)| id).collect());
        }
        (journal, saved)
    }

    fn encode(&mut self, entry: JournalEntry, is_upgrade_finalized: bool) -> Vec<(Key, Bytes)> {
        let mut changes = Vec::new();
        let mut added = |id: u64, record: Key, value: Bytes| {
            self.record_ids.entry(id).or_default().push(record);
            changes.push((record, value));
        };
        match entry {
            JournalEntry::Store(intent) => {
                let encoded = Bytes::from(encode_intent(&intent).encode_length_delimited_to_vec());
                for (index, piece) in (0..).zip(encoded.chunks(PIECE_BYTES)) {
                    added(intent.id, record_id(PIECE_TAG, intent.id, index), encoded.slice_ref(piece));
                }
            }
            JournalEntry::Decide(id) => added(id, record_id(DECISION_TAG, id, 0), Bytes::from_static(&[1])),
            JournalEntry::Erase(id) => {
                changes.extend(
                    self.record_ids.remove(&id).into_iter().flatten().map(|record| (record, Bytes::new())),
                );
            }
            JournalEntry::Settle(set) => self.unwritten_set = Some(set),
        }
        // Only a finalized cluster has intents, although this node may not know of the finalization yet.
        if let Some(set) = self.unwritten_set.take_if(|_| is_upgrade_finalized || !self.record_ids.is_empty())
        {
            changes.insert(0, (SETTLED_ID, encode_set(&set).encode_to_vec().into()));
        }
        changes
    }
}

fn restore_intent(id: u64, records: &[(Key, Bytes)]) -> Option<(Arc<Intent>, Decision)> {
    let pieces =
        (0..).zip(records).take_while(|(index, (record, _))| *record == record_id(PIECE_TAG, id, *index));
    let encoded: Vec<u8> = pieces.map(|(_, (_, piece))| &piece[..]).collect::<Vec<_>>().concat();
    let intent = decode_intent(pb::Intent::decode_length_delimited(Bytes::from(encoded)).ok()?).ok()?;
    let is_committed = records.last()?.0 == record_id(DECISION_TAG, id, 0);
    Some((intent, if is_committed { Decision::Committed } else { Decision::Unknown }))
}

#[cfg(test)]
mod tests {
    use sojourn_model::session::{Partition, ReplicaId};

    use super::*;
    use crate::commit::StagedWrite;

    fn intent() -> Arc<Intent> {
        let entry = vec![7; 2 * PIECE_BYTES].into();
        let write = StagedWrite { key: Key([1; 16]), partition: Partition(1), owner: ReplicaId(1), entry };
        Arc::new(Intent { id: u64::MAX - 1, writes: vec![write], ..Intent::default() })
    }

    fn set() -> InSyncSet {
        InSyncSet { number: 4, members: [ReplicaId(1)].into(), is_forced: false }
    }

    #[test]
    fn crash_after_any_record_restores_all_of_an_intent_or_none() {
        let id = intent().id;
        let mut journal = Journal::default();
        let mut records = BTreeMap::new();
        let mut decisions = Vec::new();
        for entry in [
            JournalEntry::Settle(set()),
            JournalEntry::Store(intent()),
            JournalEntry::Decide(id),
            JournalEntry::Erase(id),
        ] {
            for (record, value) in journal.encode(entry, true) {
                records.insert(record, value);
                records.retain(|_, value| !value.is_empty());
                let (mut restored, mut saved) = Journal::restore(records.clone().into_iter().collect());
                assert_eq!(saved.settled, set());
                assert_eq!(restored.encode(JournalEntry::Erase(id), true).len(), records.len() - 1);
                let held = saved.intents.remove(&id);
                assert!(held.as_ref().is_none_or(|(held, _)| *held == intent()));
                decisions.push(held.map(|(_, decision)| decision));
            }
        }
        decisions.dedup();
        assert_eq!(decisions, [None, Some(Decision::Unknown), Some(Decision::Committed), None]);
    }

    #[test]
    fn unfinalized_cluster_gets_no_record_before_its_first_intent() {
        let mut journal = Journal::default();
        assert_eq!(journal.encode(JournalEntry::Settle(set()), false), []);
        assert_eq!(journal.encode(JournalEntry::Store(intent()), false)[0].0, SETTLED_ID);
    }
}
