//! Deprecated names from earlier releases. Each public module re-exports its namesake here.

#![allow(deprecated, reason = "deprecated items refer to each other")]

#[cfg(feature = "injected-bugs")]
pub mod injected_bugs;

pub(crate) mod command {
    use crate::command::{AttributePrecondition, RotateSessionId, SetMemberChanges};

    #[deprecated(note = "renamed to `AttributePrecondition`")]
    #[doc(hidden)]
    pub type Expectation = AttributePrecondition;

    #[deprecated(note = "renamed to `RotateSessionId`")]
    #[doc(hidden)]
    pub type Rotate = RotateSessionId;

    #[deprecated(note = "renamed to `SetMemberChanges`")]
    #[doc(hidden)]
    pub type SetChange = SetMemberChanges;
}

pub(crate) mod directory {
    use crate::directory::{
        EndedSessions, NamespacePolicy, SessionEndCause, SessionLimitAction, SessionListEntry,
        sessions_ended_by_write,
    };
    use crate::session::{Dot, Session};

    #[deprecated(note = "renamed to `SessionEndCause`")]
    #[doc(hidden)]
    pub type Ended = SessionEndCause;

    #[deprecated(note = "renamed to `EndedSessions`")]
    #[doc(hidden)]
    pub type Ends = EndedSessions;

    #[deprecated(note = "renamed to `SessionListEntry`")]
    #[doc(hidden)]
    pub type Entry = SessionListEntry;

    #[deprecated(note = "renamed to `SessionLimitAction`")]
    #[doc(hidden)]
    pub type OnSessionsMax = SessionLimitAction;

    #[deprecated(note = "renamed to `NamespacePolicy`")]
    #[doc(hidden)]
    pub type Policy = NamespacePolicy;

    #[deprecated(note = "renamed to `sessions_ended_by_write`")]
    #[doc(hidden)]
    pub fn ends(fragment: &Session, dot: Dot) -> Option<EndedSessions> {
        sessions_ended_by_write(fragment, dot)
    }
}

pub(crate) mod directory_ends {
    use crate::directory::ends::GlobalLogout;

    #[doc(hidden)]
    pub use crate::directory::Ends;
    #[doc(hidden)]
    pub use crate::directory::ends;

    #[deprecated(note = "renamed to `GlobalLogout`")]
    #[doc(hidden)]
    pub type Everywhere = GlobalLogout;
}

pub(crate) mod directory_entry {
    #[doc(hidden)]
    pub use crate::directory::Entry;
}

pub(crate) mod directory_period {
    use crate::directory::period::{PRINCIPAL_RECORD_TIME_BUCKET_MS, PrincipalRecordLocator};
    use crate::session::Key;

    #[deprecated(note = "renamed to `PrincipalRecordLocator`")]
    #[doc(hidden)]
    pub type Place<'a> = PrincipalRecordLocator<'a>;

    #[deprecated(note = "renamed to `PRINCIPAL_RECORD_TIME_BUCKET_MS`")]
    #[doc(hidden)]
    pub const PERIOD_MS: u64 = PRINCIPAL_RECORD_TIME_BUCKET_MS;

    impl PrincipalRecordLocator<'_> {
        #[deprecated(note = "renamed to `current_record_key_and_expiry_ms`")]
        #[doc(hidden)]
        pub fn current(&self, now_ms: u64) -> (Key, u64) {
            self.current_record_key_and_expiry_ms(now_ms)
        }

        #[deprecated(note = "use `record_keys`")]
        #[doc(hidden)]
        pub fn relevant(&self, now_ms: u64) -> Vec<Key> {
            self.record_keys(now_ms).collect()
        }
    }
}

pub(crate) mod directory_policy {
    use std::sync::Arc;

    use crate::command::{Changes, Create};
    use crate::directory::{NamespacePolicy, SessionLimitAction};
    use crate::session::{Key, Session, SessionLimits};

    #[doc(hidden)]
    pub use crate::directory::OnSessionsMax;
    #[doc(hidden)]
    pub use crate::directory::Policy;

    impl NamespacePolicy {
        #[deprecated(note = "renamed to `to_stored_record_changes`")]
        #[doc(hidden)]
        pub fn changes(&self) -> Changes {
            self.to_stored_record_changes()
        }

        #[deprecated(note = "renamed to `to_create_command`")]
        #[doc(hidden)]
        pub fn create(&self, namespace: Arc<str>, limits: &SessionLimits) -> Create {
            self.to_create_command(namespace, limits)
        }

        #[deprecated(note = "renamed to `changes_to_log_out_all_sessions`")]
        #[doc(hidden)]
        pub fn end_sessions(before_ms: u64) -> Changes {
            Self::changes_to_log_out_all_sessions(before_ms)
        }

        #[deprecated(note = "renamed to `record_key`")]
        #[doc(hidden)]
        pub fn key(secret: &[u8; 32], namespace: &str) -> Key {
            Self::record_key(secret, namespace)
        }

        #[deprecated(note = "renamed to `effective_limits`")]
        #[doc(hidden)]
        pub fn limits(&self, node: &SessionLimits) -> SessionLimits {
            self.effective_limits(node)
        }

        #[deprecated(note = "renamed to `from_record`")]
        #[doc(hidden)]
        pub fn of(record: &Session) -> Self {
            Self::from_record(record)
        }

        #[deprecated(note = "renamed to `session_limit_action`")]
        #[doc(hidden)]
        pub fn on_sessions_max(&self) -> SessionLimitAction {
            self.session_limit_action()
        }

        #[deprecated(note = "renamed to `expiry_of_existing_session_ms`")]
        #[doc(hidden)]
        pub fn tightened_ms(&self, created_ms: u64, last_seen_ms: u64) -> Option<u64> {
            self.expiry_of_existing_session_ms(created_ms, last_seen_ms)
        }
    }
}

pub(crate) mod directory_principal {
    use crate::command::Changes;
    use crate::directory::{Principal, SessionEndCause, SessionListEntry};
    use crate::session::{AuthState, Key, Session, VersionVector};

    #[doc(hidden)]
    pub use crate::directory::Ended;

    impl Principal {
        #[deprecated(note = "renamed to `end_session`")]
        #[doc(hidden)]
        pub fn end(&self, key: &Key, reason: &str, sessions_max: usize, now_ms: u64) -> Changes {
            self.end_session(key, reason, sessions_max, now_ms)
        }

        #[deprecated(note = "renamed to `session_end_cause`")]
        #[doc(hidden)]
        pub fn ended(
            &self,
            key: &Key,
            auth: &AuthState,
            sessions_max: usize,
            now_ms: u64,
        ) -> Option<SessionEndCause> {
            self.session_end_cause(key, auth, sessions_max, now_ms)
        }

        #[deprecated(note = "renamed to `global_logout_version_vector`")]
        #[doc(hidden)]
        pub fn epoch(&self) -> VersionVector {
            self.global_logout_version_vector()
        }

        #[deprecated(note = "renamed to `remove_session_list_entry`")]
        #[doc(hidden)]
        pub fn forget(&self, key: &Key, sessions_max: usize, now_ms: u64) -> Option<Changes> {
            self.remove_session_list_entry(key, sessions_max, now_ms)
        }

        #[deprecated(note = "renamed to `merge_all`")]
        #[doc(hidden)]
        pub fn joined<'a>(parts: impl IntoIterator<Item = &'a Self>) -> Self {
            Self::merge_all(parts)
        }

        #[deprecated(note = "renamed to `has_session_in_list`")]
        #[doc(hidden)]
        pub fn lists(&self, key: &Key, now_ms: u64) -> bool {
            self.has_session_in_list(key, now_ms)
        }

        #[deprecated(note = "renamed to `record_login`")]
        #[doc(hidden)]
        pub fn login(
            &self,
            entry: &SessionListEntry,
            sessions_max: usize,
            inactive: &[Key],
            now_ms: u64,
        ) -> Changes {
            self.record_login(entry, sessions_max, inactive, now_ms)
        }

        #[deprecated(note = "renamed to `with_principal_name`")]
        #[doc(hidden)]
        pub fn named(changes: Changes, principal: &str) -> Changes {
            Self::with_principal_name(changes, principal)
        }

        #[deprecated(note = "renamed to `sessions_newest_first`")]
        #[doc(hidden)]
        pub fn newest_first(&self, now_ms: u64) -> impl Iterator<Item = &SessionListEntry> {
            self.sessions_newest_first(now_ms)
        }

        #[deprecated(note = "renamed to `from_records`")]
        #[doc(hidden)]
        pub fn of<'a>(records: impl IntoIterator<Item = &'a Session>) -> Self {
            Self::from_records(records)
        }

        #[deprecated(note = "renamed to `evict_excess_sessions`")]
        #[doc(hidden)]
        pub fn settle(&self, sessions_max: usize, now_ms: u64) -> Changes {
            self.evict_excess_sessions(sessions_max, now_ms)
        }
    }
}

pub(crate) mod feed {
    use crate::feed::{
        ChangeFeedReaderProgress, ContentChanges, DeliveryDecision, ExpiryEventPosition, ExpiryStatus,
        ExplainedWrite, WriteEvent, WriteEventKind, WriteResolution, derive_event, expiry_status,
        explain_counter_and_set_writes, explain_principal_logout, explain_session_writes,
        explain_writes_from_log, explain_writes_of_ended_session, sort_by_time,
    };
    use crate::session::{Dot, Key, Origin, RetiredOrigins, Session, SessionView, VersionVector};

    #[deprecated(note = "renamed to `ContentChanges`")]
    #[doc(hidden)]
    pub type Changed = ContentChanges;

    #[deprecated(note = "renamed to `ExpiryStatus`")]
    #[doc(hidden)]
    pub type Due = ExpiryStatus;

    #[deprecated(note = "renamed to `ExpiryEventPosition`")]
    #[doc(hidden)]
    pub type Frontier = ExpiryEventPosition;

    #[deprecated(note = "renamed to `WriteEventKind`")]
    #[doc(hidden)]
    pub type Happened = WriteEventKind;

    #[deprecated(note = "renamed to `ExplainedWrite`")]
    #[doc(hidden)]
    pub type KnownWrite = ExplainedWrite;

    #[deprecated(note = "renamed to `DeliveryDecision`")]
    #[doc(hidden)]
    pub type Offer = DeliveryDecision;

    #[deprecated(note = "renamed to `ChangeFeedReaderProgress`")]
    #[doc(hidden)]
    pub type Progress = ChangeFeedReaderProgress;

    #[deprecated(note = "renamed to `WriteEvent`")]
    #[doc(hidden)]
    pub type Told = WriteEvent;

    #[deprecated(note = "renamed to `WriteResolution`")]
    #[doc(hidden)]
    pub type Verdict = WriteResolution;

    #[deprecated(note = "renamed to `explain_counter_and_set_writes`")]
    #[doc(hidden)]
    pub fn additions(session: &Session, entries: Vec<(Dot, Session)>) -> Vec<ExplainedWrite> {
        explain_counter_and_set_writes(session, entries)
    }

    #[deprecated(note = "renamed to `expiry_status`")]
    #[doc(hidden)]
    pub fn due(
        key: Key,
        view: &SessionView<'_>,
        reported: ExpiryEventPosition,
        until: ExpiryEventPosition,
    ) -> ExpiryStatus {
        expiry_status(key, view, reported, until)
    }

    #[deprecated(note = "renamed to `explain_principal_logout`")]
    #[doc(hidden)]
    pub fn end_by_principal(reason: &str) -> ExplainedWrite {
        explain_principal_logout(reason)
    }

    #[deprecated(note = "renamed to `explain_session_writes`")]
    #[doc(hidden)]
    pub fn explain(session: &Session) -> Vec<ExplainedWrite> {
        explain_session_writes(session)
    }

    #[deprecated(note = "renamed to `explain_writes_of_ended_session`")]
    #[doc(hidden)]
    pub fn explain_ended(ended: &Session, before: &Session) -> Vec<ExplainedWrite> {
        explain_writes_of_ended_session(ended, before)
    }

    #[deprecated(note = "renamed to `explain_writes_from_log`")]
    #[doc(hidden)]
    pub fn journal(
        session: &Session,
        before: Option<&Session>,
        entries: &[(Dot, Session)],
        known: &[ExplainedWrite],
    ) -> Vec<ExplainedWrite> {
        explain_writes_from_log(session, before, entries, known)
    }

    #[deprecated(note = "renamed to `derive_event`")]
    #[doc(hidden)]
    pub fn judge(fragment: &Session, dot: Dot) -> Option<WriteEvent> {
        derive_event(fragment, dot)
    }

    #[deprecated(note = "renamed to `sort_by_time`")]
    #[doc(hidden)]
    pub fn sort(writes: &mut [ExplainedWrite]) {
        sort_by_time(writes)
    }

    impl ChangeFeedReaderProgress {
        #[deprecated(note = "renamed to `starting_after`")]
        #[doc(hidden)]
        pub fn after(vector: VersionVector, retired: RetiredOrigins) -> Self {
            Self::starting_after(vector, retired)
        }

        #[deprecated(note = "renamed to `skip_seqs_deleted_from_log`")]
        #[doc(hidden)]
        pub fn lose(&mut self, origin: Origin, last: u64) {
            self.skip_seqs_deleted_from_log(origin, last)
        }

        #[deprecated(note = "renamed to `decide_delivery`")]
        #[doc(hidden)]
        pub fn offer(&mut self, dot: Dot) -> DeliveryDecision {
            self.decide_delivery(dot)
        }

        #[deprecated(note = "renamed to `skip_missing_log_entries`")]
        #[doc(hidden)]
        pub fn pass_over(&mut self, origin: Origin, last: u64) {
            self.skip_missing_log_entries(origin, last)
        }

        #[deprecated(note = "renamed to `advance_to`")]
        #[doc(hidden)]
        pub fn reach(&mut self, dot: Dot) -> bool {
            self.advance_to(dot)
        }

        #[deprecated(note = "renamed to `delivered_vector`")]
        #[doc(hidden)]
        pub fn vector(&self) -> &VersionVector {
            self.delivered_vector()
        }
    }

    impl ExpiryEventPosition {
        #[deprecated(note = "renamed to `end_of_millisecond`")]
        #[doc(hidden)]
        pub fn end_of(ms: u64) -> Self {
            Self::end_of_millisecond(ms)
        }
    }
}

pub(crate) mod placement {
    use std::collections::BTreeMap;

    use crate::placement::{Layout, PartitionMove, RegionReplicas, lowest_replica_count_by_region};
    use crate::session::{Partition, ReplicaId};

    #[deprecated(note = "renamed to `PartitionMove`")]
    #[doc(hidden)]
    pub type Move = PartitionMove;

    #[deprecated(note = "renamed to `lowest_replica_count_by_region`")]
    #[doc(hidden)]
    pub fn fewest_replicas(layout: &Layout) -> BTreeMap<String, usize> {
        lowest_replica_count_by_region(layout)
    }

    impl Layout {
        #[deprecated(note = "renamed to `remove_nodes_from_replica_lists`")]
        #[doc(hidden)]
        pub fn fence(&mut self, fenced: impl Fn(ReplicaId) -> bool) {
            self.remove_nodes_from_replica_lists(fenced)
        }

        #[deprecated(note = "renamed to `replicas_for_reads`")]
        #[doc(hidden)]
        pub fn read_replicas(&self, partition: Partition) -> Option<&RegionReplicas> {
            self.replicas_for_reads(partition)
        }

        #[deprecated(note = "renamed to `replicas_per_session_partition`")]
        #[doc(hidden)]
        pub fn session_partitions(&self) -> impl Iterator<Item = &RegionReplicas> {
            self.replicas_per_session_partition()
        }

        #[deprecated(note = "renamed to `partitions_node_must_copy`")]
        #[doc(hidden)]
        pub fn to_sync(&self, node: ReplicaId, region: &str) -> BTreeMap<Partition, Vec<Vec<ReplicaId>>> {
            self.partitions_node_must_copy(node, region)
        }

        #[deprecated(note = "renamed to `with_next_layout`")]
        #[doc(hidden)]
        pub fn toward(self, next: Self) -> Self {
            self.with_next_layout(next)
        }

        #[deprecated(note = "renamed to `replicas_for_writes`")]
        #[doc(hidden)]
        pub fn write_replicas(&self, partition: Partition) -> Option<&RegionReplicas> {
            self.replicas_for_writes(partition)
        }
    }
}

pub(crate) mod session {
    use crate::session::{
        AuthState, CreationMetadata, GlobalLogoutVector, InvalidatedIdUse, InvalidatedIdUses,
        LiveSessionBody, RegisterWrite, ReplacedId, SessionFieldName, SessionIdStatus, SessionState,
        SessionValidity, SetMemberPresence, UndecodedSessionFieldCounts,
    };

    #[doc(hidden)]
    pub use crate::session::SessionIdSecretHash as SecretHash;

    #[deprecated(note = "renamed to `AuthState`")]
    #[doc(hidden)]
    pub type AuthBlock = AuthState;

    #[deprecated(note = "renamed to `CreationMetadata`")]
    #[doc(hidden)]
    pub type Birth = CreationMetadata;

    #[deprecated(note = "renamed to `LiveSessionBody`")]
    #[doc(hidden)]
    pub type Body = LiveSessionBody;

    #[deprecated(note = "renamed to `SessionIdStatus`")]
    #[doc(hidden)]
    pub type IdVerdict = SessionIdStatus;

    #[deprecated(note = "renamed to `SessionValidity`")]
    #[doc(hidden)]
    pub type Liveness = SessionValidity;

    #[deprecated(note = "renamed to `SessionFieldName`")]
    #[doc(hidden)]
    pub type Name = SessionFieldName;

    #[deprecated(note = "renamed to `SetMemberPresence`")]
    #[doc(hidden)]
    pub type Presence = SetMemberPresence;

    #[deprecated(note = "renamed to `GlobalLogoutVector`")]
    #[doc(hidden)]
    pub type PrincipalEpoch = GlobalLogoutVector;

    #[deprecated(note = "renamed to `ReplacedId`")]
    #[doc(hidden)]
    pub type Replaced = ReplacedId;

    #[deprecated(note = "renamed to `InvalidatedIdUse`")]
    #[doc(hidden)]
    pub type Replay = InvalidatedIdUse;

    #[deprecated(note = "renamed to `InvalidatedIdUses`")]
    #[doc(hidden)]
    pub type Replays = InvalidatedIdUses;

    #[deprecated(note = "renamed to `SessionState`")]
    #[doc(hidden)]
    pub type Root = SessionState;

    #[deprecated(note = "renamed to `UndecodedSessionFieldCounts`")]
    #[doc(hidden)]
    pub type Unread = UndecodedSessionFieldCounts;

    #[deprecated(note = "renamed to `RegisterWrite`")]
    #[doc(hidden)]
    pub type Write<T> = RegisterWrite<T>;
}

pub(crate) mod session_auth {
    use crate::session::{AuthState, Register, RegisterWrite};

    #[doc(hidden)]
    pub use crate::session::AuthBlock;

    impl Register<AuthState> {
        #[deprecated(note = "renamed to `winning_login`")]
        #[doc(hidden)]
        pub fn lowest_privilege(&self) -> Option<&RegisterWrite<AuthState>> {
            self.winning_login()
        }
    }
}

pub(crate) mod session_birth {
    #[doc(hidden)]
    pub use crate::session::Birth;
}

pub(crate) mod session_body {
    use crate::session::{LiveSessionBody, Stamp};

    #[doc(hidden)]
    pub use crate::session::Body;

    impl LiveSessionBody {
        #[deprecated(note = "renamed to `emptied_by_idle_timeout`")]
        #[doc(hidden)]
        pub fn lapsed(last_seen_ms: u64, lapsed: Stamp) -> Self {
            Self::emptied_by_idle_timeout(last_seen_ms, lapsed)
        }
    }
}

pub(crate) mod session_codec {
    #[doc(hidden)]
    pub use crate::session::Unread;
}

pub(crate) mod session_codec_excerpt {
    #[doc(hidden)]
    pub use crate::session::Unread;
}

pub(crate) mod session_counter {
    use crate::session::Counter;
    use crate::session::counter::{COUNTER_TOTAL_PER_WRITER_MAX, CounterContribution};

    #[doc(hidden)]
    pub use crate::session::counter::CounterOverflow as CounterFull;

    #[deprecated(note = "renamed to `CounterContribution`")]
    #[doc(hidden)]
    pub type Share = CounterContribution;

    #[deprecated(note = "renamed to `COUNTER_TOTAL_PER_WRITER_MAX`")]
    #[doc(hidden)]
    pub const AMOUNT_MAX: u64 = COUNTER_TOTAL_PER_WRITER_MAX;

    impl Counter {
        #[deprecated(note = "renamed to `contributions`")]
        #[doc(hidden)]
        pub fn shares(&self) -> impl ExactSizeIterator<Item = CounterContribution> + '_ {
            self.contributions()
        }
    }
}

pub(crate) mod session_epoch {
    use crate::session::epoch::includes_all_writes;
    use crate::session::{Dot, GlobalLogoutVector, VersionVector};

    #[doc(hidden)]
    pub use crate::session::PrincipalEpoch;

    #[deprecated(note = "renamed to `includes_all_writes`")]
    #[doc(hidden)]
    pub fn covers(vector: &VersionVector, needed: &VersionVector) -> bool {
        includes_all_writes(vector, needed)
    }

    impl GlobalLogoutVector {
        #[deprecated(note = "renamed to `record_global_logout`")]
        #[doc(hidden)]
        pub fn advance(&mut self, dot: Dot) {
            self.record_global_logout(dot)
        }

        #[deprecated(note = "renamed to `are_all_logouts_included_in`")]
        #[doc(hidden)]
        pub fn covers(&self, epoch_seen: &VersionVector) -> bool {
            self.are_all_logouts_included_in(epoch_seen)
        }

        #[deprecated(note = "renamed to `as_version_vector`")]
        #[doc(hidden)]
        pub fn vector(&self) -> &VersionVector {
            self.as_version_vector()
        }
    }
}

pub(crate) mod session_hlc {
    use crate::session::Hlc;
    use crate::session::hlc::{TimestampTooFarAhead, timestamp_from_wall_ms};

    #[deprecated(note = "renamed to `TimestampTooFarAhead`")]
    #[doc(hidden)]
    pub type TooFarAhead = TimestampTooFarAhead;

    #[deprecated(note = "renamed to `timestamp_from_wall_ms`")]
    #[doc(hidden)]
    pub fn from_wall_ms(wall_ms: u64) -> u64 {
        timestamp_from_wall_ms(wall_ms)
    }

    impl Hlc {
        #[deprecated(note = "renamed to `last_timestamp`")]
        #[doc(hidden)]
        pub fn last(&self) -> u64 {
            self.last_timestamp()
        }

        #[deprecated(note = "renamed to `rewind_if_ahead`")]
        #[doc(hidden)]
        pub fn leave_future(&mut self, wall_ms: u64, offset_max_ms: u64) {
            self.rewind_if_ahead(wall_ms, offset_max_ms)
        }

        #[deprecated(note = "renamed to `observe_remote_timestamp`")]
        #[doc(hidden)]
        pub fn observe(
            &mut self,
            remote: u64,
            wall_ms: u64,
            offset_max_ms: u64,
        ) -> Result<(), TimestampTooFarAhead> {
            self.observe_remote_timestamp(remote, wall_ms, offset_max_ms)
        }
    }
}

pub(crate) mod session_key {
    use crate::session::Key;

    impl Key {
        #[deprecated(note = "renamed to `derive_for_cluster_wide_record`")]
        #[doc(hidden)]
        pub fn global(secret: &[u8; 32], kind: &str, parts: &[&str]) -> Self {
            Self::derive_for_cluster_wide_record(secret, kind, parts)
        }
    }
}

pub(crate) mod session_limits {
    use crate::session::SessionLimits;
    use crate::session::limits::SESSION_TIMEOUT_MS_CEILING;

    #[deprecated(note = "renamed to `SESSION_TIMEOUT_MS_CEILING`")]
    #[doc(hidden)]
    pub const TIMEOUT_MS_CEILING: u64 = SESSION_TIMEOUT_MS_CEILING;

    impl SessionLimits {
        #[deprecated(note = "renamed to `for_policies_and_principals`")]
        #[doc(hidden)]
        pub fn global() -> Self {
            Self::for_policies_and_principals()
        }

        #[deprecated(note = "renamed to `clamp_absolute_timeout_ms`")]
        #[doc(hidden)]
        pub fn nearest_absolute_timeout_ms(&self, wanted_ms: u64) -> u64 {
            self.clamp_absolute_timeout_ms(wanted_ms)
        }

        #[deprecated(note = "renamed to `clamp_idle_timeout_ms`")]
        #[doc(hidden)]
        pub fn nearest_idle_timeout_ms(&self, wanted_ms: u64) -> u64 {
            self.clamp_idle_timeout_ms(wanted_ms)
        }
    }
}

pub(crate) mod session_presence {
    #[doc(hidden)]
    pub use crate::session::Presence;
}

pub(crate) mod session_register {
    use crate::session::{RegisterWrite, Stamp};

    #[doc(hidden)]
    pub use crate::session::Write;

    impl<T> RegisterWrite<T> {
        #[deprecated(note = "renamed to `timestamp`")]
        #[doc(hidden)]
        pub fn stamp(&self) -> Stamp {
            self.timestamp()
        }
    }
}

pub(crate) mod session_rename {
    use crate::session::rename::IMPORTED_REPLICA_ID_MIN;
    use crate::session::{Origin, Session};

    #[deprecated(note = "renamed to `IMPORTED_REPLICA_ID_MIN`")]
    #[doc(hidden)]
    pub const FOREIGN_REPLICA_MIN: u16 = IMPORTED_REPLICA_ID_MIN;

    impl Origin {
        #[deprecated(note = "renamed to `is_from_another_cluster`")]
        #[doc(hidden)]
        pub fn is_foreign(self) -> bool {
            self.is_from_another_cluster()
        }

        #[deprecated(note = "renamed to `to_imported_origin`")]
        #[doc(hidden)]
        pub fn of_cluster(self, lineage: &[u8; 16]) -> Self {
            self.to_imported_origin(lineage)
        }
    }

    impl Session {
        #[deprecated(note = "renamed to `with_renamed_origins`")]
        #[doc(hidden)]
        pub fn renamed(self, map_origin: &dyn Fn(Origin) -> Origin) -> Option<Self> {
            self.with_renamed_origins(map_origin)
        }
    }
}

pub(crate) mod session_replays {
    use crate::session::replays::{OLD_ID_USE_RECORDING_INTERVAL_MS, RECORDED_SESSION_ID_REPLAYS_MAX};
    use crate::session::{Dot, InvalidatedIdUse, InvalidatedIdUses, ReplicaId, Stamp};

    #[doc(hidden)]
    pub use crate::session::Replay;
    #[doc(hidden)]
    pub use crate::session::Replays;

    #[deprecated(note = "renamed to `RECORDED_SESSION_ID_REPLAYS_MAX`")]
    #[doc(hidden)]
    pub const REPLAYS_MAX: usize = RECORDED_SESSION_ID_REPLAYS_MAX;

    #[deprecated(note = "renamed to `OLD_ID_USE_RECORDING_INTERVAL_MS`")]
    #[doc(hidden)]
    pub const REPLAY_INTERVAL_MS: u64 = OLD_ID_USE_RECORDING_INTERVAL_MS;

    impl InvalidatedIdUses {
        #[deprecated(note = "renamed to `rate_limit_allows_recording`")]
        #[doc(hidden)]
        pub fn is_due(&self, replica: ReplicaId, now_ms: u64) -> bool {
            self.rate_limit_allows_recording(replica, now_ms)
        }

        #[deprecated(note = "renamed to `from_single_use`")]
        #[doc(hidden)]
        pub fn mark(dot: Dot, stamp: Stamp) -> Self {
            Self::from_single_use(dot, stamp)
        }

        #[deprecated(note = "renamed to `attempts`")]
        #[doc(hidden)]
        pub fn marks(&self) -> &[InvalidatedIdUse] {
            self.attempts()
        }
    }
}

pub(crate) mod session_rotation {
    use crate::session::rotation::{OLD_ID_GRACE_PERIOD_MS_MAX, REPLACED_IDS_MAX};
    use crate::session::{Register, RegisterWrite, Rotation, SessionIdSecretHash, SessionIdStatus};

    #[doc(hidden)]
    pub use crate::session::IdVerdict;
    #[doc(hidden)]
    pub use crate::session::Replaced;

    #[deprecated(note = "renamed to `OLD_ID_GRACE_PERIOD_MS_MAX`")]
    #[doc(hidden)]
    pub const GRACE_MS_MAX: u64 = OLD_ID_GRACE_PERIOD_MS_MAX;

    #[deprecated(note = "renamed to `REPLACED_IDS_MAX`")]
    #[doc(hidden)]
    pub const REPLACED_MAX: usize = REPLACED_IDS_MAX;

    impl Register<Rotation> {
        #[deprecated(note = "renamed to `winning_rotation`")]
        #[doc(hidden)]
        pub fn current(&self) -> Option<&RegisterWrite<Rotation>> {
            self.winning_rotation()
        }

        #[deprecated(note = "renamed to `check_id`")]
        #[doc(hidden)]
        pub fn judge(&self, presented: &SessionIdSecretHash, now_ms: u64) -> SessionIdStatus {
            self.check_id(presented, now_ms)
        }
    }

    impl RegisterWrite<Rotation> {
        #[deprecated(note = "renamed to `has_no_grace_period`")]
        #[doc(hidden)]
        pub fn is_cut(&self) -> bool {
            self.has_no_grace_period()
        }
    }
}

pub(crate) mod session_secret {
    use crate::session::SessionIdSecretHash;
    use crate::session::secret::{SESSION_ID_SECRET_BYTES, derive_idempotent_rotation_secret};

    #[doc(hidden)]
    pub use crate::session::SessionIdSecretHash as SecretHash;

    #[deprecated(note = "renamed to `SESSION_ID_SECRET_BYTES`")]
    #[doc(hidden)]
    pub const SECRET_BYTES: usize = SESSION_ID_SECRET_BYTES;

    #[deprecated(note = "renamed to `derive_idempotent_rotation_secret`")]
    #[doc(hidden)]
    pub fn secret_of_retry(
        cluster_secret: &[u8; 32],
        namespace: &str,
        presented_id: &str,
        idempotency_key: &[u8],
    ) -> [u8; SESSION_ID_SECRET_BYTES] {
        derive_idempotent_rotation_secret(cluster_secret, namespace, presented_id, idempotency_key)
    }

    impl SessionIdSecretHash {
        #[deprecated(note = "renamed to `FOR_UNROTATED_ID`")]
        #[doc(hidden)]
        pub const FIRST: Self = Self::FOR_UNROTATED_ID;

        #[deprecated(note = "renamed to `derive`")]
        #[doc(hidden)]
        pub fn of(
            cluster_secret: &[u8; 32],
            namespace: &str,
            first_id: &str,
            secret: &[u8; SESSION_ID_SECRET_BYTES],
        ) -> Self {
            Self::derive(cluster_secret, namespace, first_id, secret)
        }
    }
}

pub(crate) mod session_state {
    use bytes::Bytes;

    use crate::session::{DecodeError, DecodeLimits, LiveSessionBody, Revocation, Session, Stamp};

    #[doc(hidden)]
    pub use crate::session::Liveness;
    #[doc(hidden)]
    pub use crate::session::Root;

    impl Session {
        #[deprecated(note = "renamed to `fragment_with_changes`")]
        #[doc(hidden)]
        pub fn fragment(&self, body: LiveSessionBody) -> Self {
            self.fragment_with_changes(body)
        }

        #[deprecated(note = "renamed to `to_idle_expired`")]
        #[doc(hidden)]
        pub fn lapsed(&self, last_seen_ms: u64, stamp: Stamp) -> Self {
            self.to_idle_expired(last_seen_ms, stamp)
        }

        #[deprecated(note = "renamed to `decode_and_merge`")]
        #[doc(hidden)]
        pub fn merged<'a>(
            states: impl IntoIterator<Item = &'a Bytes>,
            limits: &DecodeLimits,
        ) -> Result<Option<Self>, DecodeError> {
            Self::decode_and_merge(states, limits)
        }

        #[deprecated(note = "renamed to `to_tombstone`")]
        #[doc(hidden)]
        pub fn revoked(&self, revocation: Revocation) -> Self {
            self.to_tombstone(revocation)
        }
    }
}

pub(crate) mod session_value {
    #[doc(hidden)]
    pub use crate::session::Name;
}

pub(crate) mod session_view {
    use crate::session::view::ResolvedContent;
    use crate::session::{
        AuthState, DecodeError, InvalidatedIdUses, Register, Rotation, Session, SessionIdSecretHash,
        SessionIdStatus, SessionView, Stamp,
    };

    #[deprecated(note = "renamed to `ResolvedContent`")]
    #[doc(hidden)]
    pub type Content<'a> = ResolvedContent<'a>;

    impl<'a> SessionView<'a> {
        #[deprecated(note = "renamed to `without_content`")]
        #[doc(hidden)]
        pub fn head(&self) -> Session {
            self.without_content()
        }

        #[deprecated(note = "renamed to `rotations`")]
        #[doc(hidden)]
        pub fn ids(&self) -> &Register<Rotation> {
            self.rotations()
        }

        #[deprecated(note = "renamed to `has_full_session_state`")]
        #[doc(hidden)]
        pub fn is_complete(&self) -> bool {
            self.has_full_session_state()
        }

        #[deprecated(note = "renamed to `check_id`")]
        #[doc(hidden)]
        pub fn judge_id(&self, presented: &SessionIdSecretHash, now_ms: u64) -> SessionIdStatus {
            self.check_id(presented, now_ms)
        }

        #[deprecated(note = "renamed to `idle_expiry_stamp`")]
        #[doc(hidden)]
        pub fn lapsed(&self) -> Option<Stamp> {
            self.idle_expiry_stamp()
        }

        #[deprecated(note = "renamed to `into_auth_state`")]
        #[doc(hidden)]
        pub fn login(self) -> Result<Option<AuthState>, DecodeError> {
            self.into_auth_state()
        }

        #[deprecated(note = "renamed to `invalidated_id_uses`")]
        #[doc(hidden)]
        pub fn replays(&self) -> &InvalidatedIdUses {
            self.invalidated_id_uses()
        }
    }
}

pub(crate) mod step {
    use crate::command::{Command, RedisKeyAction};
    use crate::session::Session;
    use crate::step::{SessionCommandError, StepContext, StepOutput, step};

    #[deprecated(note = "renamed to `StepOutput`")]
    #[doc(hidden)]
    pub type Step = StepOutput;

    #[deprecated(note = "renamed to `SessionCommandError`")]
    #[doc(hidden)]
    pub type StepError = SessionCommandError;

    #[deprecated(note = "data format 7 is no longer written")]
    #[doc(hidden)]
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum WriteFormat {
        V7,
        V8,
    }

    #[deprecated(note = "use `step`")]
    #[doc(hidden)]
    pub fn step_in_format(
        state: Option<Session>,
        command: &Command,
        ctx: &StepContext<'_>,
        format: WriteFormat,
    ) -> Result<StepOutput, SessionCommandError> {
        // All other writes are the same in both formats.
        let is_login = command.changes().is_some_and(|changes| changes.set_auth.is_some());
        let creates_key = matches!(command, Command::WriteRedisKey(write) if matches!(write.action, RedisKeyAction::CreateOrReplace(_)));
        if format == WriteFormat::V7 && (is_login || creates_key) {
            let detail = "must be V8 for a login or a new Redis key".to_owned();
            return Err(SessionCommandError::InvalidArgument { field: "format", detail });
        }
        step(state, command, ctx)
    }
}

pub(crate) mod tokens {
    use crate::tokens::{Claims, TokenIssuer};

    #[deprecated(note = "renamed to `TokenIssuer`")]
    #[doc(hidden)]
    pub type Tokens = TokenIssuer;

    impl TokenIssuer {
        #[deprecated(note = "renamed to `verify`")]
        #[doc(hidden)]
        pub fn check(&self, token: &str, now_ms: u64) -> Option<Claims> {
            self.verify(token, now_ms)
        }

        #[deprecated(note = "renamed to `jwks_json`")]
        #[doc(hidden)]
        pub fn key_set(&self, now_ms: u64) -> String {
            self.jwks_json(now_ms)
        }
    }
}
