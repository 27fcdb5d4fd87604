//! An intent, and the messages that members exchange about it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use sojourn_model::session::{Key, Partition, ReplicaId};

use crate::in_sync::InSyncSet;

/// The largest intent, in bytes of log entries. A transaction's commands and the records that it reads are smaller.
pub const INTENT_BYTES_MAX: usize = 512 << 20;

/// The finished log entries of one transaction. Merging them is idempotent, so any replica can apply them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Intent {
    /// The transaction's random ID.
    pub id: u64,
    /// The writes, at most one per key.
    pub writes: Vec<StagedWrite>,
    /// The other keys that the transaction has locked.
    pub read_keys: Vec<Key>,
    /// Whether the commit must survive a power loss of the whole region.
    pub needs_sync: bool,
    /// Whether the replicas in all regions must confirm the entries once they have synced them.
    pub needs_confirmations: bool,
}

/// One write of an [`Intent`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct StagedWrite {
    /// The key of the record.
    pub key: Key,
    /// The key's partition.
    pub partition: Partition,
    /// The node that has prepared the write.
    pub owner: ReplicaId,
    /// The content of the log entry.
    pub entry: Bytes,
}

/// A message counts only under the set under which it was sent.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Message {
    pub(crate) set: InSyncSet,
    pub(crate) body: Body,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Body {
    Stage(Arc<Intent>),
    Staged(u64),
    Apply(u64),
    Applied(u64, BTreeSet<Partition>),
    Retire(u64),
    /// A member's first message under a set.
    Holdings(Holdings),
    /// An intent that the set keeps, for a member that lacks it.
    Kept(Arc<Intent>),
    /// The sender has stored all kept intents.
    Settled,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Holdings {
    /// The last majority that the sender has settled.
    pub(crate) settled: InSyncSet,
    /// Whether the sender went from that majority into a minority without a restart.
    pub(crate) was_minority: bool,
    /// Whether the new set is a majority, according to the sender's roster.
    pub(crate) is_majority: bool,
    pub(crate) intents: BTreeMap<u64, Decision>,
}

/// What one node knows about the outcome of an intent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Decision {
    Unknown,
    /// This process coordinates the commit and has not decided it, and none of its later sets has kept the intent.
    Pending,
    /// Every member of a set has stored the intent, so it may be applied somewhere.
    Committed,
}
