//! Queries the other replicas before a session is reported as unknown or expired.

use std::time::Duration;

use sojourn_base::status::{Failure, UNREACHABLE_REGIONS_METADATA_KEY};
use sojourn_model::session::{Key, SessionIdStatus, SessionValidity, SessionView};
use sojourn_model::step::SessionCommandError;
use sojourn_replication::{
    Consistency, LookupMiss, UnconfirmedSessionRejection, check_if_rejection_may_be_outdated,
};
use sojourn_storage::engine::EngineError;

use super::verdict::ANY_ID;
use super::{CausalToken, Deadline, RequestCoordinator, RequestedSession};

impl RequestCoordinator {
    /// Looks for newer state on all other replicas before a session is reported as unknown or expired, and
    /// merges that state into this replica. Does nothing if newer state could not make the session valid. On
    /// success, the caller must check the session's validity again.
    ///
    /// # Errors
    /// No replica has a valid session, or the query could not be completed.
    pub(super) async fn look_up_session_on_replicas(
        &self,
        target: RequestedSession,
        causal_token: &[u8],
        deadline: Deadline,
    ) -> Result<(), Failure> {
        if self.check_if_rejection_may_be_outdated(target).await.is_none() {
            return Ok(());
        }
        // A node that cannot write also cannot merge the other replicas' states, so the client must try
        // another node.
        self.engine.monitor().check_writable()?;
        let asked_at_ms = self.engine.trusted_wall_ms()?;
        let wait = deadline.remaining_wait_time(&*self.env.clock);
        let lookup = self
            .replica_lookup_service
            .look_up_unknown_or_expired_session((target.key, target.shown), wait, || {
                self.check_if_rejection_may_be_outdated(target)
            })
            .await;
        if lookup.is_err() {
            // If the disk failed during the lookup, the responses could not be merged. Report that instead of
            // a missing session.
            self.engine.monitor().check_writable()?;
        }
        // A lookup needs only one response per region. A tombstone is final, so it needs every replica's last touch.
        if lookup == Err(LookupMiss::Everywhere)
            && self.endings().find_record_idle_by_policy(target.key, asked_at_ms).await?.is_some()
            && self
                .merge_state_from_replicas(target, Consistency::All, deadline.fraction(2, &*self.env.clock))
                .await
                .is_ok()
        {
            self.endings().end_if_idle_by_policy(target.key, asked_at_ms, deadline).await?;
            if self.check_if_rejection_may_be_outdated(target).await.is_none() {
                return Ok(());
            }
        }
        // Unreachable regions normally make the result uncertain. But if this replica has every write that
        // the client's token covers, the session is not merely late to replicate.
        match lookup {
            Err(LookupMiss::Unasked(regions))
                if self.is_caught_up_to_causal_token(target, causal_token).await =>
            {
                Err(Failure::not_found().with_metadata(UNREACHABLE_REGIONS_METADATA_KEY, regions.join(",")))
            }
            lookup => Ok(lookup?),
        }
    }

    /// Checks another replica's report that a session does not exist. That replica may have been unable to query this one.
    ///
    /// # Errors
    /// Returns `NOT_YET` if this replica has a live copy. It is behind and may have missed a logout, so it cannot serve it.
    pub(crate) async fn confirm_forwarded_miss(&self, target: RequestedSession) -> Result<(), Failure> {
        let Ok(Some(record)) = self.engine.read(target.key).await else { return Ok(()) };
        let now_ms = self.env.clock.wall_ms();
        let is_live = SessionView::open(&record.state, &self.decode_limits).is_ok_and(|view| {
            view.liveness(now_ms) == SessionValidity::Live
                && matches!(
                    view.check_id(&target.shown, now_ms),
                    SessionIdStatus::Current | SessionIdStatus::Alias
                )
        });
        match is_live {
            true => Err(LookupMiss::Unasked(vec![self.router.local_region().to_owned()]).into()),
            false => Ok(()),
        }
    }

    /// Returns `Some` if this replica would reject the session, but might be wrong because it has not
    /// received all writes yet. If the record or the policy cannot be read, returns `None` and leaves it to
    /// the request to report that error.
    async fn check_if_rejection_may_be_outdated(
        &self,
        target: RequestedSession,
    ) -> Option<UnconfirmedSessionRejection> {
        let now_ms = self.engine.trusted_wall_ms().ok()?;
        let Some(record) = self.engine.read(target.key).await.ok()? else {
            return Some(UnconfirmedSessionRejection::default());
        };
        let view = SessionView::open(&record.state, &self.decode_limits).ok()?;
        let policy = self.policies().load_effective_policy(view.namespace()).await.ok()?;
        let policy_expiry_ms = |last_seen_ms| self.endings().policy_expiry_ms(&policy, &view, last_seen_ms);
        let shown = if target.shown == ANY_ID { view.rotations().current_secret() } else { target.shown };
        check_if_rejection_may_be_outdated(Some(&view), &shown, now_ms, policy_expiry_ms)
    }

    /// Fetches the rest of a record that this replica has received only in part. If no other replica has the
    /// record, it stays incomplete, and the request's next attempt reports the error.
    pub(super) async fn fetch_rest_of_incomplete_record(&self, target: RequestedSession, deadline: Deadline) {
        let wait = deadline.remaining_wait_time(&*self.env.clock);
        self.replica_lookup_service
            .repair_incomplete_record((target.key, target.shown), wait, || {
                self.is_local_record_incomplete(target)
            })
            .await;
    }

    /// Merges the session's state from every replica that responds in time.
    pub(super) async fn merge_from_reachable_replicas(&self, key: Key, deadline: Deadline) {
        let wait = deadline.remaining_wait_time(&*self.env.clock);
        self.replica_lookup_service.repair_incomplete_record((key, ANY_ID), wait, || async { true }).await;
    }

    async fn is_local_record_incomplete(&self, target: RequestedSession) -> bool {
        match self.engine.read(target.key).await {
            Ok(Some(record)) => SessionView::open(&record.state, &self.decode_limits)
                .is_ok_and(|view| view.liveness(self.env.clock.wall_ms()) == SessionValidity::Partial),
            Ok(None) => false,
            Err(error) => matches!(error, EngineError::Refused(SessionCommandError::Partial)),
        }
    }

    /// Returns whether this replica has all the writes that `causal_token` covers. Returns `false` if the
    /// token is empty or malformed, or belongs to another partition than the session.
    async fn is_caught_up_to_causal_token(&self, target: RequestedSession, causal_token: &[u8]) -> bool {
        let Ok(CausalToken { partition, vector }) = CausalToken::decode(causal_token) else { return false };
        partition == target.partition
            && !vector.dots.is_empty()
            && self.engine.wait_for_writes(&target.key, &vector, Duration::ZERO).await.is_ok()
    }
}
