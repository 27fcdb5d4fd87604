//! The requests that the web layer sends to nodes to load, save, rotate and revoke sessions.

use super::background::BackgroundWriteRunner;
use super::config::{SessionConfig, WriteLevel};
use super::cookie::{CookieConfig, CookiePayload};
use super::state::LiveSession;
use crate::client::Client;
use crate::error::Error;
use crate::model::{CausalToken, Changes, Created, Read, Rotated, Updated};

/// The revocation reason for a session that was replaced, because a different user logged in from the same
/// browser.
pub(super) const REVOCATION_REASON_REPLACED: &str = "replaced";
/// The revocation reason for a new session that is discarded because its login failed, before its ID was sent
/// to the browser.
const UNUSED_SESSION_REVOCATION_REASON: &str = "unused";
pub(super) const REVOCATION_REASON_LOGOUT: &str = "logout";

/// The longest time that an HTTP request is assumed to be in flight, in milliseconds. If a session ended more
/// recently than this, the request may have been sent while the session was still valid.
const HTTP_REQUEST_IN_FLIGHT_MS_MAX: u64 = 60_000;

/// The result of looking up the session ID from a cookie.
pub(super) enum SessionLookupResult {
    Live(Box<Read>),
    /// Only an unreachable region can know the session.
    Unreachable,
    Invalid(InvalidSessionReason),
}

/// The reason why a cookie's session ID is not valid. The variants are in ascending order of precedence,
/// which selects one reason when a request has several invalid cookies.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum InvalidSessionReason {
    /// The session is unknown or has expired.
    NotFound,
    /// The session was revoked, or its ID was rotated, before the request was sent.
    EndedBeforeRequest,
    /// The session was revoked, or its ID was rotated, so recently that the ID may still have been valid when
    /// the browser sent the request.
    PossiblyEndedDuringRequest,
    /// The session ID was just replaced, and the new ID may not have reached the browser yet.
    IdReplacedWithinGracePeriod,
}

/// Sets the consistency level and durability from a `WriteLevel` on a request builder. A setting that is
/// `None` is left to the namespace's policy.
macro_rules! at_level {
    ($call:expr, $level:expr) => {{
        let (mut call, level): (_, WriteLevel) = ($call, $level);
        if let Some(consistency) = level.consistency {
            call = call.consistency(consistency);
        }
        if let Some(durability) = level.durability {
            call = call.durability(durability);
        }
        call
    }};
}

/// Loads, saves, rotates and revokes sessions for the HTTP middleware, by sending requests to the cluster.
#[derive(Clone)]
pub(super) struct SessionBackend {
    pub(super) client: Client,
    pub(super) config: std::sync::Arc<SessionConfig>,
    pub(super) interim_cookie: std::sync::Arc<CookieConfig>,
    pub(super) background_writes: BackgroundWriteRunner,
}

impl SessionBackend {
    /// Reads the session whose ID is in `cookie`.
    ///
    /// The read first waits for the user's earlier writes, which the cookie's causal token identifies. If
    /// they do not arrive in time, it uses the state that the local region has.
    pub(super) async fn look_up_session(&self, cookie: &CookiePayload) -> Result<SessionLookupResult, Error> {
        let get = || self.client.get(&self.config.namespace, &cookie.session_id);
        if cookie.causal_token.as_bytes().is_empty() {
            return self.classify_read_result(get().await);
        }
        match get().after(&cookie.causal_token).timeout_ms(self.config.token_wait_ms).await {
            // The causal token is not from this cluster, so read without it.
            Err(Error::InvalidArgument(_)) => self.classify_read_result(get().await),
            Err(error) if may_succeed_without_causal_token(&error) => self.classify_read_result(get().await),
            outcome => self.classify_read_result(outcome),
        }
    }

    fn classify_read_result(&self, outcome: Result<Read, Error>) -> Result<SessionLookupResult, Error> {
        match outcome {
            Ok(read) => Ok(SessionLookupResult::Live(Box::new(read))),
            Err(error) if self.was_session_id_recently_replaced(&error) => {
                Ok(SessionLookupResult::Invalid(InvalidSessionReason::IdReplacedWithinGracePeriod))
            }
            Err(Error::NotFound | Error::InvalidArgument(_)) => {
                Ok(SessionLookupResult::Invalid(InvalidSessionReason::NotFound))
            }
            // An error would also block the login page for as long as the other region is down.
            Err(error) if error.is_session_unreachable() => Ok(SessionLookupResult::Unreachable),
            Err(error @ (Error::Revoked(_) | Error::Rotated(_))) => {
                let is_recent = self
                    .ms_since_revocation_or_rotation(&error)
                    .is_none_or(|ago_ms| ago_ms < HTTP_REQUEST_IN_FLIGHT_MS_MAX);
                Ok(SessionLookupResult::Invalid(if is_recent {
                    InvalidSessionReason::PossiblyEndedDuringRequest
                } else {
                    InvalidSessionReason::EndedBeforeRequest
                }))
            }
            Err(error) => Err(error),
        }
    }

    /// Returns true if `error` shows that the session ID was replaced so recently that the new ID may not
    /// have reached the browser.
    pub(super) fn was_session_id_recently_replaced(&self, error: &Error) -> bool {
        let is_replaced = match error {
            Error::AlreadyRotated(_) => return true,
            Error::Rotated(_) => true,
            Error::Revoked(details) => details
                .metadata
                .get("revoke_reason")
                .is_some_and(|reason| reason == REVOCATION_REASON_REPLACED),
            _ => false,
        };
        let grace_ms = u64::from(self.config.rotation_grace_ms);
        is_replaced && self.ms_since_revocation_or_rotation(error).is_some_and(|ago_ms| ago_ms < grace_ms)
    }

    /// Returns the time since the session revocation or ID rotation that caused `error`, in milliseconds on
    /// the responding node's clock. Returns `None` if the error has no timestamp.
    fn ms_since_revocation_or_rotation(&self, error: &Error) -> Option<u64> {
        let metadata = &error.details()?.metadata;
        let timestamp = |name: &str| metadata.get(name)?.parse::<u64>().ok();
        let ended_at_ms = timestamp("rotated_at_ms").or_else(|| timestamp("revoked_at_ms"))?;
        // Nodes of earlier releases do not report their current time.
        let now_ms = timestamp("answered_at_ms").unwrap_or_else(|| self.client.cluster_clock().now_ms());
        Some(now_ms.saturating_sub(ended_at_ms))
    }

    /// Creates a session with a node-generated ID and the configured timeouts.
    pub(super) async fn create_session(
        &self,
        changes: Changes,
        level: WriteLevel,
    ) -> Result<LiveSession, Error> {
        let call = at_level!(self.client.create(&self.config.namespace).changes(changes), level);
        let call = match self.config.idle_timeout_ms {
            Some(timeout_ms) => call.idle_timeout_ms(timeout_ms),
            None => call,
        };
        let call = match self.config.absolute_timeout_ms {
            Some(timeout_ms) => call.absolute_timeout_ms(timeout_ms),
            None => call,
        };
        let Created { id, session, token: causal_token, .. } = call.await?;
        Ok(LiveSession { id, causal_token, session, was_id_rotated_by_other_request: false })
    }

    /// Applies `changes` to the session in `cookie`, and restarts its idle timeout. The write carries the
    /// cookie's causal token. A replica that has not received the session yet therefore waits for it, instead
    /// of reporting it as unknown.
    pub(super) async fn update_session(
        &self,
        cookie: &CookiePayload,
        changes: Changes,
    ) -> Result<CausalToken, Error> {
        let call = self.client.update(&self.config.namespace, &cookie.session_id, changes).touch();
        let Updated { token, .. } = at_level!(call.after(&cookie.causal_token), self.config.save).await?;
        Ok(token)
    }

    /// Marks a session as in use, which extends its idle deadline. Gives up after only `token_wait_ms`,
    /// because a failure is harmless: the user's next HTTP request tries again.
    pub(super) async fn touch_session(&self, cookie: &CookiePayload) -> Result<(), Error> {
        let call = self.client.touch(&self.config.namespace, &cookie.session_id).after(&cookie.causal_token);
        call.timeout_ms(self.config.token_wait_ms).await.map(drop)
    }

    /// Revokes a session at logout. Succeeds if the session has already ended.
    pub(super) async fn log_out(&self, cookie: &CookiePayload) -> Result<(), Error> {
        match self.revoke_session(cookie, REVOCATION_REASON_LOGOUT).await {
            Err(Error::NotFound | Error::Revoked(_)) => Ok(()),
            outcome => outcome,
        }
    }

    /// Revokes the session of a cookie that the request has not loaded, and that may exist only in an unreachable
    /// region. The request has no causal token, whose writes may never arrive.
    pub(super) async fn revoke_unloaded(&self, cookie: &CookiePayload, reason: &str) -> Result<(), Error> {
        let call = self.client.revoke(&self.config.namespace, &cookie.session_id, reason);
        match at_level!(call, self.config.logout).await {
            Err(error) if error.is_gone() || matches!(error, Error::InvalidArgument(_)) => Ok(()),
            outcome => outcome.map(drop),
        }
    }

    /// Rotates a session's ID and applies a login in one atomic write. The old ID becomes invalid
    /// immediately.
    pub(super) async fn rotate_at_login(
        &self,
        old: &CookiePayload,
        changes: Changes,
    ) -> Result<Rotated, Error> {
        let call = self.client.rotate(&self.config.namespace, &old.session_id).changes(changes).touch();
        at_level!(call.after(&old.causal_token), self.config.login).return_session().await
    }

    /// Rotates a session's ID and applies changes in one atomic write. The old ID stays valid for
    /// `rotation_grace_ms`.
    pub(super) async fn rotate_with_grace_period(
        &self,
        old: &CookiePayload,
        changes: Changes,
    ) -> Result<Rotated, Error> {
        let call = self.client.rotate(&self.config.namespace, &old.session_id).changes(changes).touch();
        at_level!(call.after(&old.causal_token), self.config.save)
            .grace_ms(self.config.rotation_grace_ms)
            .await
    }

    /// Creates a new session for a user who is logging in. `old` is the session of a different user who was
    /// logged in from the same browser, if any. That session is revoked, and the login fails if the
    /// revocation fails.
    pub(super) async fn create_login_session(
        &self,
        old: Option<&CookiePayload>,
        changes: Changes,
    ) -> Result<LiveSession, Error> {
        let new = self.create_session(changes, self.config.login).await?;
        let Some(old) = old else { return Ok(new) };
        match self.revoke_session(old, REVOCATION_REASON_REPLACED).await {
            // A partial success is enough, because a revocation is permanent once any replica has applied it.
            Ok(()) | Err(Error::Partial(_)) => Ok(new),
            Err(error) if error.is_gone() => Ok(new),
            Err(error) => {
                let unused = CookiePayload { session_id: new.id, causal_token: new.causal_token };
                // If this also fails, the session simply expires. Its ID was never sent to the browser.
                let _ = self.revoke_session(&unused, UNUSED_SESSION_REVOCATION_REASON).await;
                Err(error)
            }
        }
    }

    async fn revoke_session(&self, cookie: &CookiePayload, reason: &str) -> Result<(), Error> {
        let call = self
            .client
            .revoke(&self.config.namespace, &cookie.session_id, reason)
            .after(&cookie.causal_token);
        at_level!(call, self.config.logout).await.map(drop)
    }
}

/// Returns true if a failed read is worth repeating without its causal token. The token makes the node wait
/// for the user's earlier writes, and that wait may have caused `error`.
fn may_succeed_without_causal_token(error: &Error) -> bool {
    matches!(error, Error::NotYet(_) | Error::DeadlineExceeded) || error.is_retryable()
}
