//! The workload of Redis clients.

/// The kind of data that a Redis test key stores. It determines which commands clients send to the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum KeyKind {
    /// A string that is overwritten, deleted and reused.
    Text,
    /// A hash whose fields are written and removed individually.
    Hash,
    /// A set whose members are added and removed individually.
    Set,
    /// A counter that is never deleted.
    Counter,
    /// A key with a TTL that clients use as a distributed lock.
    Lock,
    /// Two keys that are always overwritten together, atomically and with the same value.
    AtomicKeyPair,
    /// A session of the Express web framework. Once the key is deleted, it can never be written again.
    ExpressSession,
    /// A PHP session. A client that read the key before it was deleted cannot recreate it: its write is
    /// discarded.
    PhpSession,
    /// A sorted set, which filler members can spread over shards.
    SortedSet,
    /// A string that is created once, and then renamed back and forth between two names.
    RenamedKey,
    /// A string in a database whose policy makes writes `SYNCED`.
    SyncedText,
    /// The only string of a database that is flushed.
    FlushedText,
}

/// Identifies a key in the Redis workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WorkloadKey {
    /// The kind of data that the key stores.
    pub kind: KeyKind,
    /// The index of the only region that writes the key, or `None` if any region may write it.
    pub sole_writer_region: Option<usize>,
    /// A number that distinguishes keys of the same kind.
    pub number_within_kind: u64,
}

/// The number of distinct fields in each test hash, and of distinct members in each test set. They are
/// numbered from 0.
pub const ELEMENTS_PER_HASH_OR_SET: u8 = 3;

/// A Redis command, transaction or script on one [`WorkloadKey`]. Every write uses its request ID as the
/// value, so a value identifies its writer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum WorkloadCommand {
    /// Reads the key with `GET`, `HGETALL`, `SMEMBERS` or `MGET`, depending on the key's kind.
    Read,
    /// `SET`, with a TTL in milliseconds if one is given.
    Set(Option<u64>),
    /// `SET NX`, with a TTL in milliseconds if one is given.
    SetIfAbsent(Option<u64>),
    /// `GETSET`, which writes a value and returns the previous one.
    GetSet,
    /// `GETDEL`, which deletes the key and returns its value.
    GetDel,
    /// `DEL` of the whole key.
    Delete,
    /// Writes the hash field (`HSET`) or adds the set member (`SADD`) that has the given number.
    PutFieldOrMember(u8),
    /// Removes the hash field (`HDEL`) or the set member (`SREM`) that has the given number.
    RemoveFieldOrMember(u8),
    /// `INCR` of a counter.
    Increment,
    /// Runs a script that deletes a lock, but only if the request with the given ID acquired it.
    ReleaseLock(usize),
    /// Overwrites two Redis keys that must always be equal, with a `GETSET` for each in one `MULTI`
    /// transaction.
    SetTwoKeysInTransaction,
    /// Overwrites two Redis keys that must always be equal, with a `GETSET` for each in one script.
    SetTwoKeysInScript,
    /// Starts an optimistic transaction on two Redis keys that must always be equal. Watches both with
    /// `WATCH`, and reads them with `MGET`.
    WatchAndReadTwoKeys,
    /// Completes an optimistic transaction by overwriting both watched keys in one `MULTI` block. The `usize`
    /// is the ID of the [`WorkloadCommand::WatchAndReadTwoKeys`] request that started the transaction.
    CommitTwoWatchedKeys(usize),
    /// Reads the first (0) or the second (1) of two keys that must always be equal.
    ReadOneOfTwoKeys(u8),
    /// Renames a key from its first (0) or second (1) name to the other one.
    Rename(u8),
    /// Sets a session's TTL to the one that it was saved with.
    RefreshTtl,
    /// Adds so many members to a sorted set that further ones go to shards.
    AddFillerMembers,
    /// `FLUSHDB`.
    FlushDatabase,
    /// `FLUSHALL`.
    FlushAll,
}

/// The work that a Redis client performs on one connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RedisClientTask {
    /// A Redis pipeline: the client sends all commands before it reads any reply.
    Pipeline(Vec<(WorkloadKey, WorkloadCommand)>),
    /// Acquires a lock, and releases it after the given number of milliseconds.
    HoldLock(WorkloadKey, u64),
    /// Overwrites two related Redis keys atomically with the same value, in an optimistic transaction that
    /// uses `WATCH`.
    SetTwoKeysWithWatch(WorkloadKey),
    /// Simulates a web request, which reads a session and saves it after the given number of milliseconds.
    WebRequest(WorkloadKey, u64),
    /// Reads two related keys in turn, and waits for each reply.
    PollTwoKeys(WorkloadKey),
    /// A pipeline that runs after all regions have read all keys, because it destroys them.
    AfterFinalReads(Vec<(WorkloadKey, WorkloadCommand)>),
}

/// A client task together with its start time and target node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScheduledRedisTask {
    /// The start time, in milliseconds after the workload and fault injection begin.
    pub at_ms: u64,
    /// The index of the client's region.
    pub region_index: usize,
    /// Selects the node to connect to. It is an index into the region's running nodes, taken modulo their
    /// number.
    pub target_node_index: usize,
    /// The work that the client performs.
    pub task: RedisClientTask,
}
