//! What requests about Redis keys need from the coordinator: policies, principals and other replicas.

use std::sync::Arc;

use bytes::Bytes;
use sojourn_base::status::Failure;
use sojourn_model::command::{Changes, Create};
use sojourn_model::directory::{Policy, period};
use sojourn_model::session::{AuthBlock, Key, Liveness, SecretHash, SessionLimits, SessionView};
use sojourn_replication::Consistency;
use sojourn_storage::engine::Durability;

use super::denial::Denier;
use super::principals::{Listing, PolicyInForce};
use super::progress::Loaded;
use super::validity::Purpose;
use super::{Attempt, Coordinator, Deadline, Denial, Progress, ReadOptions, Stop, Terms, Wait, WriteOptions};

/// Whether a key exists, by its record, its principal and its policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyStatus {
    /// With the time at which a policy ends it, in milliseconds since the Unix epoch.
    Live { policy_ends_ms: Option<u64> },
    /// There is no record.
    Unknown,
    /// Only fragments have arrived.
    Partial,
    /// Its TTL has run out, or its database was flushed.
    Expired,
    /// Its record is a tombstone.
    Deleted,
    /// Its principal has logged out, which its record does not show.
    LoggedOut,
}

/// The policy of a namespace, as it applies to keys.
#[derive(Clone)]
pub struct KeyPolicy(Arc<PolicyInForce>);

impl KeyPolicy {
    pub(crate) fn settings(&self) -> &Policy {
        &self.0.policy
    }

    /// The node's limits, lowered by the policy.
    pub(crate) fn limits(&self) -> &SessionLimits {
        &self.0.limits
    }

    pub(crate) fn read_level(&self) -> Consistency {
        ReadOptions::default().level(&self.0.policy)
    }

    pub(crate) fn write_levels(&self) -> (Consistency, Durability) {
        let options = WriteOptions::default().with_levels_of(&self.0.policy);
        (options.consistency.unwrap_or_default(), options.durability.unwrap_or_default())
    }
}

impl Coordinator {
    /// `None` if the policy is not in memory.
    pub(crate) fn try_key_policy(&self, namespace: &str) -> Option<KeyPolicy> {
        self.records.policy(namespace, &Loaded::default()).ok().map(KeyPolicy)
    }

    pub(crate) async fn key_policy(&self, namespace: &str) -> Result<KeyPolicy, Failure> {
        self.load(|progress| self.records.policy(namespace, &progress.loaded).map(KeyPolicy)).await
    }

    /// A key's status and its principal, from memory. [`Self::judge_key`] does the waiting.
    #[inline(always)]
    pub(crate) fn try_judge_key<'r>(
        &self,
        key: Key,
        view: &mut SessionView<'r>,
        policy: &KeyPolicy,
        now_ms: u64,
    ) -> Attempt<(KeyStatus, &'r str)> {
        self.key_status(key, view, policy, now_ms, &Loaded::default())
    }

    pub(crate) async fn judge_key(
        &self,
        key: Key,
        record: &Bytes,
        policy: &KeyPolicy,
        now_ms: u64,
    ) -> Result<KeyStatus, Failure> {
        let attempt = |progress: &Progress| {
            if progress.denial.is_some() {
                return Ok(KeyStatus::LoggedOut);
            }
            let mut view = SessionView::open(record, &self.decode_limits)?;
            Ok(self.key_status(key, &mut view, policy, now_ms, &progress.loaded)?.0)
        };
        self.load(attempt).await
    }

    /// What the session's validity means for a key.
    #[inline(always)]
    fn key_status<'r>(
        &self,
        key: Key,
        view: &mut SessionView<'r>,
        policy: &KeyPolicy,
        now_ms: u64,
        loaded: &Loaded,
    ) -> Attempt<(KeyStatus, &'r str)> {
        // A key's name is its session's first ID.
        let purpose = Purpose::Read(SecretHash::FIRST);
        let status = match self.check_validity(view, key, purpose, policy.settings(), now_ms, loaded)? {
            Ok(valid) => {
                let status = KeyStatus::Live { policy_ends_ms: valid.policy_ends_ms };
                return Ok((status, valid.principal().unwrap_or_default()));
            }
            Err(Denial::Partial) => KeyStatus::Partial,
            Err(Denial::Expired | Denial::NamespaceEnded) => KeyStatus::Expired,
            Err(Denial::Revoked(_)) => KeyStatus::Deleted,
            // A gRPC client may have rotated the ID, so that this name no longer opens the session.
            Err(Denial::ReplacedId { .. } | Denial::UnknownId | Denial::PrincipalEnded(_)) => {
                KeyStatus::LoggedOut
            }
            Err(Denial::Evicted(eviction)) => return Err(Stop::Wait(Wait::Eviction(eviction))),
        };
        Ok((status, ""))
    }

    /// This replica's record of a key; empty if there is none. A partial record is completed if another replica can.
    pub(crate) async fn key_record(&self, key: Key, deadline: Deadline) -> Result<Bytes, Failure> {
        let target = self.by_key(key);
        let attempt = |progress: &mut Progress| {
            let denier = Denier { target, causal_token: &Bytes::new(), progress };
            let state = progress.loaded.state(&self.engine, key).map_err(|stop| denier.unreadable(stop))?;
            let state = state.unwrap_or_default();
            let is_partial =
                |view: SessionView<'_>| view.liveness(self.env.clock.wall_ms()) == Liveness::Partial;
            if SessionView::open(&state, &self.decode_limits).is_ok_and(is_partial) {
                progress.rest_of_record.or_wait(|| Wait::RestOfRecord(target))?;
            }
            Ok(state)
        };
        self.drive(Wait::Admission, deadline, attempt).await
    }

    /// Merges what other replicas have of a key: as many as the policy's read level demands, and all that can be reached if
    /// `asks_if_unknown` and there is no record here. Concurrent questions to one replica share a message.
    pub(crate) async fn look_up_key(
        &self,
        key: Key,
        policy: &KeyPolicy,
        asks_if_unknown: bool,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        if policy.read_level() != Consistency::LocalOne {
            self.merge_from_others(self.by_key(key), policy.read_level(), deadline).await?;
        }
        let is_unknown = || async { matches!(self.engine.read(key).await, Ok(None)) };
        if asks_if_unknown && is_unknown().await {
            let wait = deadline.left_to_wait(&*self.env.clock) / 2;
            self.lookups.complete((key, SecretHash::FIRST), wait, is_unknown).await;
        }
        Ok(())
    }

    /// Lists a key under the principal that it is about to get, and notes that principal's logouts in the login.
    pub(crate) async fn log_in_key(
        &self,
        namespace: &str,
        key: Key,
        deadline_ms: u64,
        auth: &mut AuthBlock,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        let listing = Listing::new(namespace, &auth.principal, key);
        auth.epoch_seen = self.list_login(&listing, "", deadline_ms, deadline).await?;
        Ok(())
    }

    /// Removes a key from the list of the principal that it had.
    pub(crate) async fn log_out_key(&self, namespace: &str, key: Key, auth: &AuthBlock, deadline: Deadline) {
        if !auth.principal.is_empty() {
            self.unlist(&Listing::new(namespace, &auth.principal, key), deadline).await;
        }
    }

    /// Carries a key over into its principal's list of the current period, unless it was used in this period.
    pub(crate) async fn keep_key_listed(
        &self,
        key: Key,
        view: &SessionView<'_>,
        principal: &str,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        if principal.is_empty() || !period::is_to_list_again(view, self.engine.trusted_wall_ms()?) {
            return Ok(());
        }
        self.list_again(&Listing::new(view.namespace(), principal, key), deadline).await
    }

    /// Creates a permanent record without content in the global partition.
    pub(crate) async fn put_marker(
        &self,
        key: Key,
        namespace: &str,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        let create = Policy::default().create(namespace.into(), &SessionLimits::global());
        let create = Create { changes: Changes::default(), ..create };
        self.put(key, create, Terms::default(), deadline).await.map(drop)
    }
}
