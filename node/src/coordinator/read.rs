//! Reads: from this replica's memory, or merged with what other replicas hold.

use bytes::Bytes;

use super::principals::Facts;
use super::replaced_ids::rotated;
use super::{
    CausalToken, Coordinator, Deadline, LiveRecord, LiveSession, ReadOptions, RegionStaleness, Target,
};
use crate::directory::Policy;
use crate::engine::{EngineError, Record, StepError};
use crate::replication::{Consistency, Fetched, ReadShortfall};
use crate::session::{DecodeError, IdVerdict, Liveness, SessionView, VersionVector};
use crate::status::{Failure, ID_TAKEN_UNTIL_MS, REVOKE_REASON, Reason};

/// A live session, and how it was read.
#[derive(Clone, Debug, PartialEq)]
pub struct ReadAnswer {
    /// The session.
    pub session: LiveSession,
    /// Names all that the answer reflects.
    pub causal_token: Bytes,
    /// The id that was shown has been replaced, and is accepted only for a while.
    pub id_replaced: bool,
    /// How old the revocations are that the answer goes by, if that was asked for.
    pub staleness: Vec<RegionStaleness>,
    /// The time by which the session was judged live, in milliseconds since the Unix epoch.
    pub answered_at_ms: u64,
}

/// A session that is live by its own record.
pub(super) struct Shown {
    pub(super) session: LiveSession,
    id_replaced: bool,
    now_ms: u64,
}

impl Coordinator {
    /// A read of one replica that is answered from memory; `None` if anything must be waited for.
    #[must_use]
    pub fn read_now(
        &self,
        namespace: &str,
        options: &ReadOptions,
        target: Target,
    ) -> Option<Result<ReadAnswer, Failure>> {
        self.read_record_now(namespace, options, target, ReadAnswer::of)
    }

    /// As [`Self::read_now`], with the record and its causal token as `show` gives them.
    pub(crate) fn read_record_now<T>(
        &self,
        namespace: &str,
        options: &ReadOptions,
        target: Target,
        show: impl FnOnce(LiveRecord<'_>, &[u8]) -> Result<T, DecodeError>,
    ) -> Option<Result<T, Failure>> {
        if !options.causal_token.is_empty() || options.asks_staleness() {
            return None;
        }
        let (in_force, now_ms) =
            (self.records.policy_now(namespace)?.ok()?, self.engine.trusted_wall_ms().ok()?);
        if options.level(&in_force.policy) != Consistency::LocalOne {
            return None;
        }
        let answer = match self.engine.read_now(target.key)? {
            Some(Record { state, vector }) => {
                match self.live_now(&state, target, &in_force.policy, now_ms)? {
                    Ok(record) => options.check_login(record.auth.as_ref(), record.now_ms).and_then(|()| {
                        let token = CausalToken::encoded(target.partition, &vector);
                        show(record.only(&options.attributes), &token).map_err(Failure::from)
                    }),
                    // Others are asked first.
                    Err(failure) if failure.reason() == Reason::SessionNotFound => return None,
                    Err(failure) => Err(failure),
                }
            }
            // Others are asked first, unless that has just been done or cannot be done now.
            None => Err(self.lookups.known(&(target.key, target.shown))?.into()),
        };
        self.counters.add_reads(1);
        Some(answer)
    }

    /// A read at any level.
    ///
    /// # Errors
    /// No live session has the id that is shown, or the read cannot be made as asked now.
    pub async fn read(
        &self,
        namespace: &str,
        options: &ReadOptions,
        target: Target,
        deadline: Deadline,
    ) -> Result<ReadAnswer, Failure> {
        let level = self.read_level(namespace, options).await?;
        self.wait_for_token(&options.causal_token, target, deadline).await?;
        self.counters.add_reads(1);
        let freshness = self.freshness(options, target);
        if level != Consistency::LocalOne {
            self.merge_from_others(target, level, deadline).await?;
        }
        let attributes = &options.attributes;
        let (shown, vector) = match self.show_held(target, attributes, deadline).await {
            Err(failure) if failure.reason() == Reason::SessionNotFound => {
                self.look_elsewhere(target, &options.causal_token, deadline).await?;
                self.show_held(target, attributes, deadline).await?
            }
            shown => shown?,
        };
        options.check_login(shown.session.auth.as_ref().map(Into::into).as_ref(), shown.now_ms)?;
        let staleness = freshness.map(|freshness| self.staleness(freshness, &shown.session)).transpose()?;
        let mut answer = answer(shown, CausalToken::encode(target.partition, &vector));
        answer.staleness = staleness.unwrap_or_default();
        Ok(answer)
    }

    /// Adds to a denial until when no other session can have the id, if one has had it.
    pub async fn with_id_taken(&self, failure: Failure, target: Target) -> Failure {
        if !matches!(failure.reason(), Reason::SessionNotFound | Reason::SessionRevoked) {
            return failure;
        }
        let Ok(Some(record)) = self.engine.read(target.key).await else { return failure };
        match SessionView::open(&record.state, &self.decode_limits) {
            Ok(view) => failure.with(ID_TAKEN_UNTIL_MS, view.head().retained_until_ms()),
            Err(_) => failure,
        }
    }

    /// Merges into this replica what as many others hold as the level asks for.
    pub(super) async fn merge_from_others(
        &self,
        target: Target,
        level: Consistency,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        let wait = deadline.left_to_wait(&*self.env.clock);
        let fetched = self.replicas.fetch(target.key, level, wait).await;
        let fetched = fetched.map_err(|short| unanswered(&short))?;
        if planted!(QuorumReadIsNotMerged) {
            return Ok(());
        }
        for (state, covered) in fetched.into_iter().filter_map(Fetched::into_state) {
            self.engine.merge_states(target.partition, vec![(target.key, state)], covered).await?;
        }
        Ok(())
    }

    /// What this replica shows of a live session, and the writes that its record reflects.
    async fn show_held(
        &self,
        target: Target,
        attributes: &[String],
        deadline: Deadline,
    ) -> Result<(Shown, VersionVector), Failure> {
        let record = self.whole(target, deadline).await?.ok_or_else(Failure::not_found)?;
        Ok((self.show(&record.state, target, attributes).await?, record.vector))
    }

    /// A record, fetched first if this replica has only a part of it.
    pub(super) async fn whole(&self, target: Target, deadline: Deadline) -> Result<Option<Record>, Failure> {
        let held = self.engine.read(target.key).await;
        if !self.is_held_in_part(&held) {
            return Ok(held?);
        }
        self.complete(target, deadline).await;
        Ok(self.engine.read(target.key).await?)
    }

    pub(super) fn is_held_in_part(&self, held: &Result<Option<Record>, EngineError>) -> bool {
        match held {
            Ok(record) => record.as_ref().is_some_and(|record| self.is_partial(record)),
            Err(error) => matches!(error, EngineError::Refused(StepError::Partial)),
        }
    }

    /// A record, if its session is live; `None` if the disk or another replica must be asked first, or the use of a
    /// replaced id noted.
    fn live_now<'r>(
        &self,
        state: &'r Bytes,
        target: Target,
        policy: &Policy,
        now_ms: u64,
    ) -> Option<Result<LiveRecord<'r>, Failure>> {
        let record = match self.live(state, target, now_ms) {
            Ok(record) => record,
            Err(failure)
                if matches!(failure.reason(), Reason::SessionRotated | Reason::SessionIncomplete) =>
            {
                return None;
            }
            Err(failure) => return Some(Err(failure)),
        };
        let stands = self.stands_now(&Facts::of(target, &record), policy, record.now_ms)?;
        Some(stands.map(|tightened_ms| record.until(tightened_ms)))
    }

    /// The session of a record.
    ///
    /// # Errors
    /// It is not live, was ended from outside, or the id shown is not, or no more, its id.
    pub(super) async fn show(
        &self,
        state: &Bytes,
        target: Target,
        attributes: &[String],
    ) -> Result<Shown, Failure> {
        let record = match self.live(state, target, self.engine.trusted_wall_ms()?) {
            Ok(record) => record,
            Err(failure) => {
                if failure.reason() == Reason::SessionRotated {
                    self.note_replay(target).await;
                }
                return Err(failure);
            }
        };
        let stands = self.stands(&Facts::of(target, &record), record.now_ms).await?;
        Ok(Shown::of(record.until(stands).only(attributes))?)
    }

    /// A record whose session is live by it.
    fn live<'r>(&self, state: &'r Bytes, target: Target, now_ms: u64) -> Result<LiveRecord<'r>, Failure> {
        let view = SessionView::open(state, &self.decode_limits)?;
        match view.liveness(now_ms) {
            Liveness::Live => {
                let id_replaced = match view.judge_id(&target.shown, now_ms) {
                    IdVerdict::Current => false,
                    IdVerdict::Alias => true,
                    IdVerdict::Replaced if planted!(ReplacedIdIsRead) => true,
                    IdVerdict::Replaced => return Err(rotated(view.ids(), now_ms)),
                    IdVerdict::Unknown => return Err(Failure::not_found()),
                };
                Ok(LiveRecord::read(view, id_replaced, now_ms)?)
            }
            Liveness::Expired => Err(Failure::not_found()),
            Liveness::Revoked => Err(revoked(&view, now_ms)),
            Liveness::Partial => Err(Failure::incomplete()),
        }
    }

    fn is_partial(&self, record: &Record) -> bool {
        let now_ms = self.env.clock.wall_ms();
        SessionView::open(&record.state, &self.decode_limits)
            .is_ok_and(|view| view.liveness(now_ms) == Liveness::Partial)
    }
}

impl Shown {
    fn of(record: LiveRecord<'_>) -> Result<Self, DecodeError> {
        let (id_replaced, now_ms) = (record.id_replaced, record.now_ms);
        Ok(Self { session: record.session()?, id_replaced, now_ms })
    }
}

impl ReadAnswer {
    /// The answer that a record gives.
    pub(crate) fn of(record: LiveRecord<'_>, causal_token: &[u8]) -> Result<Self, DecodeError> {
        Ok(answer(Shown::of(record)?, Bytes::copy_from_slice(causal_token)))
    }
}

fn answer(shown: Shown, causal_token: Bytes) -> ReadAnswer {
    let Shown { session, id_replaced, now_ms } = shown;
    ReadAnswer { session, causal_token, id_replaced, staleness: Vec::new(), answered_at_ms: now_ms }
}

/// The session has ended for ever, as a call at `now_ms` is told.
pub(super) fn revoked(view: &SessionView<'_>, now_ms: u64) -> Failure {
    let failure = Failure::new(Reason::SessionRevoked, "the session was revoked");
    match view.revocation() {
        Some(revocation) => failure
            .with("revoked_at_ms", revocation.stamp.wall_ms())
            .with("answered_at_ms", now_ms)
            .with(REVOKE_REASON, &revocation.reason),
        None => failure,
    }
}

fn unanswered(short: &ReadShortfall) -> Failure {
    let message = "too few replicas answered in time";
    let failure = Failure::new(Reason::ReadConsistencyNotReached, message);
    failure
        .with("reached", super::confirm::by_region(&short.reached))
        .with("missing", super::confirm::by_region(&short.missing))
}
