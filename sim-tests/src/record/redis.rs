//! Requests of Redis clients, and their replies.

use std::collections::BTreeSet;

use crate::internal::plan::redis::{WorkloadCommand, WorkloadKey};
use crate::internal::plan::{FaultClass, NodeId};

/// A request that a Redis client sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct RedisRequest {
    /// The request's ID. Requests are numbered from 0 in the order in which they are sent.
    pub id: usize,
    /// The ID of the first request in the same pipeline.
    pub pipeline_first_request_id: usize,
    /// The ID of the client's connection, which is unique in the run.
    pub connection_id: usize,
    /// The index of the region that contains both the client and the node.
    pub region_index: usize,
    /// The node that the client is connected to.
    pub node: NodeId,
    /// The key that the command operates on.
    pub key: WorkloadKey,
    /// The command, transaction or script that was sent.
    pub command: WorkloadCommand,
}

/// A RESP2 reply.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum RedisReply {
    /// A null string or array.
    Nil,
    /// A simple or bulk string.
    Text(String),
    /// An integer reply.
    Integer(i64),
    /// An array of nested replies.
    Array(Vec<RedisReply>),
    /// The request ended with an error reply, a timeout or a closed connection. It may still take effect at
    /// any later time.
    ErrorOrNoReply(String),
}

/// Statistics on the Redis requests of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RedisRequestCounts {
    /// The number of requests that got a reply other than an error.
    pub acknowledged_count: u64,
    /// The number of acknowledged requests that ran while their region was required to behave like a single
    /// Redis server. Some faults suspend that requirement.
    pub count_with_single_server_semantics: u64,
    /// The number of acknowledged requests at a node that had to serve although one node of its region was bad.
    pub count_with_one_bad_neighbor: u64,
    /// The number of requests with an unknown outcome.
    pub unknown_outcome_count: u64,
    /// The fault classes that were active for the whole duration of at least one acknowledged write.
    pub faults_during_writes: BTreeSet<FaultClass>,
}

impl RedisRequestCounts {
    /// Adds the Redis request statistics of another simulation run to these totals.
    pub fn add(&mut self, other: &Self) {
        self.acknowledged_count += other.acknowledged_count;
        self.count_with_single_server_semantics += other.count_with_single_server_semantics;
        self.count_with_one_bad_neighbor += other.count_with_one_bad_neighbor;
        self.unknown_outcome_count += other.unknown_outcome_count;
        self.faults_during_writes.extend(&other.faults_during_writes);
    }
}
