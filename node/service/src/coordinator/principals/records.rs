//! Reads and caches the principal and policy records in this node's copy of the global partition.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::RwLock;
use sojourn_base::status::Failure;
use sojourn_model::directory::period::Place;
use sojourn_model::directory::{Policy, Principal};
use sojourn_model::session::epoch::ends_any;
use sojourn_model::session::{DecodeError, DecodeLimits, Key, SecretHash, Session, SessionLimits};
use sojourn_model::step::StepError;
use sojourn_replication::Lookups;
use sojourn_storage::engine::{Engine, EngineError, Record};

use super::cache::Cache;
use crate::coordinator::progress::Loaded;
use crate::coordinator::{Attempt, Wait};

/// How long a request waits for other replicas to supply a record that this node's disk has lost.
const FETCH_MAX: Duration = Duration::from_secs(1);

/// The maximum number of namespaces with a cached policy. A full cache is cleared completely.
const NAMESPACES_MAX: usize = 1_024;

/// Reads principals and policies from the global partition, and caches their decoded form.
pub(in crate::coordinator) struct Records {
    engine: Arc<Engine>,
    lookups: Arc<Lookups>,
    secret: [u8; 32],
    principals: Cache<Principal>,
    /// Principals that were decoded without their session lists.
    logouts: Cache<Principal>,
    policies: Cache<Policy>,
    /// The session limits that apply unless a namespace's policy overrides them.
    limits: SessionLimits,
    /// The effective policy of each namespace, cached because every request needs it.
    namespaces: RwLock<BTreeMap<String, Arc<PolicyInForce>>>,
}

/// A namespace's policy and the session limits that result from it, as of one revision of its record.
pub(in crate::coordinator) struct PolicyInForce {
    pub(in crate::coordinator) policy: Arc<Policy>,
    /// The node's session limits, with the policy applied.
    pub(in crate::coordinator) limits: Arc<SessionLimits>,
    key: Key,
    revision: u64,
}

/// How much of a principal's data to load.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::coordinator) enum Scope {
    /// Everything, including the whole session list.
    Whole,
    /// Only the records that revoke sessions. Most principals have none, which a Bloom filter shows without a
    /// disk read.
    Logouts,
    /// The logouts, and only the list entries that this session's login or logout needs if there is no
    /// session limit: its own entry, expired entries, and entries whose login time is not in the past.
    Session(Key),
}

impl Records {
    pub(in crate::coordinator) fn new(
        engine: Arc<Engine>,
        lookups: Arc<Lookups>,
        secret: [u8; 32],
        limits: SessionLimits,
    ) -> Self {
        let (principals, logouts, policies, namespaces) = Default::default();
        Self { engine, lookups, secret, principals, logouts, policies, limits, namespaces }
    }

    pub(in crate::coordinator) fn place<'a>(&'a self, namespace: &'a str, principal: &'a str) -> Place<'a> {
        Place { secret: &self.secret, namespace, principal }
    }

    /// Returns the key of the record that stores a namespace's policy.
    pub(in crate::coordinator) fn policy_key(&self, namespace: &str) -> Key {
        Policy::key(&self.secret, namespace)
    }

    /// Returns a principal, merged from its records for all relevant periods, or `None` if it has no record
    /// within `scope`.
    pub(in crate::coordinator) fn principal(
        &self,
        place: Place<'_>,
        scope: Scope,
        now_ms: u64,
        loaded: &Loaded,
    ) -> Attempt<Option<Arc<Principal>>> {
        let filter = self.engine.global_filter();
        let mut known = Vec::new();
        for key in place.keys(now_ms).filter(|key| scope != Scope::Logouts || filter.may_end_sessions(key)) {
            let state =
                self.engine.try_state(key).map_or_else(|| loaded.copy_of_state(key, Wait::Directory), Ok);
            let Some(state) = state? else { continue };
            // The filter has false positives, so check that the record really revokes a session.
            if scope == Scope::Logouts && matches!(ends_any(&state, &DecodeLimits::default()), Ok(false)) {
                continue;
            }
            known.push(match scope {
                Scope::Whole => self.principals.get(key, &state, || Principal::read(&state, |_| true))?,
                Scope::Logouts => self.logouts.get(key, &state, || Principal::read(&state, |_| false))?,
                Scope::Session(own) => Arc::new(Principal::read(&state, |listed| {
                    listed.key == own || listed.deadline_ms <= now_ms || listed.login_ms >= now_ms
                })?),
            });
        }
        Ok(match known.len() {
            0 | 1 => known.pop(),
            _ => Some(Arc::new(Principal::joined(known.iter().map(|principal| &**principal)))),
        })
    }

    /// Returns a namespace's effective policy, from the cache if its record has not changed.
    pub(in crate::coordinator) fn policy(
        &self,
        namespace: &str,
        loaded: &Loaded,
    ) -> Attempt<Arc<PolicyInForce>> {
        let filter = self.engine.global_filter();
        let is_current = |known: &&Arc<PolicyInForce>| filter.revision(&known.key) == known.revision;
        if let Some(known) = self.namespaces.read().get(namespace).filter(is_current) {
            return Ok(Arc::clone(known));
        }
        let key = self.policy_key(namespace);
        // Get the revision before reading the record, so that the next request notices a concurrent change.
        let revision = filter.revision(&key);
        let Some(state) = self.engine.try_state(key) else {
            // The request's copy may be older than the revision, so it is not cached.
            return Ok(self.in_force(key, revision, loaded.copy_of_state(key, Wait::Directory)?)?);
        };
        let in_force = self.in_force(key, revision, state)?;
        let mut known = self.namespaces.write();
        if known.len() >= NAMESPACES_MAX {
            known.clear();
        }
        known.insert(namespace.to_owned(), Arc::clone(&in_force));
        Ok(in_force)
    }

    fn in_force(
        &self,
        key: Key,
        revision: u64,
        state: Option<Bytes>,
    ) -> Result<Arc<PolicyInForce>, DecodeError> {
        let policy = state.map_or_else(|| Ok(Arc::default()), |state| self.read_policy(key, &state))?;
        let limits = policy.limits(&self.limits).into();
        Ok(Arc::new(PolicyInForce { policy, limits, key, revision }))
    }

    /// Reads a record from disk, or from another replica if the disk has lost it.
    pub(in crate::coordinator) async fn load(&self, key: Key) -> Result<Option<Record>, Failure> {
        let is_lost = |read: &Result<_, _>| matches!(read, Err(EngineError::Refused(StepError::Partial)));
        let mut read = self.engine.read(key).await;
        if is_lost(&read) {
            // Without the record, this node cannot tell which sessions were revoked, so fetch it before
            // continuing.
            let is_still_lost = || async { is_lost(&self.engine.read(key).await) };
            self.lookups.complete((key, SecretHash::FIRST), FETCH_MAX, is_still_lost).await;
            read = self.engine.read(key).await;
        }
        Ok(read?)
    }

    fn read_policy(&self, key: Key, state: &Bytes) -> Result<Arc<Policy>, DecodeError> {
        let read = || Session::decode(state, &DecodeLimits::default()).map(|record| Policy::of(&record));
        self.policies.get(key, state, read)
    }
}
