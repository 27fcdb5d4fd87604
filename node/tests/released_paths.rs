//! Lists the public paths that earlier releases of `sojourn_node` had. This test passes if it compiles.
//!
//! Most of these paths are re-exports from other crates, which `cargo semver-checks` cannot follow.

#![allow(unused_imports, deprecated, reason = "the imports are the test")]

mod root {
    use sojourn_node::{
        access, api, audit, config, console, coordinator, daemon, directory, engine, env, feed, membership,
        placement, recover, redis, replication, run, security, session, status, store, telemetry, tokens,
        transport,
    };
}

mod access {
    use sojourn_node::access::{Access, Caller, Grants, GrantsError, METHODS, Role, method, role_of};
}

mod api {
    use sojourn_node::api::{Api, ApiParts, Broadcast, Endings, Metrics, TokenEndpoints, Unanswered, status};
}

mod audit {
    use sojourn_node::audit::{Audit, AuditConfig, Entry, OnFailure, Verified, VerifyError, verify};
}

mod config {
    use sojourn_node::config::{
        AccessConfig, ApiConfig, Config, ConfigError, KeyFiles, NodeConfig, PrefixConfig, RedisConfig,
        WriteAfterDeleteRule,
    };
}

mod console {
    use sojourn_node::console::{Console, ConsoleParts};
}

mod coordinator {
    use sojourn_node::coordinator::{
        CausalToken, Coordinator, CoordinatorParts, CreateSession, Deadline, ListedSession, LiveSession,
        Place, PolicyPage, PrincipalName, ReadAnswer, ReadOptions, RegionStaleness, Replicas,
        RevocationReceipt, RevocationWaitOptions, RevokeSession, Revoked, RotateSession, Router,
        SessionChanges, Target, TouchSession, UpdateSession, WriteOptions, Written, check_namespace,
        check_principal, check_reason, consistency, durability,
    };
}

mod daemon {
    use sojourn_node::daemon::{command, main};
}

mod directory {
    use sojourn_node::directory::{
        Ended, Ends, Entry, Policy, Principal, SessionLimitAction, ends, entry, period, policy, principal,
    };
}

mod directory_ends {
    use sojourn_node::directory::ends::{Ends, Everywhere, ends};
}

mod directory_entry {
    use sojourn_node::directory::entry::Entry;
}

mod directory_period {
    use sojourn_node::directory::period::{PRINCIPAL_RECORD_TIME_BUCKET_MS, Place};
}

mod directory_policy {
    use sojourn_node::directory::policy::{Policy, PolicyError, SessionLimitAction};
}

mod directory_principal {
    use sojourn_node::directory::principal::{Ended, Principal};
}

mod engine {
    use sojourn_node::engine::{
        Applied, AttributePrecondition, Beyond, Changes, ClockError, ClockState, ClockVerdict, Command,
        CommitFeed, Committed, Covered, Create, Durability, Engine, EngineConfig, EngineError, EngineStats,
        ExecuteOptions, Gap, KeyFeed, LogEntry, LogPlace, NotYet, PartitionDigest, Record, Refused, Reply,
        Rotate, SetChange, Step, StepContext, StepError, Tally, Update, step,
    };
}

mod env {
    use sojourn_node::env::{
        Clock, ClockReading, Connection, Environment, Listener, Network, Rng, SeedableRng, SharedRng, Spawn,
        StdRng, SystemClock, TcpNetwork, TokioSpawn, process_cpu_us,
    };
}

mod feed {
    use sojourn_node::feed::{
        Changed, Due, ExplainedWrite, Frontier, Happened, Offer, Progress, SetChange, Told, WriteKind,
        WriteResolution, additions, due, end_by_principal, explain, explain_writes_of_ended_session, journal,
        judge, sort,
    };
}

mod membership {
    use sojourn_node::membership::{
        AddressAnnouncement, AddressBook, Candidate, Change, ChangeOutcome, ChangePlan, ChangeRejection,
        ClusterState, Disk, DiskIdentity, Lineage, Lobby, LocalNode, Members, Membership, MembershipConfig,
        MembershipError, MembershipRpc, MembershipWatch, Node, NodeState, REPLICA_ID_MAX, Serving,
        WEIGHT_MAX, desired_voters, keys_at, recovery,
    };
}

mod membership_recovery {
    use sojourn_node::membership::recovery::{GivenUp, Heard, SurvivorRaftState, Unfit};
}

mod placement {
    use sojourn_node::placement::{
        Layout, LayoutNode, Move, NextLayout, RegionReplicas, fewest_replicas, majority,
    };
}

mod recover {
    use sojourn_node::recover::recover_majority;
}

mod redis {
    use sojourn_node::redis::{RedisParts, RedisServer};
}

mod replication {
    use sojourn_node::replication::{
        AckShortfall, Acks, AppliedBatch, Broadcast, COMPLETED_KEYS_MAX, Commits, Company, Consistency,
        Coverage, Doubt, FetchError, Fetched, ForwardError, ForwardHandler, FullState, Handover,
        IncomingBatch, KeysToAsk, Lookups, NewEntries, PROTOCOL_VERSION, PeerState, Peers, Poll,
        ReadShortfall, Refusal, RegionCoverage, Replica, ReplicaError, Replication, ReplicationConfig,
        ReplicationConfigError, ReplicationServer, SentBytes, SyncReports, TransferIn, TransferOut, Unknown,
        Wanted, answer, batch, by_partition, caller, check_caller, check_hello, compare_records, complete,
        complete_all, core, coverage, doubt, driver, gather, hello, lapse_idle, nearest_first, needed,
        read_answer, unless_silent, vectors, wait_acks,
    };
}

mod replication_batch {
    use sojourn_node::replication::batch::{
        BatchContext, BatchError, BatchLimits, DecodedBatch, Decoder, Encoder,
    };
}

mod replication_core {
    use sojourn_node::replication::core::{
        Applied, Beat, ClockBounds, CloseReason, Company, Contained, Core, Effect, Event, Handover, Hashes,
        Held, Message, PeerState, Topology,
    };
}

mod replication_driver {
    use sojourn_node::replication::driver::{
        PROTOCOL_VERSION, Refusal, Replication, ReplicationServer, SentBytes, caller, check_caller,
        check_hello, complete_all, hello,
    };
}

mod replication_vectors {
    use sojourn_node::replication::vectors::{
        PartitionVectors, VectorsError, decode, decode_one, encode, encode_one, hash,
    };
}

mod run {
    use sojourn_node::run::{Process, RunError, run, run_in};
}

mod security {
    use sojourn_node::security::{
        ClusterKey, IdentityError, KeyFingerprint, NodeTls, PeerIdentity, SessionIdKeys, TlsError, TlsFiles,
        WARNING_DAYS, identity, keys, password_in, read_password, tls,
    };
}

mod security_identity {
    use sojourn_node::security::identity::{IdentityError, NAME_BYTES_MAX, PeerIdentity, valid_name};
}

mod security_keys {
    use sojourn_node::security::keys::{ClusterKey, KeyError};
}

mod security_tls {
    use sojourn_node::security::tls::{NodeTls, TlsError, TlsFiles};
}

mod session {
    use sojourn_node::session::{
        AuthBlock, Birth, Body, Counter, DecodeError, DecodeLimits, Dot, GlobalLogoutVector, Hlc,
        InvalidatedIdUse, InvalidatedIdUses, Key, Liveness, Members, Name, Origin, Partition, Register,
        Replaced, ReplicaId, Revocation, Root, Rotation, SecretHash, Session, SessionIdStatus, SessionLimits,
        SessionView, SetMemberPresence, Stamp, Unread, Value, ValueKind, VersionVector, Write, auth, birth,
        body, codec, counter, dot, epoch, hlc, key, limits, presence, register, rename, replays, revocation,
        rotation, secret, stamp, state, value, view,
    };
}

mod session_auth {
    use sojourn_node::session::auth::AuthBlock;
}

mod session_birth {
    use sojourn_node::session::birth::Birth;
}

mod session_body {
    use sojourn_node::session::body::Body;
}

mod session_codec {
    use sojourn_node::session::codec::{DecodeError, DecodeLimits, Unread};
}

mod session_counter {
    use sojourn_node::session::counter::{AMOUNT_MAX, Counter, CounterContribution, CounterFull};
}

mod session_dot {
    use sojourn_node::session::dot::{Dot, Origin, ReplicaId, VersionVector};
}

mod session_epoch {
    use sojourn_node::session::epoch::{GlobalLogoutVector, covers};
}

mod session_hlc {
    use sojourn_node::session::hlc::{Hlc, TimestampTooFarAhead, from_wall_ms};
}

mod session_key {
    use sojourn_node::session::key::{Key, Partition};
}

mod session_limits {
    use sojourn_node::session::limits::{LimitsError, SessionLimits, TIMEOUT_MS_CEILING};
}

mod session_presence {
    use sojourn_node::session::presence::{Members, SetMemberPresence};
}

mod session_register {
    use sojourn_node::session::register::{Register, Write};
}

mod session_rename {
    use sojourn_node::session::rename::FOREIGN_REPLICA_MIN;
}

mod session_replays {
    use sojourn_node::session::replays::{
        InvalidatedIdUse, InvalidatedIdUses, REPLAY_INTERVAL_MS, REPLAYS_MAX,
    };
}

mod session_revocation {
    use sojourn_node::session::revocation::Revocation;
}

mod session_rotation {
    use sojourn_node::session::rotation::{GRACE_MS_MAX, REPLACED_MAX, Replaced, Rotation, SessionIdStatus};
}

mod session_secret {
    use sojourn_node::session::secret::{SECRET_BYTES, SecretHash, secret_of_retry};
}

mod session_stamp {
    use sojourn_node::session::stamp::Stamp;
}

mod session_state {
    use sojourn_node::session::state::{Liveness, Root, Session};
}

mod session_value {
    use sojourn_node::session::value::{Name, Value, ValueKind};
}

mod session_view {
    use sojourn_node::session::view::{Content, SessionView};
}

mod status {
    use sojourn_node::status::{ERROR_INFO_DOMAIN, Failure, Reason, status};
}

mod store {
    use sojourn_node::store::{
        Batch, Change, Crash, DiskKeys, Entry, Progress, SealedStore, SimDisk, SimStore, SledStore, Store,
        StoreConfig, StoreError, StoreUsage, Tree, claim_format, keys, should_compact,
    };
}

mod store_keys {
    use sojourn_node::store::keys::{
        BlockKey, ClusterId, ConfiguredWeight, Contacts, FORMAT_VERSION, FormatVersion, Incarnation,
        KeyRange, LatestStart, MetaKey, MetaValue, NodeName, PartitionKey, RaftKey, RecordKey,
        SealFingerprint, SealSalts, StoreId, StoreKey, VALUE_VERSION, WrappedKeys, frame, unframe,
    };
}

mod telemetry {
    use sojourn_node::telemetry::{
        BOUNDS_US, Counters, Durations, LogEvent, LogEvents, LogFormat, Logs, Method, Observed, Readiness,
        TelemetryConfig, TraceParent, Traces, cores, init_logs, process_cpu_us, record_bytes, traces,
    };
}

mod telemetry_traces {
    use sojourn_node::telemetry::traces::{TraceParent, Traces, current, failed, of_apply, part, received};
}

mod tokens {
    use sojourn_node::tokens::{Claims, TokenAlgorithm, Tokens};
}

mod transport {
    use sojourn_node::transport::{
        Admission, ExpectedPeerIdentity, PeerAddressOverrides, PeerChannels, PeerConnection, PeerIdentity,
        SharedListener, TlsChannels, TransportError, TransportLimits, serve, serve_members,
        serve_until_future_completes, while_starting,
    };
}
