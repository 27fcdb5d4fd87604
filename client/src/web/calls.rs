//! The requests that the web layer sends to nodes to load, save, rotate and revoke sessions.

use super::background::Background;
use super::config::{SessionConfig, WriteLevel};
use super::cookie::Content;
use super::state::Live;
use crate::client::Client;
use crate::error::Error;
use crate::model::{CausalToken, Changes, Created, Read, Rotated, Updated};

/// The revocation reason for a session in which a different principal has logged in.
const REPLACED: &str = "replaced";
/// The revocation reason for a new session whose ID was never sent to the browser.
const UNUSED: &str = "unused";
const LOGOUT: &str = "logout";

/// How long after a session ends a request might still have been sent before that end, in milliseconds.
const LATE_REQUEST_MS: u64 = 60_000;

/// The result of looking up the session that a cookie names.
pub(super) enum Found {
    Live(Box<Read>),
    Over(End),
}

/// Why a cookie's session ID is not valid. If a request has several cookies, the variant listed last takes
/// precedence.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum End {
    /// The session is unknown or has expired.
    Unknown,
    /// The session was revoked, or its ID was rotated, before the request was sent.
    Ended,
    /// The session was revoked or its ID was rotated recently, possibly after the request was sent.
    EndedLately,
    /// The ID was just replaced, and the new ID may not have reached the browser yet.
    Superseded,
}

/// Applies a `WriteLevel` to a request builder. Fields that are `None` follow the namespace's policy.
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

/// Performs the web layer's session operations, using one client and one `SessionConfig`.
#[derive(Clone)]
pub(super) struct Calls {
    pub(super) client: Client,
    pub(super) config: std::sync::Arc<SessionConfig>,
    pub(super) background: Background,
}

impl Calls {
    /// Reads the session that a cookie names.
    ///
    /// If the writes that the cookie's causal token covers do not arrive in time, uses the state that the
    /// region has. If the region does not have the session at all, returns an error, because the session may
    /// still be replicating.
    pub(super) async fn find(&self, content: &Content) -> Result<Found, Error> {
        let get = || self.client.get(&self.config.namespace, &content.id);
        if content.token.as_bytes().is_empty() {
            return self.found(get().await);
        }
        match get().after(&content.token).timeout_ms(self.config.token_wait_ms).await {
            // The causal token is not from this cluster, so read without it.
            Err(Error::InvalidArgument(_)) => self.found(get().await),
            Err(late) if may_come_late(&late) => match get().await {
                Err(Error::NotFound) => Err(late),
                outcome => self.found(outcome),
            },
            outcome => self.found(outcome),
        }
    }

    fn found(&self, outcome: Result<Read, Error>) -> Result<Found, Error> {
        match outcome {
            Ok(read) => Ok(Found::Live(Box::new(read))),
            Err(error) if self.is_superseded(&error) => Ok(Found::Over(End::Superseded)),
            Err(Error::NotFound | Error::InvalidArgument(_)) => Ok(Found::Over(End::Unknown)),
            Err(error @ (Error::Revoked(_) | Error::Rotated(_))) => {
                let is_late = self.ended_ago_ms(&error).is_none_or(|ago_ms| ago_ms < LATE_REQUEST_MS);
                Ok(Found::Over(if is_late { End::EndedLately } else { End::Ended }))
            }
            Err(error) => Err(error),
        }
    }

    /// Returns true if `error` shows that the ID was replaced so recently that the new ID may not have
    /// reached the browser.
    pub(super) fn is_superseded(&self, error: &Error) -> bool {
        let is_replaced = match error {
            Error::AlreadyRotated(_) => return true,
            Error::Rotated(_) => true,
            Error::Revoked(details) => details.metadata.get("revoke_reason").is_some_and(|it| it == REPLACED),
            _ => false,
        };
        let grace_ms = u64::from(self.config.rotation_grace_ms);
        is_replaced && self.ended_ago_ms(error).is_some_and(|ago_ms| ago_ms < grace_ms)
    }

    /// Returns how many milliseconds ago the session was revoked or its ID rotated, by the responding node's
    /// clock. Returns `None` if the error has no timestamp.
    fn ended_ago_ms(&self, error: &Error) -> Option<u64> {
        let metadata = &error.details()?.metadata;
        let told = |name: &str| metadata.get(name)?.parse::<u64>().ok();
        let ended_at_ms = told("rotated_at_ms").or_else(|| told("revoked_at_ms"))?;
        // Nodes of earlier releases do not report their current time.
        let now_ms = told("answered_at_ms").unwrap_or_else(|| self.client.nodes_clock().now_ms());
        Some(now_ms.saturating_sub(ended_at_ms))
    }

    /// Creates a session with a node-generated ID and the configured timeouts.
    pub(super) async fn create(&self, changes: Changes, level: WriteLevel) -> Result<Live, Error> {
        let call = at_level!(self.client.create(&self.config.namespace).changes(changes), level);
        let call = match self.config.idle_timeout_ms {
            Some(timeout_ms) => call.idle_timeout_ms(timeout_ms),
            None => call,
        };
        let call = match self.config.absolute_timeout_ms {
            Some(timeout_ms) => call.absolute_timeout_ms(timeout_ms),
            None => call,
        };
        let Created { id, session, token, .. } = call.await?;
        Ok(Live { id, token, session, id_replaced: false })
    }

    /// Updates and touches a session that this request has read. The causal token makes a replica that has
    /// not received the session wait for it, instead of reporting it as unknown.
    pub(super) async fn update(&self, content: &Content, changes: Changes) -> Result<CausalToken, Error> {
        let call = self.client.update(&self.config.namespace, &content.id, changes).touch();
        let Updated { token, .. } = at_level!(call.after(&content.token), self.config.save).await?;
        Ok(token)
    }

    /// Extends a session's idle timeout. Gives up after `token_wait_ms`, because the next request will try
    /// again.
    pub(super) async fn touch(&self, content: &Content) -> Result<(), Error> {
        let call = self.client.touch(&self.config.namespace, &content.id).after(&content.token);
        call.timeout_ms(self.config.token_wait_ms).await.map(drop)
    }

    /// Revokes a session at logout. Succeeds if the session has already ended.
    pub(super) async fn log_out(&self, content: &Content) -> Result<(), Error> {
        match self.revoke(content, LOGOUT).await {
            Err(Error::NotFound | Error::Revoked(_)) => Ok(()),
            outcome => outcome,
        }
    }

    /// Revokes the session of an additional cookie, if that session is live. An unreadable session is
    /// skipped, because the user was not using it either.
    pub(super) async fn log_out_if_live(&self, content: &Content) -> Result<(), Error> {
        match self.find(content).await {
            Ok(Found::Live(_)) => self.log_out(content).await,
            Ok(Found::Over(_)) | Err(_) => Ok(()),
        }
    }

    /// Rotates a session's ID and applies a login in one atomic write. The old ID becomes invalid
    /// immediately.
    pub(super) async fn rotate_at_login(&self, old: &Content, changes: Changes) -> Result<Rotated, Error> {
        let call = self.client.rotate(&self.config.namespace, &old.id).changes(changes).touch();
        at_level!(call.after(&old.token), self.config.login).return_session().await
    }

    /// Rotates a session's ID and applies changes in one atomic write. The old ID stays valid for the grace
    /// period.
    pub(super) async fn rotate(&self, old: &Content, changes: Changes) -> Result<Rotated, Error> {
        let call = self.client.rotate(&self.config.namespace, &old.id).changes(changes).touch();
        at_level!(call.after(&old.token), self.config.save).grace_ms(self.config.rotation_grace_ms).await
    }

    /// Creates a session for a login, and revokes `old`, the session of the previous principal, if there is
    /// one. Returns the new session only once `old` has ended.
    pub(super) async fn replace(&self, old: Option<&Content>, changes: Changes) -> Result<Live, Error> {
        let new = self.create(changes, self.config.login).await?;
        let Some(old) = old else { return Ok(new) };
        match self.revoke(old, REPLACED).await {
            // A partial success is enough, because a revocation is permanent once any replica has applied it.
            Ok(()) | Err(Error::Partial(_)) => Ok(new),
            Err(error) if error.is_gone() => Ok(new),
            Err(error) => {
                let unused = Content { id: new.id, token: new.token };
                // If this also fails, the session simply expires. Its ID was never sent to the browser.
                let _ = self.revoke(&unused, UNUSED).await;
                Err(error)
            }
        }
    }

    async fn revoke(&self, content: &Content, reason: &str) -> Result<(), Error> {
        let call = self.client.revoke(&self.config.namespace, &content.id, reason).after(&content.token);
        at_level!(call, self.config.logout).await.map(drop)
    }
}

/// Returns true if a read that failed with a causal token might succeed without waiting for that token.
fn may_come_late(error: &Error) -> bool {
    matches!(error, Error::NotYet(_) | Error::DeadlineExceeded) || error.is_retryable()
}
