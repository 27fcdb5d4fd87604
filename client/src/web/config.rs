//! The configuration of the session layer.

use super::cookie::CookieConfig;
use crate::config::{ConfigError, ensure_field_valid};
use crate::model::{Consistency, Durability};

const CAUSAL_TOKEN_WAIT_MS_MAX: u32 = 60_000;
const ID_ROTATION_GRACE_PERIOD_MS_MAX: u32 = 600_000;

/// The consistency level and durability of a write. A field that is `None` follows the namespace's policy. If
/// the policy does not set it, the defaults are `LocalOne` and `Buffered`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WriteLevel {
    /// How many replicas must have the write before the node responds.
    pub consistency: Option<Consistency>,
    /// Whether the node syncs the write to its disk before or after it responds.
    pub durability: Option<Durability>,
}

/// How the session middleware responds when it cannot save a handler's changes, because the session was
/// revoked, expired or replaced during the request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnEnded {
    /// Replace the handler's response with an empty error response, so that the browser learns that nothing
    /// was saved. The status is 401 after a logout or expiry, and 409 if a login rotated the session ID.
    #[default]
    Refuse,
    /// Send the handler's response unchanged, and add a [`NotSaved`](super::NotSaved) extension to report
    /// that the session changes were not saved.
    PassOn,
}

/// The configuration of the session layer. Every field except `namespace` has a default. Set fields directly.
#[derive(Clone, Debug)]
pub struct SessionConfig {
    /// The namespace to store sessions in: 1 to 64 characters from `[a-z0-9_.-]`.
    pub namespace: String,
    /// The session cookie's settings.
    pub cookie: CookieConfig,
    /// The idle timeout, in milliseconds, at least 1. Default: the value in the namespace's policy, or else
    /// the node's.
    pub idle_timeout_ms: Option<u64>,
    /// The absolute timeout (maximum lifetime), in milliseconds, at least 1. Default: the value in the
    /// namespace's policy, or else the node's.
    pub absolute_timeout_ms: Option<u64>,
    /// How long a session must be idle before a read-only request restarts its idle timeout, as a percentage
    /// of that timeout. This avoids a write for every read. Requests that write always restart the timeout.
    /// Must be 1 to 90. Default: 10, so a session stays valid for at least 90% of its idle timeout after its
    /// last read.
    pub touch_after_percent: u8,
    /// How long a read waits for the user's earlier writes to reach the local region, in milliseconds. The
    /// causal token in the cookie identifies those writes. After this wait, the request uses the state that
    /// the region has. If it does not have the session, the visitor is anonymous. Must be 1 to 60,000.
    /// Default: 500.
    pub token_wait_ms: u32,
    /// The grace period after a session ID changes, in milliseconds. During it, the browser may still send
    /// requests with the old ID. At most 600,000. Default: 60,000.
    ///
    /// Such requests never change the cookie. If the ID changed through periodic rotation
    /// (`rotate_after_ms`), they are served normally. If it changed through a login, they can neither read
    /// nor write the session: see [`WebSession::log_in`](super::WebSession::log_in).
    pub rotation_grace_ms: u32,
    /// Enables periodic ID rotation. Once a session ID is this many milliseconds old, the next request that
    /// uses the session rotates it. Must be greater than `rotation_grace_ms`. A browser that misses the
    /// response with the new ID is logged out when the grace period ends. Default: `None`, so the ID changes
    /// only at login.
    pub rotate_after_ms: Option<u64>,
    /// Whether to send an error instead of the handler's response if the handler changed a session that was
    /// revoked, expired or replaced during the request. Default: [`OnEnded::Refuse`], which sends an error.
    pub on_ended: OnEnded,
    /// The consistency level and durability for saving session changes. Default: those in the namespace's
    /// policy.
    pub save: WriteLevel,
    /// The consistency level and durability for logins. By default, a login is synced to disk, and uses the
    /// consistency level from the namespace's policy. If there is no policy, it uses `LocalOne`, so logins
    /// work as long as one node is up.
    ///
    /// If a login replaces another user's session, that session is revoked with the `logout` settings. The
    /// login succeeds even if too few replicas confirm the revocation, because the revocation keeps
    /// replicating.
    pub login: WriteLevel,
    /// The consistency level and durability for logouts. Default: `LocalQuorum` and `Synced`. An acknowledged
    /// logout then survives the loss of any one node, and users can still log out during a network partition
    /// between regions.
    pub logout: WriteLevel,
}

impl SessionConfig {
    /// Creates a configuration for a namespace, with defaults for all other fields.
    #[must_use]
    pub fn new(namespace: impl Into<String>) -> Self {
        let synced = WriteLevel { durability: Some(Durability::Synced), ..WriteLevel::default() };
        Self {
            namespace: namespace.into(),
            cookie: CookieConfig::default(),
            idle_timeout_ms: None,
            absolute_timeout_ms: None,
            touch_after_percent: 10,
            token_wait_ms: 500,
            rotation_grace_ms: 60_000,
            rotate_after_ms: None,
            on_ended: OnEnded::default(),
            save: WriteLevel::default(),
            login: synced,
            logout: WriteLevel { consistency: Some(Consistency::LocalQuorum), ..synced },
        }
    }

    /// Validates every field.
    ///
    /// # Errors
    /// Returns the first invalid field, with the values that it allows.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_' | b'.' | b'-');
        let namespace_ok = (1..=64).contains(&self.namespace.len()) && self.namespace.bytes().all(allowed);
        ensure_field_valid("namespace", namespace_ok, "must be 1 to 64 characters from [a-z0-9_.-]")?;
        ensure_field_valid("idle_timeout_ms", self.idle_timeout_ms != Some(0), "must be at least 1")?;
        ensure_field_valid("absolute_timeout_ms", self.absolute_timeout_ms != Some(0), "must be at least 1")?;
        let percent_ok = (1..=90).contains(&self.touch_after_percent);
        ensure_field_valid("touch_after_percent", percent_ok, "must be 1 to 90")?;
        let wait_ok = (1..=CAUSAL_TOKEN_WAIT_MS_MAX).contains(&self.token_wait_ms);
        ensure_field_valid("token_wait_ms", wait_ok, "must be 1 to 60000")?;
        let grace_ok = self.rotation_grace_ms <= ID_ROTATION_GRACE_PERIOD_MS_MAX;
        ensure_field_valid("rotation_grace_ms", grace_ok, "must be at most 600000")?;
        let grace_ms = u64::from(self.rotation_grace_ms);
        let rotate_ok = self.rotate_after_ms.is_none_or(|after_ms| after_ms > grace_ms);
        ensure_field_valid("rotate_after_ms", rotate_ok, "must be greater than rotation_grace_ms")?;
        self.cookie.validate()
    }
}
