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
    /// The causal token, which a client passes on to read its own writes, is corrupt or was not created by
    /// this version of Sojourn.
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
    /// Metadata: `unasked_regions` lists any unreachable regions. It is present only if the request's causal
    /// token proves that the session is gone even though they could not be asked.
    SessionNotFound = "SESSION_NOT_FOUND", NotFound, 0;
    /// The principal has reached the session limit in the namespace's policy. Metadata: `limit`, `actual`.
    TooManySessions = "TOO_MANY_SESSIONS", FailedPrecondition, 0;
    /// The session was permanently revoked.
    ///
    /// Metadata: `revoke_reason`. A session that was revoked individually also has `revoked_at_ms` and
    /// `answered_at_ms`.
    SessionRevoked = "SESSION_REVOKED", FailedPrecondition, 0;
    /// The read requires a login, but the session's login is missing, too weak or too old.
    ///
    /// Metadata: `missing` (`login`, `level` or `age`), `level_min`, `level`, `age_ms`, `age_ms_max`.
    LoginNeeded = "LOGIN_NEEDED", FailedPrecondition, 0;
    /// A conditional update failed, because an attribute on this replica does not have the value in the
    /// request's `expected_here` field. Nothing was changed. Metadata: `index` (of the failed condition).
    NotAsExpected = "NOT_AS_EXPECTED", Aborted, 0;
    /// A rotation replaced the session ID, and the old ID is no longer accepted. Metadata: `rotated_at_ms`,
    /// `answered_at_ms`.
    SessionRotated = "SESSION_ROTATED", FailedPrecondition, 0;
    /// The session ID was recently rotated. It is still accepted during the grace period, but cannot be
    /// rotated again. Nothing was changed.
    SessionAlreadyRotated = "SESSION_ALREADY_ROTATED", FailedPrecondition, 0;
    /// A session with this ID already exists, or existed earlier.
    SessionExists = "SESSION_EXISTS", AlreadyExists, 0;
    /// The idempotency key was already used for a different write to the same session.
    IdempotencyKeyReused = "IDEMPOTENCY_KEY_REUSED", InvalidArgument, 0;
    /// This replica cannot yet tell whether the session is valid. Either the earlier writes that the
    /// request's causal token requires did not arrive before the deadline, or the session is unknown here and
    /// another replica may have it.
    ///
    /// Metadata: `unasked_regions`, the names of any unreachable regions.
    NotYet = "NOT_YET", Unavailable, DEFAULT_RETRY_AFTER_MS;
    /// The write was applied on this node, but too few replicas confirmed it in time.
    ///
    /// Metadata: `applied` (true), `reached`, `missing` (regions with counts), `applied_regions`,
    /// `pending_regions`, `causal_token` (base64url) and `replica_id`. A create or rotation also has
    /// `session_id`.
    ConsistencyNotReached = "CONSISTENCY_NOT_REACHED", DeadlineExceeded, 0;
    /// Too few replicas responded to a read in time. Nothing was changed. Metadata: `reached`, `missing`.
    ReadConsistencyNotReached = "READ_CONSISTENCY_NOT_REACHED", Unavailable, DEFAULT_RETRY_AFTER_MS;
    /// This node may be further behind on other regions' logouts than the read allows.
    ///
    /// Metadata: `staleness_ms` (a number or `unknown`), `staleness_ms_max`, `regions` (the lag for each
    /// region).
    RevocationsTooStale = "REVOCATIONS_TOO_STALE", Unavailable, DEFAULT_RETRY_AFTER_MS;
    /// The request's deadline expired. A write may still have been applied.
    TimedOut = "TIMED_OUT", DeadlineExceeded, 0;
    /// No replica of the session's partition is reachable. Nothing was changed, unless the `applied` metadata
    /// is `unknown`.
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
