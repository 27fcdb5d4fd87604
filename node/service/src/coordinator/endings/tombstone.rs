//! Ends a session by its key: with a tombstone if this node stores it, and otherwise with an end marker.
//!
//! `EndSession` always writes a marker, so that any node can issue its receipt.

use bytes::Bytes;
use sojourn_base::status::{Failure, REVOKE_REASON_NAMESPACE_LOGOUT, Reason};
use sojourn_model::command::Command;
use sojourn_model::directory::end_marker::EndMarker;
use sojourn_model::directory::policy::history::POLICY_TIMEOUT_REASON;
use sojourn_model::internal::erasure::ERASURE_REASON;
use sojourn_model::session::hlc::timestamp_from_wall_ms;
use sojourn_model::session::{
    Key, RedisKeyGeneration, Revocation, Session, SessionValidity, SessionView, Stamp,
};
use sojourn_storage::engine::CommittedWrite;

use super::Endings;
use crate::coordinator::end_reasons::GLOBAL_LOGOUT_REASON;
use crate::coordinator::pending::Ending;
use crate::coordinator::{Deadline, PrincipalName, ResolvedWriteOptions};

/// Receives the last state of each Redis key that this node ends for a reason other than a Redis command. It must not block.
pub(crate) type EndedKeyListener = Box<dyn Fn(SessionView<'_>) + Send + Sync>;

impl Endings<'_> {
    pub(super) async fn persist_ending(
        self,
        key: Key,
        record: &Bytes,
        ending: &Ending,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        // A marker adds nothing to an ending that no write to the session can hide.
        if !self.stores_session(key) && !ending.depends_on_login()
            || sojourn_model::injected_bug!(EndingLeavesNoTombstone)
        {
            return Ok(());
        }
        let mut view = SessionView::open(record, &self.coordinator.decode_limits)?;
        let principal = view.take_auth_state()?.map_or("", |auth| auth.principal);
        let name = PrincipalName { namespace: view.namespace(), principal };
        self.end_session_by_key(name, key, Some(record), ending.reason(), deadline).await
    }

    /// Ends a session permanently. `record` is its state, if this node could get it.
    pub(crate) async fn end_session_by_key(
        self,
        name: PrincipalName<'_>,
        key: Key,
        record: Option<&Bytes>,
        reason: &str,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        // These endings judge a renamed key by itself, because it may be exempt or still in use.
        let covers_renamed_keys =
            [GLOBAL_LOGOUT_REASON, ERASURE_REASON, REVOKE_REASON_NAMESPACE_LOGOUT, POLICY_TIMEOUT_REASON]
                .contains(&reason);
        if let Some(record) = record.filter(|_| !covers_renamed_keys) {
            self.end_renamed_keys(key, record).await;
        }
        match record {
            Some(record) if self.stores_session(key) => {
                self.write_tombstone(key, record, reason, deadline).await
            }
            _ => self
                .write_end_marker(name, key, record, reason, ResolvedWriteOptions::default(), deadline)
                .await
                .map(drop),
        }
    }

    pub(in crate::coordinator) fn stores_session(self, key: Key) -> bool {
        self.coordinator.router.serves_partition(self.engine.partition_for_key(&key))
    }

    /// Replaces the session in `record` with a tombstone. Merging it needs no session ID, and spares a Redis key
    /// that was deleted and created again in the meantime.
    pub(in crate::coordinator) async fn write_tombstone(
        self,
        key: Key,
        record: &Bytes,
        reason: &str,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        let session = SessionView::open(record, &self.coordinator.decode_limits)?.without_content();
        let outcome =
            self.merge_tombstone(key, &session, reason, ResolvedWriteOptions::default(), deadline).await;
        // The session has ended either way, and a write that timed out may have left nothing to report later.
        self.report_ended_key(record);
        outcome
    }

    pub(in crate::coordinator) fn report_ended_key(self, record: &Bytes) {
        if let Some(listener) = self.coordinator.ended_key_listener.get()
            && let Ok(view) = SessionView::open(record, &self.coordinator.decode_limits)
            && view.redis_key_generation() != RedisKeyGeneration::NONE
        {
            listener(view);
        }
    }

    pub(in crate::coordinator) async fn merge_tombstone(
        self,
        key: Key,
        session: &Session,
        reason: &str,
        options: ResolvedWriteOptions,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        let stamp = Stamp { hlc: 0, origin: self.engine.origin() };
        // The engine assigns the timestamp and the sequence number.
        let tombstone = session.to_derived_tombstone(Revocation { stamp, seq: 1, reason: reason.into() });
        let target = self.coordinator.session_target_from_key(key);
        let merge = Command::Merge(Box::new(tombstone));
        match self.coordinator.write_without_validity_check(target, merge, options, deadline).await {
            Err(failure) if !matches!(failure.reason(), Reason::SessionRevoked | Reason::SessionNotFound) => {
                Err(failure)
            }
            _ => Ok(()),
        }
    }

    pub(in crate::coordinator) async fn write_end_marker(
        self,
        name: PrincipalName<'_>,
        session_key: Key,
        record: Option<&Bytes>,
        reason: &str,
        options: ResolvedWriteOptions,
        deadline: Deadline,
    ) -> Result<CommittedWrite, Failure> {
        let now_ms = self.engine.trusted_wall_ms()?;
        let created_up_to_hlc = match record {
            Some(record) => SessionView::open(record, &self.coordinator.decode_limits)?.created().hlc,
            // The session may still be in the making, at a node with a faster clock.
            None => timestamp_from_wall_ms(self.coordinator.policies().logout_cutoff_ms(now_ms)),
        };
        let marker = EndMarker { session_key, created_up_to_hlc, reason: reason.into() };
        let record = marker.current_record_key_and_expiry_ms(now_ms);
        let changes = marker.to_changes(if reason == ERASURE_REASON { "" } else { name.principal });
        self.coordinator.upsert_expiring_record(name.namespace, record, changes, options, deadline).await
    }

    /// Ends a session that has exceeded a tightened idle timeout. The caller must have asked all other replicas
    /// for later touches.
    pub(in crate::coordinator) async fn end_if_idle_by_policy(
        self,
        key: Key,
        now_ms: u64,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        if let Some(record) = self.find_record_idle_by_policy(key, now_ms).await?
            && !sojourn_model::injected_bug!(EndingLeavesNoTombstone)
        {
            self.write_tombstone(key, &record, POLICY_TIMEOUT_REASON, deadline).await?;
        }
        Ok(())
    }

    /// Returns this node's record of a session, if only its namespace's policy has expired it by `now_ms`.
    pub(in crate::coordinator) async fn find_record_idle_by_policy(
        self,
        key: Key,
        now_ms: u64,
    ) -> Result<Option<Bytes>, Failure> {
        let Some(record) = self.engine.read(key).await? else { return Ok(None) };
        let expiry_ms = self.early_expiry_ms(&record.state, now_ms).await?;
        Ok(expiry_ms.is_some_and(|at_ms| at_ms <= now_ms).then_some(record.state))
    }

    /// Returns when its namespace's policy expires a live record, if that is before the record's own deadline.
    pub(crate) async fn early_expiry_ms(self, record: &Bytes, now_ms: u64) -> Result<Option<u64>, Failure> {
        let view = SessionView::open(record, &self.coordinator.decode_limits)?;
        if view.liveness(now_ms) != SessionValidity::Live {
            return Ok(None);
        }
        let effective = self.coordinator.policies().load_effective_policy(view.namespace()).await?;
        Ok(self
            .policy_expiry_ms(&effective, &view, view.last_seen_ms())
            .filter(|at_ms| *at_ms < view.expires_at_ms()))
    }
}
