//! Rust types, clients and servers for Sojourn's gRPC API, generated from this crate's `.proto` files.

#![allow(missing_docs, unreachable_pub, clippy::all)]

/// Names of the gRPC metadata entries that nodes send.
pub mod metadata {
    /// Sent with a `Pipeline` response: the node's incarnation, which increases each time it starts.
    pub const INCARNATION: &str = "sojourn-incarnation";
    /// Sent with a `Pipeline` response: the node's replica ID, which identifies it behind a load balancer.
    pub const REPLICA_ID: &str = "sojourn-replica-id";
    /// Sent with a `GetLayout` or `Pipeline` response: the region of the responding node.
    pub const REGION: &str = "sojourn-region";
    /// Sent with an error: its machine-readable reason, such as `SESSION_NOT_FOUND`.
    pub const REASON: &str = "sojourn-reason";
}

/// The session API: create, read, update, touch, rotate and revoke sessions.
pub mod session {
    /// Starts an idempotency key whose sender retries only at the same node, and only until that node restarts.
    /// The node then saves the round trips that share the key with the region's other replicas.
    pub const PINNED_IDEMPOTENCY_KEY_PREFIX: &[u8] = b"sojourn-pinned:";

    /// Version 1.
    pub mod v1 {
        tonic::include_proto!("sojourn.session.v1");
    }
}

/// Cluster status, membership and partition layout.
pub mod cluster {
    /// Version 1.
    pub mod v1 {
        tonic::include_proto!("sojourn.cluster.v1");

        /// Unstable. The number of records up to which a node counts its live sessions exactly.
        #[doc(hidden)]
        pub const EXACT_COUNT_RECORDS_MAX: u64 = 4_096;

        impl GetStatusResponse {
            /// Unstable. Returns whether `live_sessions` is absent, or may have been extrapolated from a sample.
            #[doc(hidden)]
            #[must_use]
            pub fn is_session_count_estimated(&self) -> bool {
                self.live_sessions.is_none() || self.sessions > EXACT_COUNT_RECORDS_MAX
            }
        }
    }
}

/// A principal's sessions, global logout and namespace policies.
pub mod directory {
    /// Version 1.
    pub mod v1 {
        tonic::include_proto!("sojourn.directory.v1");
    }
}

/// The change feed, and explanations of a session's write history.
pub mod feed {
    /// Version 1.
    pub mod v1 {
        tonic::include_proto!("sojourn.feed.v1");
    }
}

/// Export and import of namespaces, for backups.
pub mod export {
    /// Version 1.
    pub mod v1 {
        tonic::include_proto!("sojourn.export.v1");

        impl ImportResponse {
            /// Adds the counts from another response. Leaves `replica_id` unchanged, because a sum can cover
            /// many replicas.
            pub fn add(&mut self, other: &Self) {
                self.merged += other.merged;
                self.unchanged += other.unchanged;
                self.ended += other.ended;
                self.expired += other.expired;
                self.conflicting += other.conflicting;
                self.refused += other.refused;
                self.tombstones += other.tombstones;
                self.ended_with_namespace += other.ended_with_namespace;
                self.policies_not_tightened += other.policies_not_tightened;
                self.merged_with_other_index_key += other.merged_with_other_index_key;
                self.merged_with_unknown_index_key += other.merged_with_unknown_index_key;
            }
        }
    }
}

/// Signed access tokens (JWTs).
pub mod token {
    /// Version 1.
    pub mod v1 {
        tonic::include_proto!("sojourn.token.v1");
    }
}

/// The cluster's API keys, grants and Redis key prefix rules.
pub mod access {
    /// Version 1.
    pub mod v1 {
        tonic::include_proto!("sojourn.access.v1");
    }
}

/// The internal node-to-node replication protocol.
pub mod replication {
    /// Version 1.
    pub mod v1 {
        tonic::include_proto!("sojourn.replication.v1");
    }
}

/// The internal node-to-node membership protocol.
pub mod membership {
    /// Version 1.
    pub mod v1 {
        tonic::include_proto!("sojourn.membership.v1");
    }
}

/// The encoded file descriptors of all services, for gRPC server reflection.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));
