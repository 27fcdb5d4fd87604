//! Whether a session may be used: by its record, the ID that the client presents, its policy and its principal.

use bytes::Bytes;
use sojourn_base::status::{Failure, REVOKE_REASON, Reason, WITH_NAMESPACE};
use sojourn_model::directory::{Ended, Policy};
use sojourn_model::session::{
    AuthView, DecodeError, IdVerdict, Key, Liveness, Register, Revocation, Rotation, SecretHash, SessionView,
};

use super::principals::{Eviction, Scope};
use super::progress::Loaded;
use super::{Attempt, Coordinator, LiveRecord, Progress, Stop, Target, Wait};

/// Why a session is checked.
#[derive(Clone, Copy)]
pub(super) enum Purpose {
    /// A read that presents this ID.
    Read(SecretHash),
    /// A write that presents this ID.
    Write(SecretHash),
    /// An inspection by key, which presents no ID.
    Inspect,
}

/// Whether a session may be used.
pub(super) type Verdict<'r> = Result<Valid<'r>, Denial>;

/// What the check has learned about a session that may be used.
pub(super) struct Valid<'r> {
    /// The login, which the check has taken out of the view.
    pub(super) auth: Option<AuthView<'r>>,
    /// The presented ID has been replaced, and is within its grace period.
    id_replaced: bool,
    /// When the policy ends the session, in milliseconds since the Unix epoch.
    pub(super) policy_ends_ms: Option<u64>,
}

impl<'r> Valid<'r> {
    /// Who is logged in, if anyone is.
    pub(super) fn principal(&self) -> Option<&'r str> {
        self.auth.as_ref().map(|auth| auth.principal).filter(|principal| !principal.is_empty())
    }

    /// The record to show to a reader. `view` is the one that was checked at `now_ms`.
    pub(super) fn into_record(self, view: SessionView<'r>, now_ms: u64) -> LiveRecord<'r> {
        LiveRecord {
            expires_at_ms: view.expires_at_ms().min(self.policy_ends_ms.unwrap_or(u64::MAX)),
            view,
            auth: self.auth,
            id_replaced: self.id_replaced,
            now_ms,
            attributes: &[],
            staleness: Vec::new(),
        }
    }
}

/// Why a session may not be used.
pub enum Denial {
    /// This replica has only a part of the record.
    Partial,
    /// It has expired, by its own timeouts or by a policy that tightens them immediately.
    Expired,
    /// Its record has a revocation.
    Revoked(Option<Revocation>),
    /// It never had the ID.
    UnknownId,
    /// A rotation has replaced the ID.
    ReplacedId {
        /// The time of the last rotation, in milliseconds since the Unix epoch.
        rotated_at_ms: u64,
    },
    /// All sessions of its namespace were ended.
    NamespaceEnded,
    /// Its principal has ended it.
    PrincipalEnded(Ended),
    /// Its principal has too many sessions. The eviction must be written before a client learns of it: otherwise the
    /// session would be valid again when a newer one ends.
    Evicted(Box<Eviction>),
}

impl Coordinator {
    /// Decides whether a session may be used. It only waits for its principal's records, and changes nothing.
    #[inline(always)]
    pub(super) fn check_validity<'r>(
        &self,
        view: &mut SessionView<'r>,
        key: Key,
        purpose: Purpose,
        policy: &Policy,
        now_ms: u64,
        loaded: &Loaded,
    ) -> Attempt<Verdict<'r>> {
        let valid = match check_record(view, purpose, policy, now_ms)? {
            Ok(valid) => valid,
            denied => return Ok(denied),
        };
        let Some(auth) = valid.auth.as_ref().filter(|auth| !auth.principal.is_empty()) else {
            return Ok(Ok(valid));
        };
        let sessions_max = policy.sessions_max();
        let place = self.records.place(view.namespace(), auth.principal);
        let scope = if sessions_max > 0 { Scope::Whole } else { Scope::Logouts };
        let Some(principal) = self.records.principal(place, scope, now_ms, loaded)? else {
            return Ok(Ok(valid));
        };
        Ok(match principal.ended_since(&key, &auth.epoch_seen, sessions_max, now_ms) {
            None => Ok(valid),
            Some(Ended::BySessionsMax) => {
                let eviction = Eviction::new(place, principal.settle(sessions_max, now_ms));
                Err(Denial::Evicted(Box::new(eviction)))
            }
            Some(ended) => Err(Denial::PrincipalEnded(ended)),
        })
    }

    /// Why the session in `state` may not be used, whichever ID is presented; `None` if it is valid.
    ///
    /// # Errors
    /// Its policy or principal must be loaded or cannot be read, or an eviction must be written.
    pub fn inspect(
        &self,
        key: Key,
        state: &Bytes,
        now_ms: u64,
        progress: &Progress,
    ) -> Attempt<Option<Denial>> {
        if progress.denial.is_some() {
            return Ok(Some(Denial::PrincipalEnded(Ended::BySessionsMax)));
        }
        let mut view = SessionView::open(state, &self.decode_limits)?;
        // Principals and policies are no sessions: neither a policy nor the end of their namespace ends them.
        if self.engine.partition(&key) == self.global() {
            return Ok((view.liveness(now_ms) != Liveness::Live).then_some(Denial::Expired));
        }
        let in_force = self.records.policy(view.namespace(), &progress.loaded)?;
        match self.check_validity(
            &mut view,
            key,
            Purpose::Inspect,
            &in_force.policy,
            now_ms,
            &progress.loaded,
        )? {
            Err(Denial::Evicted(eviction)) => Err(Stop::Wait(Wait::Eviction(eviction))),
            verdict => Ok(verdict.err()),
        }
    }

    /// Drives [`Self::inspect`].
    pub async fn denial(&self, key: Key, state: &Bytes, now_ms: u64) -> Result<Option<Denial>, Failure> {
        self.load(|progress| self.inspect(key, state, now_ms, progress)).await
    }

    /// Whether the session in `state` may be used.
    ///
    /// # Errors
    /// Its policy or principal cannot be read.
    pub async fn is_live(&self, target: Target, state: &Bytes, now_ms: u64) -> Result<bool, Failure> {
        Ok(self.denial(target.key, state, now_ms).await?.is_none())
    }
}

/// The part of [`Coordinator::check_validity`] that needs no principal, for callers that have already loaded it.
#[inline(always)]
pub(super) fn check_record<'r>(
    view: &mut SessionView<'r>,
    purpose: Purpose,
    policy: &Policy,
    now_ms: u64,
) -> Result<Verdict<'r>, DecodeError> {
    match view.liveness(now_ms) {
        Liveness::Live => {}
        Liveness::Expired
            if sojourn_model::injected_bug!(ExpiredIsUpdated) && matches!(purpose, Purpose::Write(_)) => {}
        Liveness::Expired => return Ok(Err(Denial::Expired)),
        Liveness::Revoked => return Ok(Err(Denial::revoked(view))),
        Liveness::Partial => return Ok(Err(Denial::Partial)),
    }
    let id_replaced = match check_id(view.ids(), purpose, now_ms) {
        Ok(id_replaced) => id_replaced,
        Err(denial) => return Ok(Err(denial)),
    };

    let created_ms = view.created().wall_ms();
    if created_ms < policy.ended_before_ms && !sojourn_model::injected_bug!(NamespaceEndIsNotJudged) {
        return Ok(Err(Denial::NamespaceEnded));
    }
    let policy_ends_ms = policy.tightened_ms(created_ms, view.last_seen_ms());
    if policy_ends_ms.is_some_and(|ends_ms| now_ms >= ends_ms) {
        return Ok(Err(Denial::Expired));
    }
    Ok(Ok(Valid { auth: view.take_login()?, id_replaced, policy_ends_ms }))
}

/// Whether the presented ID is a replaced one within its grace period.
pub(super) fn check_id(ids: &Register<Rotation>, purpose: Purpose, now_ms: u64) -> Result<bool, Denial> {
    let (Purpose::Read(shown) | Purpose::Write(shown)) = purpose else { return Ok(false) };
    match ids.judge(&shown, now_ms) {
        IdVerdict::Current => Ok(false),
        IdVerdict::Alias => Ok(true),
        IdVerdict::Replaced
            if sojourn_model::injected_bug!(ReplacedIdIsRead) && matches!(purpose, Purpose::Read(_)) =>
        {
            Ok(true)
        }
        IdVerdict::Replaced => Err(Denial::replaced(ids)),
        IdVerdict::Unknown => Err(Denial::UnknownId),
    }
}

impl Denial {
    pub(super) fn revoked(view: &SessionView<'_>) -> Self {
        Self::Revoked(view.revocation().cloned())
    }

    pub(super) fn replaced(ids: &Register<Rotation>) -> Self {
        Self::ReplacedId { rotated_at_ms: ids.current().map_or(0, |rotation| rotation.stamp().wall_ms()) }
    }

    /// The error of a request that is denied at `now_ms`.
    pub fn failure(&self, now_ms: u64) -> Failure {
        let revoked = |message| Failure::new(Reason::SessionRevoked, message);
        match self {
            Self::Partial => Failure::incomplete(),
            Self::Expired | Self::UnknownId => Failure::not_found(),
            Self::Revoked(None) => revoked("the session was revoked"),
            Self::Revoked(Some(revocation)) => revoked("the session was revoked")
                .with("revoked_at_ms", revocation.stamp.wall_ms())
                .with("answered_at_ms", now_ms)
                .with(REVOKE_REASON, &revocation.reason),
            Self::ReplacedId { rotated_at_ms } => {
                Failure::rotated(*rotated_at_ms).with("answered_at_ms", now_ms)
            }
            Self::NamespaceEnded => {
                revoked("all sessions in the namespace were revoked").with(REVOKE_REASON, WITH_NAMESPACE)
            }
            Self::PrincipalEnded(ended) => ended_by_principal(ended),
            Self::Evicted(_) => ended_by_principal(&Ended::BySessionsMax),
        }
    }
}

pub(super) fn ended_by_principal(ended: &Ended) -> Failure {
    let failure = Failure::new(Reason::SessionRevoked, "the session was revoked through its principal");
    match ended {
        Ended::Everywhere => failure.with(REVOKE_REASON, "everywhere"),
        Ended::ByName { reason } => failure.with(REVOKE_REASON, reason),
        Ended::BySessionsMax => failure.with(REVOKE_REASON, "sessions_max"),
    }
}
