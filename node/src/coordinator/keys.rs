//! What requests about Redis keys need from the coordinator: policies, principals and other replicas.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::SemaphorePermit;

use super::principals::{Facts, Login, PolicyInForce};
use super::{Coordinator, Deadline, ReadOptions, Terms, WriteOptions};
use crate::directory::{Policy, period};
use crate::engine::{Changes, Create, Durability};
use crate::replication::Consistency;
use crate::session::{AuthBlock, IdVerdict, Key, Liveness, SecretHash, SessionLimits, SessionView};
use crate::status::{Failure, REVOKE_REASON, Reason, WITH_NAMESPACE};

/// Whether a key exists, by its record, its principal and its policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeyStatus {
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
pub(crate) struct KeyPolicy(Arc<PolicyInForce>);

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
        self.records.policy_now(namespace)?.ok().map(KeyPolicy)
    }

    pub(crate) async fn key_policy(&self, namespace: &str) -> Result<KeyPolicy, Failure> {
        loop {
            if let Some(policy) = self.try_key_policy(namespace) {
                return Ok(policy);
            }
            self.records.policy(namespace).await?;
            tokio::task::yield_now().await;
        }
    }

    /// A place among the requests in flight, so that a node that stops waits for this one.
    pub(crate) fn enter(&self) -> Result<SemaphorePermit<'_>, Failure> {
        Ok(self.permit()?.0)
    }

    /// Judges a key, and returns its principal. `None`: [`Self::judge_key`] must load a principal first.
    pub(crate) fn try_judge_key<'r>(
        &self,
        key: Key,
        view: &mut SessionView<'r>,
        policy: &KeyPolicy,
        now_ms: u64,
    ) -> Option<Result<(KeyStatus, &'r str), Failure>> {
        let status = match view.liveness(now_ms) {
            Liveness::Partial => KeyStatus::Partial,
            Liveness::Expired => KeyStatus::Expired,
            Liveness::Revoked => KeyStatus::Deleted,
            // A gRPC client has rotated the ID, so this name no longer opens the session.
            Liveness::Live
                if matches!(
                    view.judge_id(&SecretHash::FIRST, now_ms),
                    IdVerdict::Replaced | IdVerdict::Unknown
                ) =>
            {
                KeyStatus::LoggedOut
            }
            Liveness::Live => {
                let auth = match view.take_login() {
                    Ok(auth) => auth,
                    Err(error) => return Some(Err(error.into())),
                };
                let facts = Facts::of_view(self.by_key(key), view, auth.as_ref());
                let stands = self.stands_now(&facts, policy.settings(), now_ms)?;
                let principal = auth.map_or("", |auth| auth.principal);
                return Some(status_of(stands).map(|status| (status, principal)));
            }
        };
        Some(Ok((status, "")))
    }

    pub(crate) async fn judge_key(
        &self,
        key: Key,
        record: &Bytes,
        policy: &KeyPolicy,
        now_ms: u64,
    ) -> Result<KeyStatus, Failure> {
        let mut view = SessionView::open(record, &self.decode_limits)?;
        if let Some(judged) = self.try_judge_key(key, &mut view.clone(), policy, now_ms) {
            return Ok(judged?.0);
        }
        let auth = view.take_login()?;
        status_of(self.stands(&Facts::of_view(self.by_key(key), &view, auth.as_ref()), now_ms).await)
    }

    /// This replica's record of a key; empty if there is none. A partial record is completed if another replica can.
    pub(crate) async fn key_record(&self, key: Key, deadline: Deadline) -> Result<Bytes, Failure> {
        Ok(self.whole(self.by_key(key), deadline).await?.map(|record| record.state).unwrap_or_default())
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
        let login = Login { namespace, target: self.by_key(key), device: "", deadline_ms };
        self.begin_login(&login, auth, deadline).await
    }

    /// Removes a key from the list of the principal that it had.
    pub(crate) async fn log_out_key(&self, namespace: &str, key: Key, auth: &AuthBlock, deadline: Deadline) {
        self.forget(namespace, auth, &key, deadline).await;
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
        self.list_again(view.namespace(), principal, &key, deadline).await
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

fn status_of(stands: Result<Option<u64>, Failure>) -> Result<KeyStatus, Failure> {
    match stands {
        Ok(policy_ends_ms) => Ok(KeyStatus::Live { policy_ends_ms }),
        Err(failure) if failure.fact(REVOKE_REASON) == Some(WITH_NAMESPACE) => Ok(KeyStatus::Expired),
        Err(failure) if failure.reason() == Reason::SessionNotFound => Ok(KeyStatus::Expired),
        Err(failure) if failure.reason() == Reason::SessionRevoked => Ok(KeyStatus::LoggedOut),
        Err(failure) => Err(failure),
    }
}
