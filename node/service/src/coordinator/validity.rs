//! Decides whether a session is valid, based on its record, the presented ID, its policy and its principal.

use bytes::Bytes;
use sojourn_base::status::Failure;
use sojourn_model::session::identity::LoginAgreement;
use sojourn_model::session::{
    AuthStateView, Key, Register, Rotation, SessionIdSecretHash, SessionIdStatus, SessionValidity,
    SessionView,
};

use super::endings::CheckedSession;
use super::pending::Ending;
use super::principals::EffectivePolicy;
use super::progress::LoadedRecords;
use super::verdict::{ANY_ID, AccessKind, DenialReason};
use super::{
    AttemptError, AttemptResult, LiveSessionRecord, RequestCoordinator, RequestedSession,
    ResumableRequestState, WaitReason,
};

/// The result of a validity check: a valid session, or the reason for denying it.
pub(super) type ValidityCheckResult<'r> = Result<ValidSession<'r>, DenialReason>;

/// What a node learned while checking that a session may be used: its login, whether the client sent an old
/// session ID, and when the namespace's policy expires it.
pub(super) struct ValidSession<'r> {
    /// The session's authentication state, such as its user and roles. Read it from this field, because
    /// validation has moved it out of the `SessionView`.
    pub(super) auth: Option<AuthStateView<'r>>,
    /// Whether the client presented an old session ID, which a rotation has replaced but which is still
    /// accepted during a grace period.
    is_presented_id_replaced: bool,
    /// When the session expires under the timeouts in its namespace's policy, in milliseconds since the Unix
    /// epoch.
    pub(super) policy_expires_at_ms: Option<u64>,
}

impl<'r> ValidSession<'r> {
    /// Returns the logged-in principal, if any.
    pub(super) fn principal(&self) -> Option<&'r str> {
        self.auth.as_ref().map(|auth| auth.principal).filter(|principal| !principal.is_empty())
    }

    /// Builds the result of a read for a session that passed the validity check. `view` must be the same
    /// session data that was checked at `checked_at_ms`.
    pub(super) fn into_record(self, view: SessionView<'r>, checked_at_ms: u64) -> LiveSessionRecord<'r> {
        LiveSessionRecord {
            expires_at_ms: view.expires_at_ms().min(self.policy_expires_at_ms.unwrap_or(u64::MAX)),
            view,
            auth: self.auth,
            is_presented_id_replaced: self.is_presented_id_replaced,
            checked_at_ms,
            selected_attributes: &[],
            logout_replication_lags: Vec::new(),
        }
    }
}

impl RequestCoordinator {
    /// Decides whether a session is valid. Returns `MustWait` if logouts must be loaded first, or if the session has
    /// ended but has no tombstone yet.
    #[inline(always)]
    pub(super) fn check_session_validity<'r>(
        &self,
        view: &mut SessionView<'r>,
        key: Key,
        access: AccessKind,
        effective: &EffectivePolicy,
        now_ms: u64,
        loaded: &LoadedRecords,
    ) -> AttemptResult<ValidityCheckResult<'r>> {
        let is_idle = match view.liveness(now_ms) {
            SessionValidity::Live => false,
            SessionValidity::Expired
                if sojourn_model::injected_bug!(ExpiredIsUpdated)
                    && matches!(access, AccessKind::Write(_)) =>
            {
                false
            }
            // The session may be in use in another region, so a logout must still write its tombstone.
            SessionValidity::Expired
                if matches!(access, AccessKind::Listed)
                    && !view.has_ended()
                    && now_ms < view.absolute_deadline_ms() =>
            {
                true
            }
            SessionValidity::Expired => return Ok(Err(DenialReason::Expired)),
            SessionValidity::Revoked => return Ok(Err(DenialReason::for_revoked_session(view))),
            SessionValidity::Partial => return Ok(Err(DenialReason::LocalRecordIncomplete)),
        };
        let agreement = view.login_agreement()?;
        let mut auth = view.take_auth_state()?;
        match (agreement, &mut auth) {
            (LoginAgreement::Conflict, _) => {
                return Ending::LoginConflict.try_report(key, view, loaded).map(Err);
            }
            (LoginAgreement::Equivalent(seen), Some(auth)) => auth.seen_global_logouts = seen,
            _ => {}
        }
        let is_presented_id_replaced =
            match check_presented_id(view.rotations(), access, |id| view.check_id(id, now_ms)) {
                Ok(is_presented_id_replaced) => is_presented_id_replaced,
                Err(denial) => return Ok(Err(denial)),
            };
        let session = CheckedSession {
            view,
            key,
            auth: auth.as_ref(),
            presented_id: access.presented_id().filter(|id| *id != ANY_ID),
        };
        if let Some(ending) = self.endings().try_find_logout(session, effective, now_ms, loaded)? {
            return ending.try_report(key, view, loaded).map(Err);
        }
        // This is a `FLUSHDB`, which leaves no tombstones, or a namespace logout in data format 7.
        if view.created().wall_ms() < effective.policy.ended_before_ms
            && !sojourn_model::injected_bug!(NamespaceEndIsNotJudged)
        {
            return Ok(Err(DenialReason::NamespaceRevoked));
        }
        let policy_expires_at_ms = self.endings().policy_expiry_ms(effective, view, view.last_seen_ms());
        if is_idle || policy_expires_at_ms.is_some_and(|expiry_ms| now_ms >= expiry_ms) {
            // An idle timeout is final only once the other replicas have been asked for a later touch.
            let is_final = self
                .endings()
                .policy_expiry_ms(effective, view, u64::MAX)
                .is_some_and(|expiry_ms| now_ms >= expiry_ms);
            return if is_final {
                Ending::PolicyTimeout.try_report(key, view, loaded).map(Err)
            } else {
                Ok(Err(DenialReason::Expired))
            };
        }
        if effective.policy.sessions_max() > 0
            && !matches!(access, AccessKind::Listed)
            && let Some(auth) = auth.as_ref().filter(|auth| !auth.principal.is_empty())
            && let Some(eviction) =
                self.endings().try_find_eviction(view.namespace(), key, auth, effective, now_ms, loaded)?
        {
            return eviction.try_report(key, view, loaded).map(Err);
        }
        Ok(Ok(ValidSession { auth, is_presented_id_replaced, policy_expires_at_ms }))
    }

    /// Returns why the session in `state` is invalid, or `None` if it is valid. Does not check a session ID,
    /// and does not wait.
    ///
    /// # Errors
    /// Returns `MustWait` if the session's policy or principal (user) must be loaded, or if the session
    /// has ended and needs a tombstone. Fails if a record cannot be read.
    pub fn try_check_session_validity(
        &self,
        key: Key,
        state: &Bytes,
        now_ms: u64,
        progress: &ResumableRequestState,
    ) -> AttemptResult<Option<DenialReason>> {
        self.try_find_denial(key, state, AccessKind::InspectWithoutSessionId, now_ms, progress)
    }

    pub(super) fn try_find_denial(
        &self,
        key: Key,
        state: &Bytes,
        access: AccessKind,
        now_ms: u64,
        progress: &ResumableRequestState,
    ) -> AttemptResult<Option<DenialReason>> {
        let mut view = SessionView::open(state, &self.decode_limits)?;
        // Principals and policies are not sessions, so neither a policy nor a namespace logout applies to
        // them.
        if !key.is_session() {
            return Ok((view.liveness(now_ms) != SessionValidity::Live).then_some(DenialReason::Expired));
        }
        let effective = self
            .principals_and_policies
            .try_get_namespace_policy(view.namespace(), &progress.loaded_records)?;
        Ok(self
            .check_session_validity(&mut view, key, access, &effective, now_ms, &progress.loaded_records)?
            .err())
    }

    /// Returns why the session in `state` is invalid, or `None` if it is valid. This is the async version of
    /// [`Self::try_check_session_validity`]. It loads the records that it needs, and writes the tombstone
    /// of a session that has ended.
    pub async fn find_denial_reason(
        &self,
        key: Key,
        state: &Bytes,
        now_ms: u64,
    ) -> Result<Option<DenialReason>, Failure> {
        self.run_request_with_default_deadline(|progress| {
            self.try_check_session_validity(key, state, now_ms, progress)
        })
        .await
    }

    /// Returns whether the session in `state` is valid, for statistics. It writes nothing.
    ///
    /// # Errors
    /// The session's policy or principal cannot be read.
    pub async fn is_live(
        &self,
        target: RequestedSession,
        state: &Bytes,
        now_ms: u64,
    ) -> Result<bool, Failure> {
        self.run_request_with_default_deadline(|progress| {
            match self.try_check_session_validity(target.key, state, now_ms, progress) {
                Err(AttemptError::MustWait(WaitReason::SessionEviction(pending))) => Ok(!pending.is_likely()),
                verdict => Ok(verdict?.is_none()),
            }
        })
        .await
    }
}

/// Checks that the session ID that the client presented is accepted. Returns `true` if it is an old ID that a
/// rotation has replaced, but that is still within its grace period.
pub(super) fn check_presented_id(
    ids: &Register<Rotation>,
    access: AccessKind,
    check_id: impl FnOnce(&SessionIdSecretHash) -> SessionIdStatus,
) -> Result<bool, DenialReason> {
    let Some(presented) = access.presented_id() else { return Ok(false) };
    match check_id(&presented) {
        SessionIdStatus::Current => Ok(false),
        SessionIdStatus::Alias => Ok(true),
        SessionIdStatus::Replaced
            if sojourn_model::injected_bug!(ReplacedIdIsRead) && matches!(access, AccessKind::Read(_)) =>
        {
            Ok(true)
        }
        SessionIdStatus::Replaced => Err(DenialReason::for_replaced_id(ids)),
        SessionIdStatus::Unknown if presented == ANY_ID => Ok(false),
        SessionIdStatus::Unknown => Err(DenialReason::UnknownSessionId),
    }
}
