//! Reads a session from this replica, first merging the states of other replicas if the consistency level
//! requires it.

use bytes::Bytes;
use sojourn_base::status::{Failure, ID_RESERVED_UNTIL_MS_METADATA_KEY, Reason};
use sojourn_model::session::{DecodeError, SessionIdStatus, SessionView};
use sojourn_replication::{Consistency, PeerRecord, ReadQuorumNotReached};
use sojourn_storage::engine::Durability;

use super::denial::InvalidSessionHandler;
use super::verdict::AccessKind;
use super::write_plan::WritePlan;
use super::{
    AttemptError, AttemptResult, CausalToken, Deadline, LiveSession, LiveSessionRecord, ReadOptions,
    RegionStaleness, RequestContext, RequestCoordinator, RequestedSession, ResumableRequestState,
    TouchSessionRequest, WaitReason, WriteOptions,
};

/// The result of a read: the session and the response metadata.
#[derive(Clone, Debug, PartialEq)]
pub struct ReadResult {
    /// The session's content, login and deadlines.
    pub session: LiveSession,
    /// A causal token that covers all the writes that this read saw. A later request that passes it to any
    /// node sees them too.
    pub causal_token: Bytes,
    /// Whether a rotation has replaced the session ID that the client presented. Such an ID is accepted only
    /// during its grace period.
    pub id_replaced: bool,
    /// The replication lag of revocations from each region to this node. Empty unless the request asked for
    /// this lag or set a limit on it.
    pub staleness: Vec<RegionStaleness>,
    /// When the session's validity was checked, in milliseconds since the Unix epoch.
    pub answered_at_ms: u64,
}

impl RequestCoordinator {
    pub(super) fn try_read_session<'a, R>(
        &self,
        context: RequestContext<'a>,
        options: &ReadOptions,
        plan: &mut Option<WritePlan<'a>>,
        progress: &mut ResumableRequestState,
        encode_read: impl FnOnce(LiveSessionRecord<'_>, &[u8]) -> Result<R, DecodeError>,
    ) -> AttemptResult<R> {
        self.require_caught_up_to_causal_token(&options.causal_token, context.target_session, progress)?;
        if options.limits_or_reports_revocation_lag() && progress.replication_progress.is_none() {
            // The snapshot of the replication progress must predate every record that the read loads. Require
            // admission first, because a first attempt's progress is discarded.
            progress.require_admission()?;
            progress.replication_progress =
                Some(self.snapshot_replication_progress(options, context.target_session));
        }
        if options.touch_session {
            self.touch_before_read(context, options, plan, progress)?;
        }
        let read = self.read_and_validate_record(context, options, progress, encode_read);
        if !matches!(read, Err(AttemptError::MustWait(_))) {
            self.counters.add_served_reads(1);
        }
        read
    }

    /// Extends the session's idle deadline before a read, so that the response has the new deadline.
    ///
    /// The write uses the weakest consistency and durability. Losing it only makes the session expire
    /// earlier, and a read must not fail because other replicas are slow to confirm a write.
    fn touch_before_read<'a>(
        &self,
        context: RequestContext<'a>,
        options: &ReadOptions,
        plan: &mut Option<WritePlan<'a>>,
        progress: &mut ResumableRequestState,
    ) -> AttemptResult<()> {
        // A quorum read waits after the touch, and only an admitted request may wait once it has changed something.
        if options.effective_consistency(
            &self
                .principals_and_policies
                .try_get_namespace_policy(context.namespace, &progress.loaded_records)?
                .policy,
        ) != Consistency::LocalOne
        {
            progress.require_admission()?;
        }
        let options = WriteOptions {
            consistency: Some(Consistency::LocalOne),
            durability: Some(Durability::Buffered),
            causal_token: options.causal_token.clone(),
            ..WriteOptions::default()
        };
        self.try_touch_session(
            context,
            &TouchSessionRequest { options, ..TouchSessionRequest::default() },
            plan,
            progress,
        )
        .map(drop)
        .map_err(|error| {
            if !matches!(error, AttemptError::Failed(_)) {
                return error;
            }
            match progress.loaded_records.try_get_encoded_state(&self.engine, context.target_session.key) {
                Ok(Some(state)) => self.add_id_reuse_time_to_error(error, &state),
                _ => error,
            }
        })
    }

    fn read_and_validate_record<R>(
        &self,
        RequestContext { namespace, target_session, .. }: RequestContext<'_>,
        options: &ReadOptions,
        progress: &ResumableRequestState,
        encode_read: impl FnOnce(LiveSessionRecord<'_>, &[u8]) -> Result<R, DecodeError>,
    ) -> AttemptResult<R> {
        let policy =
            &self.principals_and_policies.try_get_namespace_policy(namespace, &progress.loaded_records)?;
        let level = options.effective_consistency(&policy.policy);
        if level != Consistency::LocalOne {
            progress
                .quorum_read_result
                .result_or_must_wait_error(|| WaitReason::QuorumRead(target_session, level))?;
        }
        let now_ms = self.now_ms_if_clock_trusted(progress)?;
        let denials = InvalidSessionHandler {
            requested_session: target_session,
            causal_token: &options.causal_token,
            progress,
        };
        let record = progress
            .loaded_records
            .try_get_record(&self.engine, target_session.key)
            .map_err(|error| denials.handle_read_error(error))?;
        let Some(record) = record else {
            // If the lookup's outcome is already known, fail immediately, so that a flood of unknown IDs does
            // not use up in-flight slots.
            if !progress.has_passed_admission_control
                && let Some(unknown) = self
                    .replica_lookup_service
                    .reason_to_skip_lookup(&(target_session.key, target_session.shown))
            {
                return Err(AttemptError::Failed(unknown.into()));
            }
            return Err(denials.handle_not_found());
        };
        let add_retention = |error| self.add_id_reuse_time_to_error(error, &record.state);
        denials.fail_if_already_denied().map_err(add_retention)?;

        let mut view = SessionView::open(&record.state, &self.decode_limits)?;
        let purpose = AccessKind::Read(target_session.shown);
        let verdict = self.check_session_validity(
            &mut view,
            target_session.key,
            purpose,
            policy,
            now_ms,
            &progress.loaded_records,
        )?;
        let valid = verdict.map_err(|denial| add_retention(denials.handle_denial(denial, now_ms)))?;
        let has_principal = valid.principal().is_some();
        let mut live = valid.into_record(view, now_ms);
        options.check_login_requirements(live.auth.as_ref(), now_ms)?;
        if let Some(freshness) = &progress.replication_progress {
            live.logout_replication_lags = self.check_revocation_lag(freshness, has_principal)?;
        }
        let causal_token = CausalToken::encode_to_vec(target_session.partition, &record.vector);
        Ok(encode_read(live.select_attributes(&options.attributes), &causal_token)?)
    }

    /// Adds to a not-found or revoked error the time at which the session ID can be reused, which is when the
    /// record in `state` is garbage-collected. Returns other errors unchanged.
    fn add_id_reuse_time_to_error(&self, error: AttemptError, state: &Bytes) -> AttemptError {
        match (error, SessionView::open(state, &self.decode_limits)) {
            (AttemptError::Failed(failure), Ok(view))
                if matches!(failure.reason(), Reason::SessionNotFound | Reason::SessionRevoked) =>
            {
                failure
                    .with_metadata(
                        ID_RESERVED_UNTIL_MS_METADATA_KEY,
                        view.without_content().retained_until_ms(),
                    )
                    .into()
            }
            (error, _) => error,
        }
    }

    /// Brings this replica up to a read's consistency level. At `ALL`, a replaced ID is reported only once every replica
    /// rejects it, so the read also sees any logout that a lagging one has accepted under that ID.
    pub(super) async fn prepare_quorum_read(
        &self,
        target: RequestedSession,
        level: Consistency,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        self.merge_state_from_replicas(target, level, deadline).await?;
        if level == Consistency::All
            && let Ok(Some(record)) = self.engine.read(target.key).await
            && SessionView::open(&record.state, &self.decode_limits)?
                .check_id(&target.shown, self.engine.trusted_wall_ms()?)
                == SessionIdStatus::Replaced
        {
            let wait = deadline.remaining_wait_time(&*self.env.clock);
            self.poll_until_replicated(target.key, &record, level, wait).await.map_err(|it| {
                read_consistency_not_reached_error(&ReadQuorumNotReached {
                    reached: it.reached,
                    missing: it.missing,
                })
            })?;
            self.merge_state_from_replicas(target, level, deadline).await?;
        }
        Ok(())
    }

    /// Fetches the session from as many replicas as the consistency level requires, and merges their states
    /// into this replica.
    pub(crate) async fn merge_state_from_replicas(
        &self,
        target: RequestedSession,
        level: Consistency,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        let wait = deadline.remaining_wait_time(&*self.env.clock);
        let fetched = self.replica_client.fetch(target.key, level, wait).await;
        let fetched = fetched.map_err(|shortfall| read_consistency_not_reached_error(&shortfall))?;
        if sojourn_model::injected_bug!(QuorumReadIsNotMerged) {
            return Ok(());
        }
        for (state, covered) in fetched.into_iter().filter_map(PeerRecord::into_record_and_included_writes) {
            self.engine.merge_peer_records(target.partition, vec![(target.key, state)], covered).await?;
        }
        Ok(())
    }
}

impl ReadResult {
    /// Builds an owned result from a borrowed record and its causal token.
    ///
    /// # Errors
    /// The record is malformed.
    pub fn from_record(mut record: LiveSessionRecord<'_>, causal_token: &[u8]) -> Result<Self, DecodeError> {
        Ok(Self {
            causal_token: Bytes::copy_from_slice(causal_token),
            id_replaced: record.is_presented_id_replaced,
            staleness: std::mem::take(&mut record.logout_replication_lags),
            answered_at_ms: record.checked_at_ms,
            session: record.into_session()?,
        })
    }
}

fn read_consistency_not_reached_error(shortfall: &ReadQuorumNotReached) -> Failure {
    let message = "too few replicas responded in time";
    let failure = Failure::new(Reason::ReadConsistencyNotReached, message);
    failure
        .with_metadata("reached", super::confirm::format_region_counts(&shortfall.reached))
        .with_metadata("missing", super::confirm::format_region_counts(&shortfall.missing))
}
