//! Reads a session from this replica, first merging the states of other replicas if the consistency level
//! requires it.

use bytes::Bytes;
use sojourn_base::status::{Failure, ID_TAKEN_UNTIL_MS, Reason};
use sojourn_model::session::{DecodeError, SessionView};
use sojourn_replication::{Consistency, Fetched, ReadShortfall};
use sojourn_storage::engine::Durability;

use super::denial::Denier;
use super::validity::Purpose;
use super::write::Plan;
use super::{
    Attempt, Call, CausalToken, Coordinator, Deadline, LiveRecord, LiveSession, Progress, ReadOptions,
    RegionStaleness, Stop, Target, TouchSession, Wait, WriteOptions,
};

/// The result of a read: the session and the response metadata.
#[derive(Clone, Debug, PartialEq)]
pub struct ReadAnswer {
    /// The session's content, login and deadlines.
    pub session: LiveSession,
    /// A token for all the writes that this response reflects.
    pub causal_token: Bytes,
    /// Whether the presented ID has been replaced and is accepted only during its grace period.
    pub id_replaced: bool,
    /// This node's revocation lag for each region, if the request asked for it.
    pub staleness: Vec<RegionStaleness>,
    /// When the session's validity was checked, in milliseconds since the Unix epoch.
    pub answered_at_ms: u64,
}

impl Coordinator {
    pub(super) fn read<'a, R>(
        &self,
        call: Call<'a>,
        options: &ReadOptions,
        plan: &mut Option<Plan<'a>>,
        progress: &mut Progress,
        show: impl FnOnce(LiveRecord<'_>, &[u8]) -> Result<R, DecodeError>,
    ) -> Attempt<R> {
        Self::require_token(&options.causal_token, call.target, progress)?;
        if options.asks_staleness() && progress.freshness.is_none() {
            // The freshness snapshot must predate every record that the read loads. Require admission first,
            // because a first attempt's progress is discarded.
            progress.require_admission()?;
            progress.freshness = Some(self.freshness(options, call.target));
        }
        if options.touch {
            self.touch_before_read(call, options, plan, progress)?;
        }
        let read = self.read_record(call, options, progress, show);
        if !matches!(read, Err(Stop::Wait(_))) {
            self.counters.add_reads(1);
        }
        read
    }

    /// Touches the session before the read, so that the response has the new deadline. The weakest
    /// consistency and durability suffice: a lost touch only shortens a session, and a read must not fail
    /// because other replicas are slow to confirm it.
    fn touch_before_read<'a>(
        &self,
        call: Call<'a>,
        options: &ReadOptions,
        plan: &mut Option<Plan<'a>>,
        progress: &mut Progress,
    ) -> Attempt<()> {
        // A quorum read waits after the touch, and only an admitted request may wait once it has changed something.
        if options.level(&self.records.policy(call.namespace, &progress.loaded)?.policy)
            != Consistency::LocalOne
        {
            progress.require_admission()?;
        }
        let options = WriteOptions {
            consistency: Some(Consistency::LocalOne),
            durability: Some(Durability::Buffered),
            causal_token: options.causal_token.clone(),
            ..WriteOptions::default()
        };
        self.touch(call, &TouchSession { options, ..TouchSession::default() }, plan, progress).map(drop)
    }

    fn read_record<R>(
        &self,
        Call { namespace, target, .. }: Call<'_>,
        options: &ReadOptions,
        progress: &Progress,
        show: impl FnOnce(LiveRecord<'_>, &[u8]) -> Result<R, DecodeError>,
    ) -> Attempt<R> {
        let policy = &self.records.policy(namespace, &progress.loaded)?.policy;
        let level = options.level(policy);
        if level != Consistency::LocalOne {
            progress.quorum.or_wait(|| Wait::Quorum(target, level))?;
        }
        let now_ms = self.now_ms(progress)?;
        let denier = Denier { target, causal_token: &options.causal_token, progress };
        let record =
            progress.loaded.record(&self.engine, target.key).map_err(|stop| denier.unreadable(stop))?;
        let Some(record) = record else {
            // If the lookup's outcome is already known, fail immediately, so that a flood of unknown IDs does
            // not use up in-flight slots.
            if !progress.is_admitted
                && let Some(unknown) = self.lookups.known(&(target.key, target.shown))
            {
                return Err(Stop::Failed(unknown.into()));
            }
            return Err(denier.not_found());
        };
        let with_id_taken = |stop| self.with_id_taken(stop, &record.state);
        denier.repeat().map_err(with_id_taken)?;

        let mut view = SessionView::open(&record.state, &self.decode_limits)?;
        let purpose = Purpose::Read(target.shown);
        let verdict =
            self.check_validity(&mut view, target.key, purpose, policy, now_ms, &progress.loaded)?;
        let valid = verdict.map_err(|denial| with_id_taken(denier.deny(denial, now_ms)))?;
        let has_principal = valid.principal().is_some();
        let mut live = valid.into_record(view, now_ms);
        options.check_login(live.auth.as_ref(), now_ms)?;
        if let Some(freshness) = &progress.freshness {
            live.staleness = self.staleness(freshness, has_principal)?;
        }
        let causal_token = CausalToken::encoded(target.partition, &record.vector);
        Ok(show(live.only(&options.attributes), &causal_token)?)
    }

    /// Adds to a not-found or revoked error the time until which the session ID cannot be reused.
    fn with_id_taken(&self, stop: Stop, state: &Bytes) -> Stop {
        match (stop, SessionView::open(state, &self.decode_limits)) {
            (Stop::Failed(failure), Ok(view))
                if matches!(failure.reason(), Reason::SessionNotFound | Reason::SessionRevoked) =>
            {
                failure.with(ID_TAKEN_UNTIL_MS, view.head().retained_until_ms()).into()
            }
            (stop, _) => stop,
        }
    }

    /// Fetches the session from as many replicas as the consistency level requires, and merges their states
    /// into this replica.
    pub(super) async fn merge_from_others(
        &self,
        target: Target,
        level: Consistency,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        let wait = deadline.left_to_wait(&*self.env.clock);
        let fetched = self.replicas.fetch(target.key, level, wait).await;
        let fetched = fetched.map_err(|short| unanswered(&short))?;
        if sojourn_model::injected_bug!(QuorumReadIsNotMerged) {
            return Ok(());
        }
        for (state, covered) in fetched.into_iter().filter_map(Fetched::into_state) {
            self.engine.merge_states(target.partition, vec![(target.key, state)], covered).await?;
        }
        Ok(())
    }
}

impl ReadAnswer {
    /// Builds an owned result from a borrowed record and its causal token.
    ///
    /// # Errors
    /// The record is malformed.
    pub fn of(mut record: LiveRecord<'_>, causal_token: &[u8]) -> Result<Self, DecodeError> {
        Ok(Self {
            causal_token: Bytes::copy_from_slice(causal_token),
            id_replaced: record.id_replaced,
            staleness: std::mem::take(&mut record.staleness),
            answered_at_ms: record.now_ms,
            session: record.session()?,
        })
    }
}

fn unanswered(short: &ReadShortfall) -> Failure {
    let message = "too few replicas responded in time";
    let failure = Failure::new(Reason::ReadConsistencyNotReached, message);
    failure
        .with("reached", super::confirm::by_region(&short.reached))
        .with("missing", super::confirm::by_region(&short.missing))
}
