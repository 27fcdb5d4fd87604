//! Reads and caches the principal and policy records in this node's copy of the global partition.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::RwLock;
use sojourn_base::status::Failure;
use sojourn_model::directory::period::PrincipalLocator;
use sojourn_model::directory::{Policy, Principal};
use sojourn_model::session::epoch::ends_any_session;
use sojourn_model::session::{DecodeError, DecodeLimits, Key, SecretHash, Session, SessionLimits};
use sojourn_model::step::StepError;
use sojourn_replication::Lookups;
use sojourn_storage::engine::{Engine, EngineError, Record};

use super::cache::DecodedCache;
use crate::coordinator::progress::LoadedRecords;
use crate::coordinator::{Attempt, Wait};

/// How long a request waits for other replicas to supply a record that this node's disk has lost.
const FETCH_TIMEOUT: Duration = Duration::from_secs(1);

/// The maximum number of namespaces with a cached policy. A full cache is cleared completely.
const CACHED_NAMESPACES_MAX: usize = 1_024;

/// Reads principals and policies from the global partition, and caches their decoded form.
pub(in crate::coordinator) struct DirectoryReader {
    engine: Arc<Engine>,
    lookups: Arc<Lookups>,
    key_secret: [u8; 32],
    principal_cache: DecodedCache<Principal>,
    /// A cache of principals that were decoded without their session lists, for checks that need only the
    /// logouts.
    logout_cache: DecodedCache<Principal>,
    policy_cache: DecodedCache<Policy>,
    /// The session limits that apply unless a namespace's policy overrides them.
    default_limits: SessionLimits,
    /// The effective policy of each namespace, cached because every request needs it.
    effective_policies: RwLock<BTreeMap<String, Arc<EffectivePolicy>>>,
}

/// A namespace's policy and the session limits that result from it, computed from one revision of the
/// policy's record.
pub(in crate::coordinator) struct EffectivePolicy {
    pub(in crate::coordinator) policy: Arc<Policy>,
    /// The node's session limits, with the policy applied.
    pub(in crate::coordinator) limits: Arc<SessionLimits>,
    key: Key,
    revision: u64,
}

/// How much of a principal's data to load.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::coordinator) enum PrincipalScope {
    /// Loads all of the principal's data, including the whole session list.
    Full,
    /// Loads only the principal's logouts. Most principals have none, which a Bloom filter can show without a
    /// disk read.
    Logouts,
    /// Loads the logouts, and the session list entries needed to log this session in or out when there is no
    /// session limit. These are the session's own entry, expired entries, and entries whose login time is now
    /// or later.
    Session(Key),
}

impl DirectoryReader {
    pub(in crate::coordinator) fn new(
        engine: Arc<Engine>,
        lookups: Arc<Lookups>,
        key_secret: [u8; 32],
        default_limits: SessionLimits,
    ) -> Self {
        let (principal_cache, logout_cache, policy_cache, effective_policies) = Default::default();
        Self {
            engine,
            lookups,
            key_secret,
            principal_cache,
            logout_cache,
            policy_cache,
            default_limits,
            effective_policies,
        }
    }

    pub(in crate::coordinator) fn principal_locator<'a>(
        &'a self,
        namespace: &'a str,
        principal: &'a str,
    ) -> PrincipalLocator<'a> {
        PrincipalLocator { secret: &self.key_secret, namespace, principal }
    }

    /// Returns the key of the record that stores a namespace's policy.
    pub(in crate::coordinator) fn policy_key(&self, namespace: &str) -> Key {
        Policy::key(&self.key_secret, namespace)
    }

    /// Returns a principal's data, merged from its records (one per 100-day period) that can affect live
    /// sessions. Returns `None` if no record has the data that `scope` selects.
    pub(in crate::coordinator) fn principal(
        &self,
        locator: PrincipalLocator<'_>,
        scope: PrincipalScope,
        now_ms: u64,
        loaded: &LoadedRecords,
    ) -> Attempt<Option<Arc<Principal>>> {
        let filter = self.engine.global_filter();
        let mut periods = Vec::new();
        for key in locator
            .record_keys(now_ms)
            .filter(|key| scope != PrincipalScope::Logouts || filter.may_end_sessions(key))
        {
            let state = self
                .engine
                .try_read_state(key)
                .map_or_else(|| loaded.saved_state(key, Wait::DirectoryRecord), Ok);
            let Some(state) = state? else { continue };
            // The filter has false positives, so check that the record really revokes a session.
            if scope == PrincipalScope::Logouts
                && matches!(ends_any_session(&state, &DecodeLimits::default()), Ok(false))
            {
                continue;
            }
            periods.push(match scope {
                PrincipalScope::Full => self
                    .principal_cache
                    .get_or_decode(key, &state, || Principal::decode_filtered(&state, |_| true))?,
                PrincipalScope::Logouts => self
                    .logout_cache
                    .get_or_decode(key, &state, || Principal::decode_filtered(&state, |_| false))?,
                PrincipalScope::Session(session_key) => {
                    Arc::new(Principal::decode_filtered(&state, |listed| {
                        listed.key == session_key || listed.deadline_ms <= now_ms || listed.login_ms >= now_ms
                    })?)
                }
            });
        }
        Ok(match periods.len() {
            0 | 1 => periods.pop(),
            _ => Some(Arc::new(Principal::merged(periods.iter().map(|principal| &**principal)))),
        })
    }

    /// Returns a namespace's policy and the resulting session limits. Uses the cached value unless the
    /// policy's record has changed.
    pub(in crate::coordinator) fn policy(
        &self,
        namespace: &str,
        loaded: &LoadedRecords,
    ) -> Attempt<Arc<EffectivePolicy>> {
        let filter = self.engine.global_filter();
        let is_current = |cached: &&Arc<EffectivePolicy>| filter.revision(&cached.key) == cached.revision;
        if let Some(cached) = self.effective_policies.read().get(namespace).filter(is_current) {
            return Ok(Arc::clone(cached));
        }
        let key = self.policy_key(namespace);
        // Get the revision before reading the record, so that the next request notices a concurrent change.
        let revision = filter.revision(&key);
        let Some(state) = self.engine.try_read_state(key) else {
            // The request's copy may be older than the revision, so it is not cached.
            return Ok(self.build_effective_policy(
                key,
                revision,
                loaded.saved_state(key, Wait::DirectoryRecord)?,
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

    fn build_effective_policy(
        &self,
        key: Key,
        revision: u64,
        state: Option<Bytes>,
    ) -> Result<Arc<EffectivePolicy>, DecodeError> {
        let policy = state.map_or_else(|| Ok(Arc::default()), |state| self.decode_policy(key, &state))?;
        let limits = policy.effective_limits(&self.default_limits).into();
        Ok(Arc::new(EffectivePolicy { policy, limits, key, revision }))
    }

    /// Reads a record from disk, or from another replica if the disk has lost it.
    pub(in crate::coordinator) async fn load(&self, key: Key) -> Result<Option<Record>, Failure> {
        let is_lost = |read: &Result<_, _>| matches!(read, Err(EngineError::Refused(StepError::Partial)));
        let mut read = self.engine.read(key).await;
        if is_lost(&read) {
            // Without the record, this node cannot tell which sessions were revoked, so fetch it before
            // continuing.
            let is_still_lost = || async { is_lost(&self.engine.read(key).await) };
            self.lookups
                .complete_partial_record((key, SecretHash::FIRST), FETCH_TIMEOUT, is_still_lost)
                .await;
            read = self.engine.read(key).await;
        }
        Ok(read?)
    }

    fn decode_policy(&self, key: Key, state: &Bytes) -> Result<Arc<Policy>, DecodeError> {
        let read =
            || Session::decode(state, &DecodeLimits::default()).map(|record| Policy::from_record(&record));
        self.policy_cache.get_or_decode(key, state, read)
    }
}
