//! Reads sessions by their keys, for access tokens and session lists, which do not contain session IDs.

use std::time::Duration;

use bytes::Bytes;
use sojourn_base::status::{Failure, Reason};
use sojourn_model::session::{Key, Session, SessionIdStatus, SessionView};
use sojourn_replication::Consistency;

use super::verdict::ANY_ID;
use super::{
    Deadline, DenialReason, LiveSession, OperationOutcome, PrincipalName, ReadOptions, RequestContext,
    RequestCoordinator, RequestedSession, SessionOperation, WaitReason,
};

/// The login for which an access token was issued.
#[derive(Clone, Copy)]
pub struct TokenSubject<'a> {
    /// The token's user.
    pub name: PrincipalName<'a>,
    /// The token's session.
    pub session_key: Key,
    /// The session's user generation when the token was issued.
    pub user_generation: u32,
}

impl TokenSubject<'_> {
    fn is_logged_in_to(self, session: &LiveSession) -> bool {
        session.principal() == Some(self.name.principal) && session.user_generation() == self.user_generation
    }

    /// Returns whether `session` is newer than the token, and no longer has the token's login.
    pub(super) fn has_left(self, session: &LiveSession) -> bool {
        // A change of user in data format 7 starts no generation.
        let has_other_user = session.principal().is_some_and(|it| it != self.name.principal);
        session.user_generation() > self.user_generation
            || session.user_generation() == self.user_generation && has_other_user
    }
}

impl RequestCoordinator {
    /// Returns whether a token's session is valid, and still has the login for which the token was issued.
    #[doc(hidden)]
    pub async fn is_token_active(
        &self,
        subject: TokenSubject<'_>,
        deadline: Deadline,
    ) -> Result<bool, Failure> {
        let is_recent = |session: &LiveSession| {
            subject.is_logged_in_to(session) || session.user_generation() > subject.user_generation
        };
        let session =
            self.read_by_key(subject.name.namespace, subject.session_key, is_recent, deadline).await?;
        Ok(session.is_some_and(|session| subject.is_logged_in_to(&session)))
    }

    /// Returns whether the session with this key is valid, without checking a session ID.
    ///
    /// # Errors
    /// This node is catching up, or the session, its policy or its principal cannot be read.
    pub async fn is_live_by_key(&self, key: Key, deadline: Deadline) -> Result<bool, Failure> {
        self.require_caught_up().await?;
        let state = self.fetch_session_state(key, deadline.remaining_wait_time(&*self.env.clock)).await?;
        Ok(self.judge_state(key, state).await?.is_ok())
    }

    /// Returns whether this region knows that the presented ID was replaced. Unlike a read, this records no replay.
    #[doc(hidden)]
    pub async fn is_id_replaced(
        &self,
        target: RequestedSession,
        deadline: Deadline,
    ) -> Result<bool, Failure> {
        let wait = deadline.remaining_wait_time(&*self.env.clock);
        let Some(state) = self.fetch_session_state(target.key, wait).await? else { return Ok(false) };
        let status = SessionView::open(&state, &self.decode_limits)?
            .check_id(&target.shown, self.engine.trusted_wall_ms()?);
        Ok(status == SessionIdStatus::Replaced)
    }

    /// Reads a session as `Get` would. If `is_recent` rejects it, asks the other regions for a newer state.
    async fn read_by_key(
        &self,
        namespace: &str,
        key: Key,
        is_recent: impl Fn(&LiveSession) -> bool,
        deadline: Deadline,
    ) -> Result<Option<LiveSession>, Failure> {
        self.require_caught_up().await?;
        if self.endings().stores_session(key) {
            let read = || self.read_local_session(namespace, key, deadline);
            let is_stale = |session: &Option<LiveSession>| !session.as_ref().is_none_or(&is_recent);
            let mut session = read().await?;
            if is_stale(&session) {
                self.merge_from_reachable_replicas(key, deadline).await;
                session = read().await?;
            }
            // An unreachable replica may have the newer state, so fail unless all of them respond.
            if is_stale(&session) {
                self.merge_state_from_replicas(self.session_target_from_key(key), Consistency::All, deadline)
                    .await?;
                session = read().await?;
            }
            return Ok(session);
        }
        let fetch =
            |level| self.fetch_and_merge_states(key, level, deadline.remaining_wait_time(&*self.env.clock));
        if ReadOptions::default().effective_consistency(&*self.policies().load_policy(namespace).await?)
            != Consistency::All
        {
            match self.judge_state(key, fetch(Consistency::LocalQuorum).await?).await? {
                Ok(session) if is_recent(&session) => return Ok(Some(session)),
                Ok(_) | Err(DenialReason::Expired | DenialReason::LocalRecordIncomplete) => {}
                Err(_) => return Ok(None),
            }
        }
        Ok(self.judge_state(key, fetch(Consistency::All).await?).await?.ok())
    }

    async fn read_local_session(
        &self,
        namespace: &str,
        key: Key,
        deadline: Deadline,
    ) -> Result<Option<LiveSession>, Failure> {
        let target_session = RequestedSession { shown: ANY_ID, ..self.session_target_from_key(key) };
        let context = RequestContext {
            namespace,
            target_session,
            operation: &SessionOperation::Read(ReadOptions::default()),
        };
        match self.resume_request(context, WaitReason::AdmissionControl, deadline).await {
            Ok(OperationOutcome::Read(read)) => Ok(Some(read.session)),
            Err(failure) if !matches!(failure.reason(), Reason::SessionNotFound | Reason::SessionRevoked) => {
                Err(failure)
            }
            _ => Ok(None),
        }
    }

    async fn judge_state(
        &self,
        key: Key,
        state: Option<Bytes>,
    ) -> Result<Result<LiveSession, DenialReason>, Failure> {
        let Some(state) = state else { return Ok(Err(DenialReason::Expired)) };
        Ok(match self.find_denial_reason(key, &state, self.engine.trusted_wall_ms()?).await? {
            Some(denial) => Err(denial),
            None => Ok(LiveSession::from_view(SessionView::open(&state, &self.decode_limits)?)?),
        })
    }

    /// Returns a session's encoded state, or `None` if it has no record. If this node does not store the session,
    /// asks a quorum of this region's replicas.
    pub(super) async fn fetch_session_state(
        &self,
        key: Key,
        wait: Duration,
    ) -> Result<Option<Bytes>, Failure> {
        if self.endings().stores_session(key) {
            return Ok(self.engine.read(key).await?.map(|record| record.state));
        }
        self.fetch_and_merge_states(key, Consistency::LocalQuorum, wait).await
    }

    pub(super) async fn fetch_and_merge_states(
        &self,
        key: Key,
        level: Consistency,
        wait: Duration,
    ) -> Result<Option<Bytes>, Failure> {
        let fetched = self.replica_client.fetch(key, level, wait).await;
        let fetched = fetched
            .map_err(|shortfall| Failure::new(Reason::ReadConsistencyNotReached, shortfall.to_string()))?;
        let states = fetched.iter().filter_map(|fetched| fetched.state.as_ref());
        Ok(Session::decode_and_merge(states, &self.decode_limits)?.map(|session| session.encode()))
    }
}
