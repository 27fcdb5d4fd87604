//! The encodings of all store keys, and of the values in the `Meta` tree.
//!
//! | tree | key | value |
//! |---|---|---|
//! | Meta | [`MetaKey`] (1 byte) | version, then the content of one of the types below |
//! | Log | [`LogBlockKey`]: block number (8 bytes) | version, log block |
//! | Records | [`RecordKey`]: partition (2 bytes), key (16 bytes) | version, encoded session |
//! | Deltas | same as Records | version, session fragment |
//! | Partitions | [`PartitionKey`]: partition (2 bytes) | version, partition metadata |
//! | Partitions | `ff ff 01`, key (16 bytes) | the record of a Redis key that waits to be carried over |
//! | Deltas | `ff`, [`RecordKey`] | an old record that a rebuild withholds |
//! | Raft | [`RaftKey`]: kind (1 byte), log index if any (8 bytes) | version, openraft type |
//!
//! Numbers are big-endian, so that their byte order matches their numeric order. Every value starts with a
//! version byte ([`prepend_version_byte`], [`strip_version_byte`]), so a reader rejects an unknown version
//! instead of misreading it.

use sojourn_model::session::{Key, Partition, ReplicaId};

use super::{Batch, Store, StoreError, Tree};

#[doc(hidden)]
pub use crate::compat::store_keys::*;

/// The data format that this release writes once the cluster's upgrade is finalized. A release can open its own format
/// and all earlier ones. [`FormatVersion`] is the oldest format whose release may open a store.
///
/// - Format 4 adds per-node disk encryption keys ([`WrappedKeys`]).
/// - Format 5 stores the changed fields of large sessions in [`Tree::Deltas`]. An earlier release would miss
///   those changes. This format also applies large batches in smaller chunks.
/// - Format 6 adds a generation number to records, which distinguishes a recreated Redis key from the deleted
///   one. An earlier release cannot decode it.
/// - Format 7 adds availability zones to the membership. In each partition's metadata, it also records which
///   past node incarnations have been pruned from the version vector.
/// - Format 8 stores each session's owner and pruning floor, and keeps logouts apart from session lists. An earlier
///   release would miss those logouts.
/// - Format 9 packs the database's entries into segments, and stores the touches of small sessions as deltas. The
///   encoding of records, and therefore replication, is unchanged.
/// - Format 10 adds sorted sets, large sets and short session IDs, which an earlier release would misread.
/// - Format 11 adds the cluster's access rules. An earlier release would ignore them, and accept revoked API keys.
/// - Format 12 adds erasures, and the principal in the log entry that ends a session. A partition's metadata
///   records the latest expiry of its deleted records.
/// - Format 13 adds the cluster record: the cluster's data format, its default for `replication.minority` and its
///   index keys. It also adds the revision of the cluster key file.
pub const DISK_FORMAT_VERSION: u32 = 13;

/// A key of [`Tree::Meta`] that exists from a repair that could not determine which records were lost, until the node has
/// copied its partitions from other replicas.
pub(crate) const REBUILD_MARKER_KEY: [u8; 1] = [14];

/// The key of [`Tree::Meta`] that records which nodes of the region have missed writes.
pub(crate) const BACKLOGS_KEY: [u8; 1] = [15];

/// The key of [`Tree::Meta`] that records what has been purged, and when the log's blocks were written.
pub(crate) const PURGE_SCHEDULE_KEY: [u8; 1] = [16];

/// A key of [`Tree::Meta`] that exists from the start of a database purge until the next change to a stored record.
pub(crate) const RECORDS_UNCHANGED_KEY: [u8; 1] = [17];

/// The key of [`Tree::Meta`] that stores the cluster record.
pub(crate) const CLUSTER_RECORD_KEY: [u8; 1] = [18];

/// The key of [`Tree::Meta`] that stores the highest revision of the cluster key file that the node has used.
pub(crate) const KEY_FILE_REVISION_KEY: [u8; 1] = [19];

/// The key of [`Tree::Meta`] that stores the revoked certificates, which a node needs before it opens its records.
pub(crate) const REVOKED_CERTIFICATES_KEY: [u8; 1] = [20];

/// The format version that [`prepend_version_byte`] puts at the start of a stored value.
pub const VALUE_FORMAT_VERSION: u8 = 1;

/// A half-open range of encoded keys, for [`super::Store::scan`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyRange {
    /// The inclusive lower bound of the range.
    pub from: Vec<u8>,
    /// The exclusive upper bound of the range.
    pub to: Vec<u8>,
}

/// Returns `payload` with the version byte prepended.
#[must_use]
pub fn prepend_version_byte(payload: &[u8]) -> Vec<u8> {
    [&[VALUE_FORMAT_VERSION], payload].concat()
}

/// Checks that a stored value starts with the expected version byte, and returns the rest. `place` describes
/// where the value is stored, for error messages.
pub fn strip_version_byte<'a>(place: &str, value: &'a [u8]) -> Result<&'a [u8], StoreError> {
    match value.split_first() {
        Some((&VALUE_FORMAT_VERSION, payload)) => Ok(payload),
        Some((version, _)) => Err(corruption_error(
            place,
            format!("value has version {version}, expected {VALUE_FORMAT_VERSION}"),
        )),
        None => Err(corruption_error(place, "empty value".to_owned())),
    }
}

/// A typed key for one of the store's trees.
pub trait StoreKey: Sized {
    /// The tree that this key type belongs to.
    const TREE: Tree;

    /// Encodes the key as it is stored in the tree.
    fn encode(&self) -> Vec<u8>;

    /// Decodes a stored key. Returns a `Corrupt` error if `bytes` is not a valid key of this type.
    fn decode(bytes: &[u8]) -> Result<Self, StoreError>;
}

/// The keys of [`Tree::Meta`]. Each key stores one value, whose type implements `MetaValue`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum MetaKey {
    /// The key of the data format number, [`FormatVersion`].
    FormatVersion = 1,
    /// The key of the store's random ID, [`StoreId`].
    StoreId = 2,
    /// The key of the node's restart counter, [`Incarnation`].
    Incarnation = 3,
    /// The key of the node's latest startup time, [`LatestStartupTime`].
    LatestStart = 4,
    /// The entry that stores the [`ClusterId`] of the cluster that this store belongs to.
    ClusterId = 5,
    /// The key of the node's [`ReplicaId`].
    ReplicaId = 6,
    /// The key of the node's name, [`NodeName`].
    NodeName = 7,
    /// The entry that stores [`DataKeySalts`]: the random salts from which the data encryption keys are
    /// derived.
    SealSalts = 8,
    /// The entry that stores [`ConfiguredNodeWeight`]: the `node.weight` setting that this node last reported to
    /// the cluster.
    ConfiguredWeight = 9,
    /// The entry that stores [`ClusterKeyFingerprint`]: the fingerprint of the secret key that all nodes
    /// share.
    SealFingerprint = 10,
    /// The entry that stores [`SavedPeerAddresses`]: the last known network addresses of the other nodes.
    Contacts = 11,
    /// The entry that stores [`WrappedKeys`]: the data encryption keys, each encrypted with the node's disk
    /// key.
    WrappedKeys = 12,
    /// The key of [`DiskRollbackMarker`], the flag that records that the disk was restored from an old
    /// snapshot.
    DiskRollbackMarker = 13,
}

impl StoreKey for MetaKey {
    const TREE: Tree = Tree::Meta;

    fn encode(&self) -> Vec<u8> {
        vec![*self as u8]
    }

    fn decode(bytes: &[u8]) -> Result<Self, StoreError> {
        use MetaKey as K;
        let known = [
            K::FormatVersion,
            K::StoreId,
            K::Incarnation,
            K::LatestStart,
            K::ClusterId,
            K::ReplicaId,
            K::NodeName,
            K::SealSalts,
            K::ConfiguredWeight,
            K::SealFingerprint,
            K::Contacts,
            K::WrappedKeys,
            K::DiskRollbackMarker,
        ];
        known.into_iter().find(|key| bytes == [*key as u8]).ok_or_else(|| invalid_key_error(Self::TREE))
    }
}

/// A key of [`Tree::Log`], which is the number of a block of log entries. Newer blocks have higher numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogBlockKey(pub u64);

impl LogBlockKey {
    /// The length of an encoded key, in bytes.
    pub const ENCODED_BYTES: usize = 8;

    /// Returns the range of database keys that covers the log blocks numbered `from` (inclusive) to `to`
    /// (exclusive).
    #[must_use]
    pub fn range(from: u64, to: u64) -> KeyRange {
        KeyRange { from: Self(from).encode(), to: Self(to).encode() }
    }

    /// Returns an upper bound that sorts after every block key, for use with [`super::Store::last_before`].
    #[must_use]
    pub fn upper_bound() -> Vec<u8> {
        next_possible_key(Self(u64::MAX).encode())
    }
}

impl StoreKey for LogBlockKey {
    const TREE: Tree = Tree::Log;

    fn encode(&self) -> Vec<u8> {
        self.0.to_be_bytes().to_vec()
    }

    fn decode(bytes: &[u8]) -> Result<Self, StoreError> {
        bytes
            .try_into()
            .map(|bytes| Self(u64::from_be_bytes(bytes)))
            .map_err(|_| invalid_key_error(Self::TREE))
    }
}

/// A key of [`Tree::Records`], which consists of a partition and a session key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RecordKey {
    /// The partition that the record belongs to.
    pub partition: Partition,
    /// The session key, a hash of the namespace and session ID that identifies the record.
    pub key: Key,
}

impl RecordKey {
    /// The length of an encoded key, in bytes.
    pub const ENCODED_BYTES: usize = 18;

    /// Returns the key range of all records in `partition`. If `after` is set, the range includes only
    /// greater keys.
    #[must_use]
    pub fn range(partition: Partition, after: Option<Key>) -> KeyRange {
        let from = match after {
            Some(key) => next_possible_key(Self { partition, key }.encode()),
            None => partition.0.to_be_bytes().to_vec(),
        };
        KeyRange { from, to: next_possible_key(Self { partition, key: Key([0xff; 16]) }.encode()) }
    }
}

impl StoreKey for RecordKey {
    const TREE: Tree = Tree::Records;

    fn encode(&self) -> Vec<u8> {
        [&self.partition.0.to_be_bytes()[..], &self.key.0].concat()
    }

    fn decode(bytes: &[u8]) -> Result<Self, StoreError> {
        let (partition, key) = bytes.split_first_chunk().ok_or_else(|| invalid_key_error(Self::TREE))?;
        let key = key.try_into().map_err(|_| invalid_key_error(Self::TREE))?;
        Ok(Self { partition: Partition(u16::from_be_bytes(*partition)), key: Key(key) })
    }
}

/// A key of [`Tree::Partitions`], which is a partition number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PartitionKey(pub Partition);

impl PartitionKey {
    /// The length of an encoded key, in bytes.
    pub const ENCODED_BYTES: usize = 2;

    /// Returns the key range that covers all partitions.
    #[must_use]
    pub fn range_of_all_partitions() -> KeyRange {
        KeyRange { from: Vec::new(), to: next_possible_key(Self(Partition(u16::MAX)).encode()) }
    }
}

impl StoreKey for PartitionKey {
    const TREE: Tree = Tree::Partitions;

    fn encode(&self) -> Vec<u8> {
        self.0.0.to_be_bytes().to_vec()
    }

    fn decode(bytes: &[u8]) -> Result<Self, StoreError> {
        let number = bytes.try_into().map_err(|_| invalid_key_error(Self::TREE))?;
        Ok(Self(Partition(u16::from_be_bytes(number))))
    }
}

/// The keys under which Raft's state is stored in [`Tree::Raft`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RaftKey {
    /// The key of the node's latest Raft vote.
    Vote,
    /// The key under which the ID of the last committed Raft log entry is stored.
    Committed,
    /// The key under which the ID of the last purged Raft log entry is stored.
    LastPurged,
    /// The key under which the Raft state machine is stored, with the ID of the last log entry applied to it.
    StateMachine,
    /// The key of the latest Raft snapshot.
    Snapshot,
    /// The key of the Raft log entry with this index.
    Log(u64),
}

const RAFT_LOG_KEY_PREFIX: u8 = 16;

impl RaftKey {
    /// Returns the key range of the Raft log entries with indexes `from..to`.
    #[must_use]
    pub fn log_range(from: u64, to: u64) -> KeyRange {
        KeyRange { from: Self::Log(from).encode(), to: Self::Log(to).encode() }
    }

    /// Returns an upper bound that sorts after the key of every Raft log entry.
    #[must_use]
    pub fn log_upper_bound() -> Vec<u8> {
        next_possible_key(Self::Log(u64::MAX).encode())
    }
}

impl StoreKey for RaftKey {
    const TREE: Tree = Tree::Raft;

    fn encode(&self) -> Vec<u8> {
        match self {
            Self::Vote => vec![1],
            Self::Committed => vec![2],
            Self::LastPurged => vec![3],
            Self::StateMachine => vec![4],
            Self::Snapshot => vec![5],
            Self::Log(index) => [&[RAFT_LOG_KEY_PREFIX], &index.to_be_bytes()[..]].concat(),
        }
    }

    fn decode(bytes: &[u8]) -> Result<Self, StoreError> {
        match bytes {
            [1] => Ok(Self::Vote),
            [2] => Ok(Self::Committed),
            [3] => Ok(Self::LastPurged),
            [4] => Ok(Self::StateMachine),
            [5] => Ok(Self::Snapshot),
            [RAFT_LOG_KEY_PREFIX, index @ ..] => {
                let index = index.try_into().map_err(|_| invalid_key_error(Self::TREE))?;
                Ok(Self::Log(u64::from_be_bytes(index)))
            }
            _ => Err(invalid_key_error(Self::TREE)),
        }
    }
}

/// A typed value that is stored under a fixed key in [`Tree::Meta`].
pub trait StoreMetadataValue: Sized {
    /// The fixed key under which values of this type are stored in the node's metadata tree.
    const KEY: MetaKey;

    /// Encodes the value, including its version byte.
    fn encode(&self) -> Vec<u8>;

    /// Decodes a stored value. Returns a `Corrupt` error if `bytes` is not a valid value of this type.
    fn decode(bytes: &[u8]) -> Result<Self, StoreError>;

    /// Reads the value from `store`. Returns `None` if it was never written.
    ///
    /// # Errors
    /// Fails if the read fails, or if the stored value is invalid.
    fn get(store: &dyn Store) -> Result<Option<Self>, StoreError> {
        store.get(Tree::Meta, &Self::KEY.encode())?.map(|value| Self::decode(&value)).transpose()
    }

    /// Adds a write of this value to `batch`.
    fn put(&self, batch: &mut Batch) {
        batch.put(Tree::Meta, Self::KEY.encode(), self.encode());
    }
}

/// The version number of the store's data format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FormatVersion(pub u32);

/// The store's unique ID, which consists of 16 random bytes that are generated when the store is created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreId(pub [u8; 16]);

/// A number that identifies the node's latest startup. It increases by a random amount each time the node
/// starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Incarnation(pub u32);

/// The latest wall clock time at which the store was opened, in milliseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LatestStartupTime(pub u64);

/// A stored flag that tells the next startup that the disk was rolled back, which means restored from an old
/// disk snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskRollbackMarker {
    /// Whether the snapshot is older than the tombstone retention period. Such a snapshot must not be used,
    /// because it could resurrect deleted keys.
    pub is_snapshot_too_old_to_use: bool,
}

/// The ID of the cluster that this store belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterId(pub String);

/// The name of the node that this store belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeName(pub String);

/// The `node.weight` setting that this node last reported to the cluster. The weight determines the node's
/// share of its region's partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConfiguredNodeWeight(pub u32);

/// One random salt per startup, oldest first. The keys that encrypt the store's values are derived from these
/// salts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DataKeySalts(pub Vec<[u8; 16]>);

/// The fingerprint of the cluster key that protects this store's values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterKeyFingerprint(pub Vec<u8>);

/// The keys that encrypt the store's values, one per startup, oldest first. Each key is itself encrypted
/// (wrapped) with the node's disk key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WrappedKeys(pub Vec<[u8; 60]>);

/// The saved addresses of other nodes, in the membership module's encoding.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SavedPeerAddresses(pub Vec<u8>);

/// Implements `MetaValue` for a type, given its key and the functions that encode and decode its payload.
macro_rules! meta_value {
    ($type:ty, $key:ident, $encode:expr, $decode:expr) => {
        impl StoreMetadataValue for $type {
            const KEY: MetaKey = MetaKey::$key;

            fn encode(&self) -> Vec<u8> {
                let encode: fn(&Self) -> Vec<u8> = $encode;
                prepend_version_byte(&encode(self))
            }

            fn decode(bytes: &[u8]) -> Result<Self, StoreError> {
                let decode: fn(&[u8]) -> Option<Self> = $decode;
                let place = concat!("the node's ", stringify!($key));
                decode(strip_version_byte(place, bytes)?)
                    .ok_or_else(|| corruption_error(place, "invalid value".to_owned()))
            }
        }
    };
}

meta_value!(FormatVersion, FormatVersion, |it| it.0.to_be_bytes().to_vec(), |bytes| {
    Some(Self(u32::from_be_bytes(bytes.try_into().ok()?)))
});
meta_value!(StoreId, StoreId, |it| it.0.to_vec(), |bytes| Some(Self(bytes.try_into().ok()?)));
meta_value!(Incarnation, Incarnation, |it| it.0.to_be_bytes().to_vec(), |bytes| {
    Some(Self(u32::from_be_bytes(bytes.try_into().ok()?)))
});
meta_value!(LatestStartupTime, LatestStart, |it| it.0.to_be_bytes().to_vec(), |bytes| {
    Some(Self(u64::from_be_bytes(bytes.try_into().ok()?)))
});
meta_value!(
    DiskRollbackMarker,
    DiskRollbackMarker,
    |it| vec![it.is_snapshot_too_old_to_use.into()],
    |bytes| { Some(Self { is_snapshot_too_old_to_use: <[u8; 1]>::try_from(bytes).ok()? != [0] }) }
);
meta_value!(ClusterId, ClusterId, |it| it.0.clone().into_bytes(), |bytes| {
    Some(Self(String::from_utf8(bytes.to_vec()).ok()?))
});
meta_value!(ConfiguredNodeWeight, ConfiguredWeight, |it| it.0.to_be_bytes().to_vec(), |bytes| {
    Some(Self(u32::from_be_bytes(bytes.try_into().ok()?)))
});
meta_value!(ReplicaId, ReplicaId, |it| it.0.to_be_bytes().to_vec(), |bytes| {
    Some(Self(u16::from_be_bytes(bytes.try_into().ok()?)))
});
meta_value!(NodeName, NodeName, |it| it.0.clone().into_bytes(), |bytes| {
    Some(Self(String::from_utf8(bytes.to_vec()).ok()?))
});
meta_value!(DataKeySalts, SealSalts, |it| it.0.concat(), |bytes| {
    let (salts, rest) = bytes.as_chunks();
    rest.is_empty().then(|| Self(salts.to_vec()))
});

meta_value!(WrappedKeys, WrappedKeys, |it| it.0.concat(), |bytes| {
    let (keys, rest) = bytes.as_chunks();
    rest.is_empty().then(|| Self(keys.to_vec()))
});

meta_value!(ClusterKeyFingerprint, SealFingerprint, |it| it.0.clone(), |bytes| Some(Self(bytes.to_vec())));
meta_value!(SavedPeerAddresses, Contacts, |it| it.0.clone(), |bytes| Some(Self(bytes.to_vec())));

/// Returns the smallest byte string that sorts after `key`.
fn next_possible_key(mut key: Vec<u8>) -> Vec<u8> {
    key.push(0);
    key
}

fn invalid_key_error(tree: Tree) -> StoreError {
    corruption_error(&format!("the tree {tree:?}"), "invalid key for this tree".to_owned())
}

fn corruption_error(place: &str, detail: String) -> StoreError {
    StoreError::Corrupt { place: place.to_owned(), detail }
}

#[cfg(test)]
mod tests;
