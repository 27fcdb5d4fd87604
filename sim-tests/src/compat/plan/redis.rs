//! The workload of the Redis clients.

use crate::compat::convert::{Released, released};
use crate::internal::plan::redis as current;
pub use crate::internal::plan::redis::ELEMENTS_PER_HASH_OR_SET;

released! {
    /// A client task together with its start time and target node.
    #[derive(Clone, Debug, PartialEq, Eq)]
    struct ScheduledRedisTask {
        at_ms: u64, region_index: usize, target_node_index: usize, task: RedisClientTask,
    }
}

released! {
    /// The work that a Redis client performs on one connection.
    #[derive(Clone, Debug, PartialEq, Eq)]
    enum RedisClientTask {
        Pipeline(a: Vec<(WorkloadKey, WorkloadCommand)>), HoldLock(a: WorkloadKey, b: u64),
        SetTwoKeysWithWatch(a: WorkloadKey), WebRequest(a: WorkloadKey, b: u64),
    }
}

released! {
    /// Identifies a key in the Redis workload.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
    struct WorkloadKey {
        kind: KeyKind, sole_writer_region: Option<usize>, number_within_kind: u64,
    }
}

released! {
    /// The kind of data that a Redis test key stores.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
    enum KeyKind {
        Text, Hash, Set, Counter, Lock, AtomicKeyPair, ExpressSession, PhpSession,
    }
}

released! {
    /// A Redis command, transaction or script on one `WorkloadKey`.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
    enum WorkloadCommand {
        Read, Set(a: Option<u64>), SetIfAbsent(a: Option<u64>), GetSet, GetDel, Delete, PutFieldOrMember(a: u8),
        RemoveFieldOrMember(a: u8), Increment, ReleaseLock(a: usize), SetTwoKeysInTransaction,
        SetTwoKeysInScript, WatchAndReadTwoKeys, CommitTwoWatchedKeys(a: usize),
    }
}
