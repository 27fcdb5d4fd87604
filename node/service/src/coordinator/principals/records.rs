//! Reads and caches the principal and policy records in this node's copy of the global partition.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::RwLock;
use sojourn_base::status::Failure;
use sojourn_model::directory::end_marker::EndMarker;
use sojourn_model::directory::entry::SessionListEntryHeader;
use sojourn_model::directory::period::{PrincipalRecordLocator, logout_check_time_ms, logout_record_key};
use sojourn_model::directory::policy::history::PolicyHistory;
use sojourn_model::directory::provider_index::ProviderIndex;
use sojourn_model::directory::provider_logout::{ProviderClaim, ProviderLogout, ProviderLogoutLocator};
use sojourn_model::directory::{NamespacePolicy, Principal};
use sojourn_model::internal::list_shard::ListId;
use sojourn_model::session::epoch::contains_any_logout;
use sojourn_model::session::{
    DecodeError, DecodeLimits, Key, Session, SessionIdSecretHash, SessionLimits, Stamp,
};
use sojourn_model::step::SessionCommandError;
use sojourn_replication::RemoteSessionLookupService;
use sojourn_storage::engine::{Engine, EngineError, Record};

use super::cache::DecodedRecordCache;
use crate::coordinator::progress::LoadedRecords;
use crate::coordinator::{AttemptResult, WaitReason};

/// How long a request waits for other replicas to supply a record that this node's disk has lost.
const FETCH_AFTER_DISK_LOSS_TIMEOUT: Duration = Duration::from_secs(1);

/// The maximum number of namespaces with a cached policy. A full cache is cleared completely.
const CACHED_NAMESPACES_MAX: usize = 1_024;

/// Reads the principal (user) and namespace policy records, which every node stores, and caches their decoded
/// form.
pub(in crate::coordinator) struct PrincipalAndPolicyReader {
    engine: Arc<Engine>,
    replica_lookup_service: Arc<RemoteSessionLookupService>,
    secret_for_deriving_record_keys: [u8; 32],
    principal_cache: DecodedRecordCache<Principal>,
    /// A cache of principal (user) records that were decoded without their session lists. Used to check
    /// whether a logout has revoked a session.
    principal_logouts_cache: DecodedRecordCache<Principal>,
    provider_logouts_cache: DecodedRecordCache<Vec<ProviderLogout>>,
    policy_cache: DecodedRecordCache<(Arc<NamespacePolicy>, PolicyHistory)>,
    provider_index_secret: [u8; 32],
    pub(in crate::coordinator) last_backup_key: Key,
    pub(in crate::coordinator) scan_progress_key: Key,
    local_region: String,
    /// The session limits that apply unless a namespace's policy overrides them.
    default_session_limits: SessionLimits,
    /// The effective policy of each namespace, cached because every request needs it.
    effective_policies: RwLock<BTreeMap<String, Arc<EffectivePolicy>>>,
}

/// A namespace's policy, together with the session limits that result from applying it to the node's
/// defaults. Valid until the policy's record changes.
pub(in crate::coordinator) struct EffectivePolicy {
    pub(in crate::coordinator) policy: Arc<NamespacePolicy>,
    pub(in crate::coordinator) history: PolicyHistory,
    /// The node's session limits, with the policy applied.
    pub(in crate::coordinator) session_limits: Arc<SessionLimits>,
    policy_record_key: Key,
    policy_record_revision: u64,
}

impl EffectivePolicy {
    /// Returns whether the policy can end sessions that no list leads to.
    pub(in crate::coordinator) fn may_end_sessions(&self) -> bool {
        self.history.logged_out_before_ms > 0
            || self.history.may_expire_sessions(&self.policy)
            || self.policy.sessions_max() > 0
    }
}

/// Which of a principal's data to load.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::coordinator) enum PrincipalDataToLoad {
    /// All entries in the global partition.
    SessionList,
    /// The logouts. Most principals have none, which a Bloom filter can show without a disk read.
    Logouts,
    /// The entries that a login or logout of this session needs if there is no session limit:
    ///
    /// - its own, and a sample of the others, in which a login looks for ended sessions
    /// - expired entries
    /// - entries with a login time of now or later, because a new login must sort after them
    SingleSession(Key),
}

/// Returns whether the session `listed` is in the sample for `key`, which is 1/16 of a list and includes `key`.
pub(super) fn is_sampled(listed: Key, key: Key) -> bool {
    listed.0[15] % 16 == key.0[15] % 16
}

/// Selects the entries for [`PrincipalDataToLoad::SingleSession`].
pub(super) fn is_needed_for_session(listed: SessionListEntryHeader, key: Key, now_ms: u64) -> bool {
    is_sampled(listed.session_key, key) || listed.absolute_deadline_ms <= now_ms || listed.login_ms >= now_ms
}

impl PrincipalAndPolicyReader {
    pub(in crate::coordinator) fn new(
        engine: Arc<Engine>,
        replica_lookup_service: Arc<RemoteSessionLookupService>,
        secret_for_deriving_record_keys: [u8; 32],
        default_session_limits: SessionLimits,
        local_region: String,
    ) -> Self {
        let (principal_cache, principal_logouts_cache, policy_cache, effective_policies) = Default::default();
        Self {
            engine,
            replica_lookup_service,
            secret_for_deriving_record_keys,
            principal_cache,
            principal_logouts_cache,
            policy_cache,
            default_session_limits,
            provider_logouts_cache: DecodedRecordCache::default(),
            provider_index_secret: ProviderIndex::derive_list_secret(&secret_for_deriving_record_keys),
            last_backup_key: Key::derive_for_cluster_wide_record(
                &secret_for_deriving_record_keys,
                "last_backup",
                &[],
            ),
            scan_progress_key: Key::derive_for_cluster_wide_record(
                &secret_for_deriving_record_keys,
                "scan_progress",
                &[],
            ),
            local_region,
            effective_policies,
        }
    }

    pub(in crate::coordinator) fn principal_record_locator<'a>(
        &'a self,
        namespace: &'a str,
        principal: &'a str,
    ) -> PrincipalRecordLocator<'a> {
        PrincipalRecordLocator { secret: &self.secret_for_deriving_record_keys, namespace, principal }
    }

    pub(super) fn provider_logout_locator<'a>(
        &'a self,
        namespace: &'a str,
        claim: ProviderClaim,
        value: &'a str,
    ) -> ProviderLogoutLocator<'a> {
        ProviderLogoutLocator { secret: &self.secret_for_deriving_record_keys, namespace, claim, value }
    }

    /// Returns the latest logouts that providers have sent for one `sid` or `sub`. For most there are none, which a
    /// Bloom filter shows without a disk read.
    pub(super) fn try_get_provider_logouts(
        &self,
        locator: ProviderLogoutLocator<'_>,
        now_ms: u64,
        loaded: &LoadedRecords,
    ) -> AttemptResult<Vec<ProviderLogout>> {
        let mut logouts = Vec::new();
        for key in locator.record_keys(now_ms) {
            if let Some(state) = self.try_read_logout_record(key, loaded)? {
                let decode = || ProviderLogout::read_all(&state).map(ProviderLogout::keep_latest);
                logouts.extend(self.provider_logouts_cache.get_or_decode(key, &state, decode)?.iter());
            }
        }
        Ok(logouts)
    }

    pub(in crate::coordinator) fn evict_from_caches(&self, key: Key) {
        self.principal_cache.remove(key);
        self.principal_logouts_cache.remove(key);
    }

    /// Returns the key of the record that stores a namespace's policy.
    pub(in crate::coordinator) fn policy_key(&self, namespace: &str) -> Key {
        NamespacePolicy::record_key(&self.secret_for_deriving_record_keys, namespace)
    }

    /// Returns the key of the record whose existence shows that a namespace has had a login.
    pub(in crate::coordinator) fn users_flag_key(&self, namespace: &str) -> Key {
        Key::derive_for_cluster_wide_record(&self.secret_for_deriving_record_keys, "has_users", &[namespace])
    }

    pub(in crate::coordinator) fn pseudonym(&self, namespace: &str, principal: &str) -> u64 {
        let secret = &self.secret_for_deriving_record_keys;
        let key = Key::derive_for_cluster_wide_record(secret, "pseudonym", &[namespace, principal]);
        // The first bytes of such a key are constant.
        key.0.last_chunk().copied().map_or(0, u64::from_be_bytes)
    }

    pub(in crate::coordinator) fn list_id_from_hash(&self, principal_hash: &[u8; 32]) -> ListId {
        ListId::derive(&self.secret_for_deriving_record_keys, principal_hash)
    }

    /// Returns the key of the record whose existence shows that a Redis session was logged out.
    pub(in crate::coordinator) fn ended_login_key(&self, namespace: &str, login_id: &str) -> Key {
        Key::derive_for_cluster_wide_record(
            &self.secret_for_deriving_record_keys,
            "ended_login",
            &[namespace, login_id],
        )
    }

    pub(super) fn provider_index_locator<'a>(
        &'a self,
        namespace: &'a str,
        index: &'a ProviderIndex,
    ) -> PrincipalRecordLocator<'a> {
        PrincipalRecordLocator {
            secret: &self.provider_index_secret,
            namespace,
            principal: index.list_name(),
        }
    }

    /// Returns a user's logouts or session list, or `None` if there are none. A user gets new records every 100
    /// days, so this merges all that can still affect a live session.
    pub(in crate::coordinator) fn try_get_principal(
        &self,
        locator: PrincipalRecordLocator<'_>,
        scope: PrincipalDataToLoad,
        now_ms: u64,
        loaded: &LoadedRecords,
    ) -> AttemptResult<Option<Arc<Principal>>> {
        let mut parts = Vec::new();
        for key in locator.record_keys(now_ms) {
            if scope == PrincipalDataToLoad::Logouts {
                parts.extend(self.try_get_logouts(key, loaded)?);
                continue;
            }
            let Some(state) = self.try_read_record(key, loaded)? else { continue };
            parts.push(match scope {
                PrincipalDataToLoad::SingleSession(session_key) => {
                    Arc::new(Principal::decode_filtered(&state, |listed| {
                        is_needed_for_session(listed, session_key, now_ms)
                    })?)
                }
                _ => self
                    .principal_cache
                    .get_or_decode(key, &state, || Principal::decode_filtered(&state, |_| true))?,
            });
        }
        Ok(match parts.len() {
            0 | 1 => parts.pop(),
            _ => Some(Arc::new(Principal::merge_all(parts.iter().map(|principal| &**principal)))),
        })
    }

    /// Returns the first ending that `judge` finds in one of the principal's logout records. A logout and its exemption
    /// are in one record, so the records need no merging.
    pub(in crate::coordinator) fn try_find_logout<T>(
        &self,
        locator: PrincipalRecordLocator<'_>,
        now_ms: u64,
        loaded: &LoadedRecords,
        mut judge: impl FnMut(&Principal) -> Result<Option<T>, DecodeError>,
    ) -> AttemptResult<Option<T>> {
        for key in locator.record_keys(logout_check_time_ms(now_ms)) {
            for logouts in self.try_get_logouts(key, loaded)? {
                if let Some(ending) = judge(&logouts)? {
                    return Ok(Some(ending));
                }
            }
        }
        Ok(None)
    }

    /// Returns one period's logouts: those in their own record, and those that data format 7 stored with the list.
    fn try_get_logouts(
        &self,
        list_key: Key,
        loaded: &LoadedRecords,
    ) -> AttemptResult<impl Iterator<Item = Arc<Principal>> + use<>> {
        let read = |key| -> AttemptResult<_> {
            let Some(state) = self.try_read_logout_record(key, loaded)? else { return Ok(None) };
            // The filter has false positives, so check that the record really revokes a session.
            if matches!(contains_any_logout(&state, &DecodeLimits::default()), Ok(false)) {
                return Ok(None);
            }
            Ok(Some(
                self.principal_logouts_cache
                    .get_or_decode(key, &state, || Principal::decode_filtered(&state, |_| false))?,
            ))
        };
        Ok(read(list_key)?.into_iter().chain(read(logout_record_key(list_key))?))
    }

    /// Returns the reason in the end marker for a session that was created at `created`, if it has one.
    pub(in crate::coordinator) fn try_get_end_marker_reason(
        &self,
        session_key: Key,
        created: Stamp,
        now_ms: u64,
        loaded: &LoadedRecords,
    ) -> AttemptResult<Option<Arc<str>>> {
        for key in EndMarker::record_keys(session_key, now_ms) {
            if let Some(state) = self.try_read_logout_record(key, loaded)?
                && let Some(marker) =
                    EndMarker::from_record(&Session::decode(&state, &DecodeLimits::default())?)
                && created.hlc <= marker.created_up_to_hlc
            {
                return Ok(Some(marker.reason));
            }
        }
        Ok(None)
    }

    /// Like [`Self::try_read_record`], but skips a record that the Bloom filter shows to have no logout.
    #[inline]
    fn try_read_logout_record(&self, key: Key, loaded: &LoadedRecords) -> AttemptResult<Option<Bytes>> {
        if !loaded.ignores_local_copies && !self.engine.global_partition_filter().may_contain_logout(&key) {
            return Ok(None);
        }
        self.try_read_record(key, loaded)
    }

    /// Returns a namespace's policy and the resulting session limits. Uses the cached value unless the
    /// policy's record has changed.
    pub(in crate::coordinator) fn try_get_namespace_policy(
        &self,
        namespace: &str,
        loaded: &LoadedRecords,
    ) -> AttemptResult<Arc<EffectivePolicy>> {
        let filter = self.engine.global_partition_filter();
        let is_current = |cached: &&Arc<EffectivePolicy>| {
            !loaded.ignores_local_copies
                && filter.record_change_counter(&cached.policy_record_key) == cached.policy_record_revision
        };
        if let Some(cached) = self.effective_policies.read().get(namespace).filter(is_current) {
            return Ok(Arc::clone(cached));
        }
        let key = self.policy_key(namespace);
        // Get the revision before reading the record, so that the next request notices a concurrent change.
        let revision = filter.record_change_counter(&key);
        let Some(state) = self.try_read_local_copy(key, loaded) else {
            // The request's copy may be older than the revision, so it is not cached.
            return Ok(self.build_effective_policy(
                key,
                revision,
                loaded.try_get_loaded_state(key, WaitReason::PolicyOrPrincipalLoad)?,
            )?);
        };
        let effective = self.build_effective_policy(key, revision, state)?;
        let mut cached = self.effective_policies.write();
        if cached.len() >= CACHED_NAMESPACES_MAX {
            cached.clear();
        }
        cached.insert(namespace.to_owned(), Arc::clone(&effective));
        Ok(effective)
    }

    /// Returns a record, or `None` if it does not exist. Returns `MustWait` if it must be loaded first.
    pub(in crate::coordinator) fn try_read_record(
        &self,
        key: Key,
        loaded: &LoadedRecords,
    ) -> AttemptResult<Option<Bytes>> {
        self.try_read_local_copy(key, loaded)
            .map_or_else(|| loaded.try_get_loaded_state(key, WaitReason::PolicyOrPrincipalLoad), Ok)
    }

    /// Returns this node's copy of a record, or `None` if the request must load the record.
    fn try_read_local_copy(&self, key: Key, loaded: &LoadedRecords) -> Option<Option<Bytes>> {
        if loaded.ignores_local_copies { None } else { self.engine.try_read_record_from_cache(key) }
    }

    fn build_effective_policy(
        &self,
        policy_record_key: Key,
        policy_record_revision: u64,
        state: Option<Bytes>,
    ) -> Result<Arc<EffectivePolicy>, DecodeError> {
        let decoded = state.map(|state| self.decode_policy(policy_record_key, &state)).transpose()?;
        let (policy, history) = decoded.as_deref().cloned().unwrap_or_default();
        let session_limits = policy.effective_limits(&self.default_session_limits).into();
        Ok(Arc::new(EffectivePolicy {
            policy,
            history,
            session_limits,
            policy_record_key,
            policy_record_revision,
        }))
    }

    /// Reads a record from disk, or from another replica if the disk has lost it.
    pub(in crate::coordinator) async fn load_record(&self, key: Key) -> Result<Option<Record>, Failure> {
        let is_lost =
            |read: &Result<_, _>| matches!(read, Err(EngineError::Refused(SessionCommandError::Partial)));
        let mut read = self.engine.read(key).await;
        if is_lost(&read) {
            // Without the record, this node cannot tell which sessions were revoked, so fetch it before
            // continuing.
            let is_still_lost = || async { is_lost(&self.engine.read(key).await) };
            self.replica_lookup_service
                .repair_incomplete_record(
                    (key, SessionIdSecretHash::FOR_UNROTATED_ID),
                    FETCH_AFTER_DISK_LOSS_TIMEOUT,
                    is_still_lost,
                )
                .await;
            read = self.engine.read(key).await;
        }
        Ok(read?)
    }

    fn decode_policy(
        &self,
        key: Key,
        state: &Bytes,
    ) -> Result<Arc<(Arc<NamespacePolicy>, PolicyHistory)>, DecodeError> {
        self.policy_cache.get_or_decode(key, state, || {
            let record = Session::decode(state, &DecodeLimits::default())?;
            let policy = NamespacePolicy::from_record(&record);
            let history = PolicyHistory::from_record(&record);
            // After a restart, no change of the record makes the background task resume its work on this policy.
            if policy.tighten_at_once == Some(1)
                || history.enforced_since_ms([&*self.local_region]) == u64::MAX
            {
                self.engine.feeds().report_possible_ending(key);
            }
            Ok((policy.into(), history))
        })
    }
}
