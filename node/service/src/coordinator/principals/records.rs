//! Reads and caches the principal and policy records in this node's copy of the global partition.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::RwLock;
use sojourn_base::status::Failure;
use sojourn_model::directory::period::PrincipalRecordLocator;
use sojourn_model::directory::provider_logout::{ProviderClaim, ProviderLogout, ProviderLogoutLocator};
use sojourn_model::directory::{NamespacePolicy, Principal};
use sojourn_model::session::epoch::contains_any_logout;
use sojourn_model::session::{DecodeError, DecodeLimits, Key, Session, SessionIdSecretHash, SessionLimits};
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
    policy_cache: DecodedRecordCache<NamespacePolicy>,
    /// The session limits that apply unless a namespace's policy overrides them.
    default_session_limits: SessionLimits,
    /// The effective policy of each namespace, cached because every request needs it.
    effective_policies: RwLock<BTreeMap<String, Arc<EffectivePolicy>>>,
}

/// A namespace's policy, together with the session limits that result from applying it to the node's
/// defaults. Valid until the policy's record changes.
pub(in crate::coordinator) struct EffectivePolicy {
    pub(in crate::coordinator) policy: Arc<NamespacePolicy>,
    /// The node's session limits, with the policy applied.
    pub(in crate::coordinator) session_limits: Arc<SessionLimits>,
    policy_record_key: Key,
    policy_record_revision: u64,
}

/// How much of a principal's data to load.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::coordinator) enum PrincipalDataToLoad {
    /// Loads all of the principal's data, including the whole session list.
    Full,
    /// Loads only the principal's logouts. Most principals have none, which a Bloom filter can show without a
    /// disk read.
    LogoutsOnly,
    /// Loads only what is needed to log this session in or out, when the user has no session limit. That is
    /// the user's logouts, and these entries of the user's session list:
    ///
    /// - the entry for this session
    /// - expired entries
    /// - entries with a login time of now or later, because a new login must sort after them
    SingleSession(Key),
}

impl PrincipalAndPolicyReader {
    pub(in crate::coordinator) fn new(
        engine: Arc<Engine>,
        replica_lookup_service: Arc<RemoteSessionLookupService>,
        secret_for_deriving_record_keys: [u8; 32],
        default_session_limits: SessionLimits,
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

    /// Returns the logouts that providers have sent for one `sid` or `sub`. For most there are none, which a
    /// Bloom filter shows without a disk read.
    pub(super) fn try_get_provider_logouts(
        &self,
        locator: ProviderLogoutLocator<'_>,
        now_ms: u64,
        loaded: &LoadedRecords,
    ) -> AttemptResult<Vec<ProviderLogout>> {
        let filter = self.engine.global_partition_filter();
        let may_exist = |key: &Key| loaded.ignores_local_copies || filter.may_contain_logout(key);
        let mut logouts = Vec::new();
        for key in locator.record_keys(now_ms).filter(may_exist) {
            if let Some(state) = self.try_read_record(key, loaded)? {
                logouts.extend(ProviderLogout::read_all(&state)?);
            }
        }
        Ok(logouts)
    }

    /// Returns the key of the record that stores a namespace's policy.
    pub(in crate::coordinator) fn policy_key(&self, namespace: &str) -> Key {
        NamespacePolicy::record_key(&self.secret_for_deriving_record_keys, namespace)
    }

    /// Returns a user's logouts and session list, or `None` if there are none. `scope` selects how much of
    /// the session list is loaded.
    ///
    /// A user gets a new record every 100 days, so this merges all records that can still affect a live
    /// session.
    pub(in crate::coordinator) fn try_get_principal(
        &self,
        locator: PrincipalRecordLocator<'_>,
        scope: PrincipalDataToLoad,
        now_ms: u64,
        loaded: &LoadedRecords,
    ) -> AttemptResult<Option<Arc<Principal>>> {
        let filter = self.engine.global_partition_filter();
        let mut periods = Vec::new();
        let may_be_needed = |key: &Key| {
            scope != PrincipalDataToLoad::LogoutsOnly
                || loaded.ignores_local_copies
                || filter.may_contain_logout(key)
        };
        for key in locator.record_keys(now_ms).filter(may_be_needed) {
            let Some(state) = self.try_read_record(key, loaded)? else { continue };
            // The filter has false positives, so check that the record really revokes a session.
            if scope == PrincipalDataToLoad::LogoutsOnly
                && matches!(contains_any_logout(&state, &DecodeLimits::default()), Ok(false))
            {
                continue;
            }
            periods.push(match scope {
                PrincipalDataToLoad::Full => self
                    .principal_cache
                    .get_or_decode(key, &state, || Principal::decode_filtered(&state, |_| true))?,
                PrincipalDataToLoad::LogoutsOnly => {
                    self.principal_logouts_cache
                        .get_or_decode(key, &state, || Principal::decode_filtered(&state, |_| false))?
                }
                PrincipalDataToLoad::SingleSession(session_key) => {
                    Arc::new(Principal::decode_filtered(&state, |listed| {
                        listed.session_key == session_key
                            || listed.absolute_deadline_ms <= now_ms
                            || listed.login_ms >= now_ms
                    })?)
                }
            });
        }
        Ok(match periods.len() {
            0 | 1 => periods.pop(),
            _ => Some(Arc::new(Principal::merge_all(periods.iter().map(|principal| &**principal)))),
        })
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
    fn try_read_record(&self, key: Key, loaded: &LoadedRecords) -> AttemptResult<Option<Bytes>> {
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
        let policy = state
            .map_or_else(|| Ok(Arc::default()), |state| self.decode_policy(policy_record_key, &state))?;
        let session_limits = policy.effective_limits(&self.default_session_limits).into();
        Ok(Arc::new(EffectivePolicy { policy, session_limits, policy_record_key, policy_record_revision }))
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

    fn decode_policy(&self, key: Key, state: &Bytes) -> Result<Arc<NamespacePolicy>, DecodeError> {
        let read = || {
            Session::decode(state, &DecodeLimits::default())
                .map(|record| NamespacePolicy::from_record(&record))
        };
        self.policy_cache.get_or_decode(key, state, read)
    }
}
