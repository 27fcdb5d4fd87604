//! Reading records of the global partition, which this node holds.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::RwLock;

use super::cache::Cache;
use crate::directory::period::Place;
use crate::directory::{Policy, Principal};
use crate::engine::{Engine, EngineError, StepError};
use crate::replication::Lookups;
use crate::session::epoch::ends_any;
use crate::session::{DecodeError, DecodeLimits, Key, SecretHash, Session, SessionLimits};
use crate::status::Failure;

/// How long a call waits for a record that this node's disk has lost.
const FETCH_MAX: Duration = Duration::from_secs(1);

/// Namespaces of which the policy is kept; beyond that all are forgotten at once.
const NAMESPACES_MAX: usize = 1_024;

/// Reads principals and policies.
pub(in crate::coordinator) struct Records {
    engine: Arc<Engine>,
    lookups: Arc<Lookups>,
    secret: [u8; 32],
    principals: Cache<Principal>,
    policies: Cache<Policy>,
    /// What sessions may hold where no policy says otherwise.
    limits: SessionLimits,
    /// Each call needs the one of its namespace.
    namespaces: RwLock<BTreeMap<String, Arc<PolicyInForce>>>,
}

/// A namespace's policy as it was last read.
pub(in crate::coordinator) struct PolicyInForce {
    pub(in crate::coordinator) policy: Arc<Policy>,
    /// What a session may hold by it.
    pub(in crate::coordinator) limits: Arc<SessionLimits>,
    key: Key,
    revision: u64,
}

impl Records {
    pub(in crate::coordinator) fn new(
        engine: Arc<Engine>,
        lookups: Arc<Lookups>,
        secret: [u8; 32],
        limits: SessionLimits,
    ) -> Self {
        let (principals, policies, namespaces) = Default::default();
        Self { engine, lookups, secret, principals, policies, limits, namespaces }
    }

    pub(in crate::coordinator) fn place<'a>(&'a self, namespace: &'a str, principal: &'a str) -> Place<'a> {
        Place { secret: &self.secret, namespace, principal }
    }

    /// The record of a namespace's policy.
    pub(in crate::coordinator) fn policy_key(&self, namespace: &str) -> Key {
        Policy::key(&self.secret, namespace)
    }

    /// The records of a principal that decide whether its sessions may be used. Without a limit of its sessions only what
    /// has ended matters, and most principals have ended nothing.
    pub(in crate::coordinator) fn deciding<'a>(
        &'a self,
        place: Place<'a>,
        sessions_max: usize,
        now_ms: u64,
    ) -> impl Iterator<Item = Key> {
        let filter = self.engine.global_filter();
        place.keys(now_ms).filter(move |key| sessions_max > 0 || filter.may_end_sessions(key))
    }

    /// A principal, if that needs no disk; `Ok(None)` if nothing of it decides about its sessions.
    pub(in crate::coordinator) fn principal_now(
        &self,
        namespace: &str,
        principal: &str,
        sessions_max: usize,
        now_ms: u64,
    ) -> Option<Result<Option<Arc<Principal>>, DecodeError>> {
        let mut known = Vec::new();
        for key in self.deciding(self.place(namespace, principal), sessions_max, now_ms) {
            let Some(state) = self.engine.state_now(key)? else { continue };
            if sessions_max == 0 && matches!(ends_any(&state, &DecodeLimits::default()), Ok(false)) {
                continue;
            }
            match self.read_principal(key, &state) {
                Ok(principal) => known.push(principal),
                Err(error) => return Some(Err(error)),
            }
        }
        Some(Ok((!known.is_empty()).then(|| joined(known))))
    }

    /// A principal.
    pub(in crate::coordinator) async fn principal(
        &self,
        namespace: &str,
        principal: &str,
        now_ms: u64,
    ) -> Result<Arc<Principal>, Failure> {
        let mut known = Vec::new();
        for key in self.place(namespace, principal).relevant(now_ms) {
            if let Some(state) = self.state(key).await? {
                known.push(self.read_principal(key, &state)?);
            }
        }
        Ok(joined(known))
    }

    /// A namespace's policy, if that needs no disk.
    pub(in crate::coordinator) fn policy_now(
        &self,
        namespace: &str,
    ) -> Option<Result<Arc<PolicyInForce>, DecodeError>> {
        let filter = self.engine.global_filter();
        let is_current = |known: &&Arc<PolicyInForce>| filter.revision(&known.key) == known.revision;
        if let Some(known) = self.namespaces.read().get(namespace).filter(is_current) {
            return Some(Ok(Arc::clone(known)));
        }
        let key = self.policy_key(namespace);
        // Before the record is read, so that the next call sees a change that comes meanwhile.
        let revision = filter.revision(&key);
        let state = self.engine.state_now(key)?;
        let policy = state.map_or_else(|| Ok(Arc::default()), |state| self.read_policy(key, &state));
        Some(policy.map(|policy| {
            let limits = policy.limits(&self.limits).into();
            let in_force = Arc::new(PolicyInForce { policy, limits, key, revision });
            let mut known = self.namespaces.write();
            if known.len() >= NAMESPACES_MAX {
                known.clear();
            }
            known.insert(namespace.to_owned(), Arc::clone(&in_force));
            in_force
        }))
    }

    /// A namespace's policy.
    pub(in crate::coordinator) async fn policy(&self, namespace: &str) -> Result<Arc<Policy>, Failure> {
        if let Some(in_force) = self.policy_now(namespace) {
            return Ok(Arc::clone(&in_force?.policy));
        }
        let key = self.policy_key(namespace);
        match self.state(key).await? {
            Some(state) => Ok(self.read_policy(key, &state)?),
            None => Ok(Arc::default()),
        }
    }

    async fn state(&self, key: Key) -> Result<Option<Bytes>, Failure> {
        let is_lost = |read: &Result<_, _>| matches!(read, Err(EngineError::Refused(StepError::Partial)));
        let mut read = self.engine.read(key).await;
        if is_lost(&read) {
            // This node's disk has lost it. Without it nobody could say what has ended, so it is fetched first.
            let is_still_lost = || async { is_lost(&self.engine.read(key).await) };
            self.lookups.complete((key, SecretHash::FIRST), FETCH_MAX, is_still_lost).await;
            read = self.engine.read(key).await;
        }
        Ok(read?.map(|record| record.state))
    }

    fn read_principal(&self, key: Key, state: &Bytes) -> Result<Arc<Principal>, DecodeError> {
        let read = || Session::decode(state, &DecodeLimits::default()).map(|record| Principal::of([&record]));
        self.principals.get(key, state, read)
    }

    fn read_policy(&self, key: Key, state: &Bytes) -> Result<Arc<Policy>, DecodeError> {
        let read = || Session::decode(state, &DecodeLimits::default()).map(|record| Policy::of(&record));
        self.policies.get(key, state, read)
    }
}

fn joined(mut known: Vec<Arc<Principal>>) -> Arc<Principal> {
    match known.len() {
        0 => Arc::default(),
        1 => known.remove(0),
        _ => Arc::new(Principal::joined(known.iter().map(|principal| &**principal))),
    }
}
