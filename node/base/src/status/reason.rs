//! The machine-readable error reasons, each with its gRPC status code and retry delay.

use tonic::Code;

/// The default delay before a client retries a transient error, in milliseconds.
const DEFAULT_RETRY_AFTER_MS: u32 = 50;

macro_rules! reasons {
    ($($(#[$doc:meta])* $name:ident = $text:literal, $code:ident, $retry:expr;)*) => {
        /// The machine-readable reason that a request failed. Clients may rely on each reason's name in
        /// responses, because its meaning never changes.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        pub enum Reason { $($(#[$doc])* $name,)* }

        impl Reason {
            /// All reasons, in declaration order.
            pub const ALL: &[Self] = &[$(Self::$name,)*];

            /// Returns the reason's name as it appears in responses, such as `SESSION_NOT_FOUND`.
            #[must_use]
            pub fn as_str(self) -> &'static str {
                match self { $(Self::$name => $text,)* }
            }

            /// Returns the gRPC status code for this reason.
            #[must_use]
            pub fn code(self) -> Code {
                match self { $(Self::$name => Code::$code,)* }
            }

            /// Returns how long to wait before a retry in milliseconds, or 0 if a retry does not help.
            #[must_use]
            pub fn retry_after_ms(self) -> u32 {
                match self { $(Self::$name => $retry,)* }
            }
        }
    };
}

reasons! {
    /// A request field is missing, is malformed, or conflicts with another field. Metadata: `field`,
    /// `allowed`.
    InvalidField = "INVALID_FIELD", InvalidArgument, 0;
    /// A value in the request exceeds a configured limit. Metadata: `field`, `limit`, `actual`.
    LimitExceeded = "LIMIT_EXCEEDED", InvalidArgument, 0;
    /// The request has an unknown consistency level. Metadata: `field`, `actual`, `allowed`.
    UnknownConsistency = "UNKNOWN_CONSISTENCY", InvalidArgument, 0;
    /// The request has an unknown durability level. Metadata: `field`, `actual`, `allowed`.
    UnknownDurability = "UNKNOWN_DURABILITY", InvalidArgument, 0;
    /// A read requested `CONSISTENCY_EACH_QUORUM`, which only writes support. Metadata: `field`, `allowed`.
    ConsistencyNotForReads = "CONSISTENCY_NOT_FOR_READS", InvalidArgument, 0;
    /// The request's causal token (its read-your-writes token) is corrupt, or was not created by this version
    /// of Sojourn.
    MalformedToken = "MALFORMED_TOKEN", InvalidArgument, 0;
    /// The change feed cursor is corrupt, or was not created by this version of Sojourn.
    MalformedCursor = "MALFORMED_CURSOR", InvalidArgument, 0;
    /// This node does not store a partition that the change feed is watching. Metadata: `partition`.
    PartitionMoved = "PARTITION_MOVED", Unavailable, DEFAULT_RETRY_AFTER_MS;
    /// The imported records were exported by a cluster with a different cluster key.
    ForeignClusterKey = "FOREIGN_CLUSTER_KEY", FailedPrecondition, 0;
    /// The node is not configured to accept session IDs that the application supplies.
    AdoptedIdRefused = "ADOPTED_ID_REFUSED", FailedPrecondition, 0;
    /// The session is unknown or has expired in every region.
    ///
    /// Normally, all regions must respond before a node returns this reason. If the node has every write in
    /// the request's causal token, it returns this reason even though some regions are unreachable. The
    /// `unasked_regions` metadata then lists those regions.
    SessionNotFound = "SESSION_NOT_FOUND", NotFound, 0;
    /// The principal has reached the session limit in the namespace's policy. Metadata: `limit`, `actual`.
    TooManySessions = "TOO_MANY_SESSIONS", FailedPrecondition, 0;
    /// The session was permanently revoked.
    ///
    /// Metadata: `revoke_reason`. If the session was revoked on its own and not by a bulk logout, the
    /// metadata also has `revoked_at_ms` and `answered_at_ms` (the node's current time).
    SessionRevoked = "SESSION_REVOKED", FailedPrecondition, 0;
    /// The read requires a logged-in user, but the session has no login, or its login is too old or has too
    /// low an assurance level (authentication strength).
    ///
    /// Metadata: `missing` (the unmet requirement: `login`, `level` or `age`), `level_min`, `level`,
    /// `age_ms`, `age_ms_max`.
    LoginNeeded = "LOGIN_NEEDED", FailedPrecondition, 0;
    /// A compare-and-set update failed, because a session attribute on this replica differs from the value
    /// that the request expects (its `expected_here` field). Nothing was changed. Metadata: `index` (the
    /// position of the failed condition).
    NotAsExpected = "NOT_AS_EXPECTED", Aborted, 0;
    /// The session was given a new ID (rotated), and the old ID is no longer accepted. Metadata:
    /// `rotated_at_ms`, `answered_at_ms` (the node's current time).
    SessionRotated = "SESSION_ROTATED", FailedPrecondition, 0;
    /// The session ID was recently rotated. It is still accepted during the grace period, but cannot be
    /// rotated again. Nothing was changed.
    SessionAlreadyRotated = "SESSION_ALREADY_ROTATED", FailedPrecondition, 0;
    /// A session with this ID already exists, or existed earlier.
    SessionExists = "SESSION_EXISTS", AlreadyExists, 0;
    /// The idempotency key was already used for a different write to the same session.
    IdempotencyKeyReused = "IDEMPOTENCY_KEY_REUSED", InvalidArgument, 0;
    /// This replica cannot tell yet whether the session is valid. There are two causes:
    ///
    /// - The request's causal token refers to writes that did not reach this replica before the deadline.
    /// - This replica does not know the session, but another replica may have it.
    ///
    /// Metadata: `unasked_regions` (the names of any unreachable regions).
    NotYet = "NOT_YET", Unavailable, DEFAULT_RETRY_AFTER_MS;
    /// The write was applied on this node, but too few replicas confirmed it in time.
    ///
    /// Metadata: `applied` (always true), `reached` and `missing` (the confirmations received and still
    /// needed, per region), `applied_regions`, `pending_regions`, `causal_token` (base64url) and
    /// `replica_id`. If the write created a session or rotated its ID, the metadata also has `session_id`.
    ConsistencyNotReached = "CONSISTENCY_NOT_REACHED", DeadlineExceeded, 0;
    /// Too few replicas responded to a read in time. Nothing was changed. Metadata: `reached` and `missing`
    /// (the responses received and still needed, per region).
    ReadConsistencyNotReached = "READ_CONSISTENCY_NOT_REACHED", Unavailable, DEFAULT_RETRY_AFTER_MS;
    /// This node may not have received recent logouts from other regions, and its replication lag exceeds the
    /// maximum that the read request allows.
    ///
    /// Metadata: `staleness_ms` (the lag, or `unknown`), `staleness_ms_max` (the allowed lag), `regions` (the
    /// lag for each region).
    RevocationsTooStale = "REVOCATIONS_TOO_STALE", Unavailable, DEFAULT_RETRY_AFTER_MS;
    /// The request's deadline expired. A write may still have been applied.
    TimedOut = "TIMED_OUT", DeadlineExceeded, 0;
    /// No replica of the session's partition is reachable and ready to serve the request.
    NoReplica = "NO_REPLICA", Unavailable, DEFAULT_RETRY_AFTER_MS;
    /// This replica has only a part of the session and is fetching the rest.
    SessionIncomplete = "SESSION_INCOMPLETE", Unavailable, DEFAULT_RETRY_AFTER_MS;
    /// The node has not joined the cluster, is shutting down, or has too much clock skew.
    ///
    /// Metadata for clock skew: `clock_offset_ms`, `clock_offset_max_ms`.
    NotReady = "NOT_READY", Unavailable, 500;
    /// The node has too many requests in flight.
    Overloaded = "OVERLOADED", ResourceExhausted, DEFAULT_RETRY_AFTER_MS;
    /// The node's disk failed. A write may have been applied.
    StoreFailed = "STORE_FAILED", Internal, 0;
    /// An internal error occurred in Sojourn.
    Internal = "INTERNAL", Internal, 0;
    /// The certificate does not identify a node or client of this cluster.
    BadCertificate = "BAD_CERTIFICATE", Unauthenticated, 0;
    /// The request has no API key, or its key is unknown or was revoked.
    BadApiKey = "BAD_API_KEY", Unauthenticated, 0;
    /// The HTTP port does not serve the request's path, HTTP method, content type or encoding.
    UnsupportedRequest = "UNSUPPORTED_REQUEST", Unimplemented, 0;
    /// The certificate belongs to a node that was removed from the cluster.
    NodeRemoved = "NODE_REMOVED", PermissionDenied, 0;
    /// The access control rules do not give the client the role that this request needs. Metadata: `client`,
    /// `role`, `namespace`.
    NotGranted = "NOT_GRANTED", PermissionDenied, 0;
    /// The client exceeded its rate limit on this node. Metadata: `limit` (requests per second).
    TooManyCalls = "TOO_MANY_CALLS", ResourceExhausted, DEFAULT_RETRY_AFTER_MS;
    /// The namespace has reached its quota on this node. Metadata: `limit`, `actual`.
    ///
    /// The status code is not `RESOURCE_EXHAUSTED`, because clients take that code to mean that the node is
    /// overloaded, and would avoid it for all other requests too.
    NamespaceFull = "NAMESPACE_FULL", FailedPrecondition, 0;
    /// The request must be audited, but this node cannot write its audit log.
    AuditFailed = "AUDIT_FAILED", Unavailable, 500;
    /// The membership cannot change, because too few Raft voters are reachable. Metadata: `silent` (the names
    /// of the unreachable voters).
    NoMajority = "NO_MAJORITY", Unavailable, 500;
    /// The cluster has no node or region with the given name.
    UnknownNode = "UNKNOWN_NODE", FailedPrecondition, 0;
    /// The requested change to a node violates the cluster's membership rules.
    NodeChangeRefused = "NODE_CHANGE_REFUSED", FailedPrecondition, 0;
    /// The membership change would remove the last replica of some partitions. Metadata: `partitions` (how
    /// many).
    LastReplica = "LAST_REPLICA", FailedPrecondition, 0;
    /// The request is internal to the cluster, and requires a node certificate.
    NodeCertificateRequired = "NODE_CERTIFICATE_REQUIRED", PermissionDenied, 0;
}
