//! Decides whether a session is valid, based on its record, the presented ID, its policy and its principal.

use bytes::Bytes;
use sojourn_base::status::{Failure, REVOKE_REASON_METADATA_KEY, REVOKE_REASON_NAMESPACE_LOGOUT, Reason};
use sojourn_model::directory::provider_logout::PROVIDER_LOGOUT_REASON;
use sojourn_model::directory::{NamespacePolicy, SessionEndCause};
use sojourn_model::session::{
    AuthStateView, DecodeError, Key, Register, Revocation, Rotation, SessionIdSecretHash, SessionIdStatus,
    SessionValidity, SessionView,
};

use super::principals::{PendingSessionLimitEviction, PrincipalDataToLoad};
use super::progress::LoadedRecords;
use super::{
    AttemptError, AttemptResult, LiveSessionRecord, RequestCoordinator, RequestedSession,
    ResumableRequestState, WaitReason,
};

/// The kind of access for which a session's validity is checked.
#[derive(Clone, Copy)]
pub(super) enum AccessKind {
    /// The request reads the session. The hash identifies which of the session's IDs the client presented.
    Read(SessionIdSecretHash),
    /// A write, with the hash of the session ID that the client presented.
    Write(SessionIdSecretHash),
    /// An access by session key, for which there is no session ID to check.
    InspectWithoutSessionId,
}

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

/// The reason why a session is not valid for a request.
pub enum DenialReason {
    /// This replica has only part of the session's record.
    LocalRecordIncomplete,
    /// The session has expired, either by its own timeouts or by shorter timeouts in its namespace's policy.
    Expired,
    /// The session was revoked, and its record is a tombstone.
    Revoked(Option<Revocation>),
    /// The session exists, but this replica does not recognize the client's session ID as either its current
    /// ID or one from before a rotation.
    UnknownSessionId,
    /// A rotation has replaced the presented ID.
    ReplacedId {
        /// The time of the last rotation, in milliseconds since the Unix epoch.
        rotated_at_ms: u64,
    },
    /// All sessions in the session's namespace were revoked at once (a namespace logout).
    NamespaceRevoked,
    /// The session was revoked by an operation on its user rather than on the session itself, such as a
    /// logout of all of the user's sessions.
    RevokedViaPrincipalRecord(SessionEndCause),
    /// The session's user has more sessions than allowed, and this session must be evicted. The payload is
    /// the write that revokes the excess sessions. Commit it before returning the error, or this session
    /// would become valid again when a newer one ends.
    OverSessionLimit(Box<PendingSessionLimitEviction>),
}

impl RequestCoordinator {
    /// Decides whether a session is valid, without changing it. Returns `MustWait` only if the user's logouts
    /// or list of sessions must be loaded first.
    #[inline(always)]
    pub(super) fn check_session_validity<'r>(
        &self,
        view: &mut SessionView<'r>,
        key: Key,
        access: AccessKind,
        policy: &NamespacePolicy,
        now_ms: u64,
        loaded: &LoadedRecords,
    ) -> AttemptResult<ValidityCheckResult<'r>> {
        let valid = match check_record_validity(view, access, policy, now_ms)? {
            Ok(valid) => valid,
            denied => return Ok(denied),
        };
        if policy.has_provider_logouts && self.try_check_provider_logouts(view, now_ms, loaded)? {
            let cause = SessionEndCause::ByName { reason: PROVIDER_LOGOUT_REASON.into() };
            return Ok(Err(DenialReason::RevokedViaPrincipalRecord(cause)));
        }
        let Some(auth) = valid.auth.as_ref().filter(|auth| !auth.principal.is_empty()) else {
            return Ok(Ok(valid));
        };
        let sessions_max = policy.sessions_max();
        let locator = self.principals_and_policies.principal_record_locator(view.namespace(), auth.principal);
        // Only a session limit needs the whole session list. Without one, most principals need no disk read
        // at all.
        let scope =
            if sessions_max > 0 { PrincipalDataToLoad::Full } else { PrincipalDataToLoad::LogoutsOnly };
        let Some(principal) =
            self.principals_and_policies.try_get_principal(locator, scope, now_ms, loaded)?
        else {
            return Ok(Ok(valid));
        };
        Ok(
            match principal.end_cause_from_logouts_seen_at_login(
                &key,
                &auth.seen_global_logouts,
                sessions_max,
                now_ms,
            ) {
                None => Ok(valid),
                Some(SessionEndCause::BySessionsMax) => {
                    let eviction = PendingSessionLimitEviction::new(
                        locator,
                        principal.evict_excess_sessions(sessions_max, now_ms),
                    );
                    Err(DenialReason::OverSessionLimit(Box::new(eviction)))
                }
                Some(ended) => Err(DenialReason::RevokedViaPrincipalRecord(ended)),
            },
        )
    }

    /// Returns why the session in `state` is invalid, or `None` if it is valid. Does not check a session ID,
    /// and does not wait.
    ///
    /// # Errors
    /// Returns `MustWait` if the session's policy or principal (user) must be loaded, or if the session
    /// exceeds the principal's session limit and must first be revoked. Fails if a record cannot be read.
    pub fn try_check_session_validity(
        &self,
        key: Key,
        state: &Bytes,
        now_ms: u64,
        progress: &ResumableRequestState,
    ) -> AttemptResult<Option<DenialReason>> {
        // The only denial that the driver can record here is an eviction.
        if progress.saved_rejection_error.is_some() {
            return Ok(Some(DenialReason::RevokedViaPrincipalRecord(SessionEndCause::BySessionsMax)));
        }
        let mut view = SessionView::open(state, &self.decode_limits)?;
        // Principals and policies are not sessions, so neither a policy nor a namespace logout applies to
        // them.
        if self.engine.partition_for_key(&key) == self.policy_and_principal_partition() {
            return Ok((view.liveness(now_ms) != SessionValidity::Live).then_some(DenialReason::Expired));
        }
        let effective = self
            .principals_and_policies
            .try_get_namespace_policy(view.namespace(), &progress.loaded_records)?;
        match self.check_session_validity(
            &mut view,
            key,
            AccessKind::InspectWithoutSessionId,
            &effective.policy,
            now_ms,
            &progress.loaded_records,
        )? {
            Err(DenialReason::OverSessionLimit(eviction)) => {
                Err(AttemptError::MustWait(WaitReason::SessionEviction(eviction)))
            }
            verdict => Ok(verdict.err()),
        }
    }

    /// Returns why the session in `state` is invalid, or `None` if it is valid. This is the async version of
    /// [`Self::try_check_session_validity`]. It loads the records that it needs, and permanently revokes the
    /// session if its user has more sessions than the limit allows.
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

    /// Returns whether the session in `state` is valid.
    ///
    /// # Errors
    /// The session's policy or principal cannot be read.
    pub async fn is_live(
        &self,
        target: RequestedSession,
        state: &Bytes,
        now_ms: u64,
    ) -> Result<bool, Failure> {
        Ok(self.find_denial_reason(target.key, state, now_ms).await?.is_none())
    }
}

/// Checks a session's record against the presented ID and the namespace's policy. Unlike
/// [`RequestCoordinator::check_session_validity`], ignores the principal's logouts and session limit, which the caller must
/// check.
#[inline(always)]
pub(super) fn check_record_validity<'r>(
    view: &mut SessionView<'r>,
    access: AccessKind,
    policy: &NamespacePolicy,
    now_ms: u64,
) -> Result<ValidityCheckResult<'r>, DecodeError> {
    match view.liveness(now_ms) {
        SessionValidity::Live => {}
        SessionValidity::Expired
            if sojourn_model::injected_bug!(ExpiredIsUpdated) && matches!(access, AccessKind::Write(_)) => {}
        SessionValidity::Expired => return Ok(Err(DenialReason::Expired)),
        SessionValidity::Revoked => return Ok(Err(DenialReason::for_revoked_session(view))),
        SessionValidity::Partial => return Ok(Err(DenialReason::LocalRecordIncomplete)),
    }
    let is_presented_id_replaced = match check_presented_id(view.rotations(), access, now_ms) {
        Ok(is_presented_id_replaced) => is_presented_id_replaced,
        Err(denial) => return Ok(Err(denial)),
    };

    let created_ms = view.created().wall_ms();
    if created_ms < policy.ended_before_ms && !sojourn_model::injected_bug!(NamespaceEndIsNotJudged) {
        return Ok(Err(DenialReason::NamespaceRevoked));
    }
    let policy_expires_at_ms = policy.expiry_of_existing_session_ms(created_ms, view.last_seen_ms());
    if policy_expires_at_ms.is_some_and(|expiry_ms| now_ms >= expiry_ms) {
        return Ok(Err(DenialReason::Expired));
    }
    Ok(Ok(ValidSession { auth: view.take_auth_state()?, is_presented_id_replaced, policy_expires_at_ms }))
}

/// Checks that the session ID that the client presented is accepted. Returns `true` if it is an old ID that a
/// rotation has replaced, but that is still within its grace period.
pub(super) fn check_presented_id(
    ids: &Register<Rotation>,
    access: AccessKind,
    now_ms: u64,
) -> Result<bool, DenialReason> {
    let (AccessKind::Read(presented) | AccessKind::Write(presented)) = access else { return Ok(false) };
    match ids.check_id(&presented, now_ms) {
        SessionIdStatus::Current => Ok(false),
        SessionIdStatus::Alias => Ok(true),
        SessionIdStatus::Replaced
            if sojourn_model::injected_bug!(ReplacedIdIsRead) && matches!(access, AccessKind::Read(_)) =>
        {
            Ok(true)
        }
        SessionIdStatus::Replaced => Err(DenialReason::for_replaced_id(ids)),
        SessionIdStatus::Unknown => Err(DenialReason::UnknownSessionId),
    }
}

impl DenialReason {
    pub(super) fn for_revoked_session(view: &SessionView<'_>) -> Self {
        Self::Revoked(view.revocation().cloned())
    }

    pub(super) fn for_replaced_id(ids: &Register<Rotation>) -> Self {
        Self::ReplacedId {
            rotated_at_ms: ids.winning_rotation().map_or(0, |rotation| rotation.timestamp().wall_ms()),
        }
    }

    /// Converts the denial into the error for the client. The errors for a revoked session and a replaced ID
    /// also report the server's current time, `now_ms`.
    pub fn to_failure(&self, now_ms: u64) -> Failure {
        let revoked = |message| Failure::new(Reason::SessionRevoked, message);
        match self {
            Self::LocalRecordIncomplete => Failure::session_partially_replicated(),
            Self::Expired | Self::UnknownSessionId => Failure::not_found(),
            Self::Revoked(None) => revoked("the session was revoked"),
            Self::Revoked(Some(revocation)) => revoked("the session was revoked")
                .with_metadata("revoked_at_ms", revocation.stamp.wall_ms())
                .with_metadata("answered_at_ms", now_ms)
                .with_metadata(REVOKE_REASON_METADATA_KEY, &revocation.reason),
            Self::ReplacedId { rotated_at_ms } => {
                Failure::session_rotated(*rotated_at_ms).with_metadata("answered_at_ms", now_ms)
            }
            Self::NamespaceRevoked => revoked("all sessions in the namespace were revoked")
                .with_metadata(REVOKE_REASON_METADATA_KEY, REVOKE_REASON_NAMESPACE_LOGOUT),
            Self::RevokedViaPrincipalRecord(ended) => session_end_cause_to_failure(ended),
            Self::OverSessionLimit(_) => session_end_cause_to_failure(&SessionEndCause::BySessionsMax),
        }
    }
}

pub(super) fn session_end_cause_to_failure(cause: &SessionEndCause) -> Failure {
    let failure = Failure::new(Reason::SessionRevoked, "the session was revoked through its principal");
    match cause {
        SessionEndCause::Everywhere => failure.with_metadata(REVOKE_REASON_METADATA_KEY, "everywhere"),
        SessionEndCause::ByName { reason } => failure.with_metadata(REVOKE_REASON_METADATA_KEY, reason),
        SessionEndCause::BySessionsMax => failure.with_metadata(REVOKE_REASON_METADATA_KEY, "sessions_max"),
    }
}
