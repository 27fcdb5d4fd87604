//! Requests of Redis clients, and their replies.

use std::collections::BTreeSet;

use crate::plan::redis::{Command, Key};
use crate::plan::{FaultClass, NodeId};

/// A request as it was sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct RedisRequest {
    /// Requests are numbered from 0 in the order in which they are sent.
    pub id: usize,
    /// The ID of the first request of its pipeline.
    pub pipeline: usize,
    /// Unique in the run.
    pub connection: usize,
    /// The region of the client and the node.
    pub region: usize,
    /// The node at the other end of the connection.
    pub node: NodeId,
    /// The key.
    pub key: Key,
    /// The command.
    pub command: Command,
}

/// A RESP2 reply.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum RedisReply {
    /// A null string or array.
    Nil,
    /// A simple or bulk string.
    Text(String),
    /// An integer.
    Integer(i64),
    /// An array.
    Array(Vec<RedisReply>),
    /// An error reply, a timeout or a closed connection: the request may take effect at any later time.
    Failed(String),
}

/// What the Redis clients of a run achieved.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RedisCounts {
    /// Requests that got a reply other than an error.
    pub acknowledged: u64,
    /// Those of them that ran while their region had to behave like one Redis server.
    pub strict: u64,
    /// Requests with an unknown outcome.
    pub unknown: u64,
    /// Fault classes that were active from the start of a write until its acknowledgment.
    pub acknowledged_under: BTreeSet<FaultClass>,
}

impl RedisCounts {
    /// Adds the counts of another run.
    pub fn add(&mut self, other: &Self) {
        self.acknowledged += other.acknowledged;
        self.strict += other.strict;
        self.unknown += other.unknown;
        self.acknowledged_under.extend(&other.acknowledged_under);
    }
}
