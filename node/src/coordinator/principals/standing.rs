//! Whether a session that is live by its own record may be used: its principal may have logged out, and its
//! namespace's policy may have shortened its time.

use std::sync::Arc;

use bytes::Bytes;

use crate::coordinator::{Coordinator, Deadline, LiveRecord, Target};
use crate::directory::{Ended, Policy, Principal, period};
use crate::session::{AuthBlock, AuthView, DecodeError, DecodeLimits, Liveness, SessionLimits, SessionView};
use crate::status::{Failure, REVOKE_REASON, Reason, WITH_NAMESPACE};

/// What decides, beside a session's own record, whether the session may be used.
pub(crate) struct Facts<'a> {
    pub(crate) target: Target,
    pub(crate) namespace: &'a str,
    pub(crate) auth: Option<&'a AuthView<'a>>,
    pub(crate) created_ms: u64,
    pub(crate) last_seen_ms: u64,
}

impl<'a> Facts<'a> {
    /// Of a session that is live by its own record.
    pub(in crate::coordinator) fn of(target: Target, record: &'a LiveRecord<'_>) -> Self {
        Self::of_view(target, &record.view, record.auth.as_ref())
    }

    pub(in crate::coordinator) fn of_view(
        target: Target,
        view: &SessionView<'a>,
        auth: Option<&'a AuthView<'a>>,
    ) -> Self {
        let (namespace, created_ms, last_seen_ms) =
            (view.namespace(), view.created().wall_ms(), view.last_seen_ms());
        Self { target, namespace, auth, created_ms, last_seen_ms }
    }

    /// Whose the session is, if anybody's.
    fn principal(&self) -> Option<&'a str> {
        self.auth.map(|auth| auth.principal).filter(|principal| !principal.is_empty())
    }
}

/// A record, if its session is live by it.
fn live_record<'r>(
    state: &'r Bytes,
    limits: &DecodeLimits,
    now_ms: u64,
) -> Result<Option<LiveRecord<'r>>, DecodeError> {
    let view = SessionView::open(state, limits)?;
    let is_live = view.liveness(now_ms) == Liveness::Live;
    is_live.then(|| LiveRecord::read(view, false, now_ms)).transpose()
}

/// Whether a session stands; a failure only if that cannot be told.
fn is_live(stands: Result<Option<u64>, Failure>) -> Result<bool, Failure> {
    match stands {
        Ok(_) => Ok(true),
        Err(failure) if matches!(failure.reason(), Reason::SessionRevoked | Reason::SessionNotFound) => {
            Ok(false)
        }
        Err(failure) => Err(failure),
    }
}

/// What a writer must know of the session before it changes it.
pub(in crate::coordinator) struct Standing {
    /// What the session may hold, by its policy.
    pub(in crate::coordinator) limits: Arc<SessionLimits>,
    /// Its login, if it is live and has one.
    pub(in crate::coordinator) auth: Option<AuthBlock>,
    /// Its absolute deadline, in milliseconds since the Unix epoch.
    pub(in crate::coordinator) deadline_ms: u64,
}

impl Coordinator {
    /// When a policy lets a session end earlier than it says itself, if all that must be
    /// known is in memory; a failure if it has ended.
    pub(in crate::coordinator) fn stands_now(
        &self,
        facts: &Facts<'_>,
        policy: &Policy,
        now_ms: u64,
    ) -> Option<Result<Option<u64>, Failure>> {
        let principal = match facts.principal() {
            Some(principal) => {
                match self.records.principal_now(facts.namespace, principal, policy.sessions_max(), now_ms)? {
                    Ok(principal) => principal,
                    Err(error) => return Some(Err(error.into())),
                }
            }
            None => None,
        };
        match judge(facts, policy, principal.as_deref(), now_ms) {
            // It is yet to end for good.
            Err(Over::Ended(Ended::BySessionsMax)) => None,
            judged => Some(judged.map_err(Failure::from)),
        }
    }

    /// As [`Self::stands_now`], also if the disk must be asked.
    pub(crate) async fn stands(&self, facts: &Facts<'_>, now_ms: u64) -> Result<Option<u64>, Failure> {
        let policy = self.records.policy(facts.namespace).await?;
        self.stands_by(facts, &policy, now_ms).await
    }

    async fn stands_by(
        &self,
        facts: &Facts<'_>,
        policy: &Policy,
        now_ms: u64,
    ) -> Result<Option<u64>, Failure> {
        if let Some(stands) = self.stands_now(facts, policy, now_ms) {
            return stands;
        }
        let principal = match facts.principal() {
            Some(principal) => self.records.principal(facts.namespace, principal, now_ms).await?,
            None => Arc::default(),
        };
        let judged = judge(facts, policy, Some(&principal), now_ms);
        if let (Err(Over::Ended(Ended::BySessionsMax)), Some(name)) = (&judged, facts.principal()) {
            let changes = principal.settle(policy.sessions_max(), now_ms);
            self.settle(facts.namespace, name, changes).await;
        }
        judged.map_err(Failure::from)
    }

    /// Whether a session may be used, by its record, its principal and its policy; none if the disk must be
    /// asked first.
    ///
    /// # Errors
    /// What decides cannot be read now.
    #[must_use]
    pub fn is_live_now(&self, target: Target, state: &Bytes, now_ms: u64) -> Option<Result<bool, Failure>> {
        let judge = |record: LiveRecord<'_>| {
            let in_force = match self.records.policy_now(record.view.namespace())? {
                Ok(in_force) => in_force,
                Err(error) => return Some(Err(error.into())),
            };
            self.stands_now(&Facts::of(target, &record), &in_force.policy, now_ms).map(is_live)
        };
        match live_record(state, &self.decode_limits, now_ms) {
            Ok(Some(record)) => judge(record),
            Ok(None) => Some(Ok(false)),
            Err(error) => Some(Err(error.into())),
        }
    }

    /// As [`Self::is_live_now`], also if the disk must be asked.
    ///
    /// # Errors
    /// What decides cannot be read now.
    pub async fn is_live(&self, target: Target, state: &Bytes, now_ms: u64) -> Result<bool, Failure> {
        match live_record(state, &self.decode_limits, now_ms)? {
            Some(record) => is_live(self.stands(&Facts::of(target, &record), now_ms).await),
            None => Ok(false),
        }
    }

    /// What is to be known of a session before it is changed. One that was revoked is left to the
    /// engine to refuse.
    ///
    /// # Errors
    /// No replica knows it live, it was ended from outside, or the id shown is not, or no more, its id.
    pub(in crate::coordinator) async fn standing(
        &self,
        namespace: &str,
        target: Target,
        causal_token: &[u8],
        deadline: Deadline,
    ) -> Result<Standing, Failure> {
        // The id shown may be one that this replica has yet to hear of.
        self.wait_for_token(causal_token, target, deadline).await?;
        match self.standing_here(namespace, target, deadline).await {
            Err(failure) if failure.reason() == Reason::SessionNotFound => {
                self.look_elsewhere(target, causal_token, deadline).await?;
                self.standing_here(namespace, target, deadline).await
            }
            standing => standing,
        }
    }

    /// As [`Self::standing`], by what this replica holds.
    async fn standing_here(
        &self,
        namespace: &str,
        target: Target,
        deadline: Deadline,
    ) -> Result<Standing, Failure> {
        let now_ms = self.engine.trusted_wall_ms()?;
        let policy = self.records.policy(namespace).await?;
        let mut standing =
            Standing { limits: Arc::new(policy.limits(&self.limits)), auth: None, deadline_ms: 0 };
        let record = self.whole(target, deadline).await?.ok_or_else(Failure::not_found)?;
        let view = SessionView::open(&record.state, &self.decode_limits)?;
        match view.liveness(now_ms) {
            Liveness::Live => {}
            Liveness::Expired if planted!(ExpiredIsUpdated) => {}
            Liveness::Expired => return Err(Failure::not_found()),
            Liveness::Revoked | Liveness::Partial => return Ok(standing),
        }
        self.check_id(view.ids(), target, now_ms).await?;
        let (created_ms, last_seen_ms) = (view.created().wall_ms(), view.last_seen_ms());
        standing.deadline_ms = view.absolute_deadline_ms();
        let is_to_list_again = period::is_to_list_again(&view, now_ms);
        standing.auth = view.login()?;
        let auth = standing.auth.as_ref().map(AuthView::from);
        let facts = Facts { target, namespace, auth: auth.as_ref(), created_ms, last_seen_ms };
        self.stands_by(&facts, &policy, now_ms).await?;
        if let Some(principal) = facts.principal().filter(|_| is_to_list_again) {
            Box::pin(self.list_again(namespace, principal, &target.key, deadline)).await?;
        }
        Ok(standing)
    }
}

/// Why a session that is live by its own record is over.
enum Over {
    /// By a policy that tightens at once.
    Lapsed,
    /// All sessions of its namespace were ended.
    WithNamespace,
    Ended(Ended),
}

impl From<Over> for Failure {
    fn from(over: Over) -> Self {
        let ended = match over {
            Over::Lapsed => return Self::not_found(),
            Over::WithNamespace => {
                let message = "all sessions of the namespace were ended";
                return Self::new(Reason::SessionRevoked, message).with(REVOKE_REASON, WITH_NAMESPACE);
            }
            Over::Ended(ended) => ended,
        };
        let failure = Self::new(Reason::SessionRevoked, "the session was ended by its principal");
        match ended {
            Ended::Everywhere => failure.with(REVOKE_REASON, "everywhere"),
            Ended::ByName { reason } => failure.with(REVOKE_REASON, reason),
            Ended::BySessionsMax => failure.with(REVOKE_REASON, "sessions_max"),
        }
    }
}

fn judge(
    facts: &Facts<'_>,
    policy: &Policy,
    principal: Option<&Principal>,
    now_ms: u64,
) -> Result<Option<u64>, Over> {
    if facts.created_ms < policy.ended_before_ms && !planted!(NamespaceEndIsNotJudged) {
        return Err(Over::WithNamespace);
    }
    let tightened_ms = policy.tightened_ms(facts.created_ms, facts.last_seen_ms);
    if tightened_ms.is_some_and(|ends_ms| now_ms >= ends_ms) {
        return Err(Over::Lapsed);
    }
    let ended = facts.auth.and_then(|auth| {
        principal?.ended_since(&facts.target.key, &auth.epoch_seen, policy.sessions_max(), now_ms)
    });
    ended.map_or(Ok(tightened_ms), |ended| Err(Over::Ended(ended)))
}
