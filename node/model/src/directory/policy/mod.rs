//! Namespace policies: the timeouts, limits and default consistency levels of a namespace's sessions.
//!
//! Each setting is a separate attribute of the policy record, so concurrent changes to different settings are
//! all kept. A session normally keeps the timeouts that it was created with. If `tighten_at_once` is set,
//! shorter timeouts also apply to existing sessions.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::sync::Arc;

use crate::command::{Changes, Create};
use crate::session::durations::{HOUR_MS, MINUTE_MS};
use crate::session::{
    Dot, Key, LiveSessionBody, Register, Session, SessionFieldName, SessionLimits, Value, ValueKind,
};

#[doc(hidden)]
pub use crate::compat::directory_policy::*;

/// The record type name for namespace policies. It is hashed into each policy's storage key, so that the key
/// cannot collide with those of other record types.
const POLICY_RECORD_KIND: &str = "policy";

/// The action to take when a login would exceed a principal's session limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SessionLimitAction {
    /// End the principal's oldest session.
    #[default]
    EndOldest,
    /// Reject the login.
    Refuse,
}

/// A namespace's settings. A setting that is `None` falls back to the node's configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NamespacePolicy {
    /// The number of times that the policy's settings have been written.
    pub version: u64,
    /// The time at which all sessions of the namespace were last logged out, in milliseconds since the Unix
    /// epoch. Sessions created before that time are invalid.
    ///
    /// Unlike the settings, this field is changed only by [`Self::changes_to_log_out_all_sessions`].
    pub ended_before_ms: u64,
    /// Whether an OpenID Connect provider has ever sent a logout for this namespace. Until then, requests skip
    /// the search for such logouts. Only [`Self::changes_to_enable_provider_logouts`] sets it.
    pub has_provider_logouts: bool,
    /// The session attributes that become claims of access tokens. Saving a policy in which this is `None`
    /// keeps the stored list.
    pub token_claims: Option<Vec<String>>,
    /// The idle timeout in milliseconds. It is both the default and the longest that a client may request.
    pub idle_timeout_ms: Option<u64>,
    /// The absolute timeout in milliseconds. It is both the default and the longest that a client may
    /// request.
    pub absolute_timeout_ms: Option<u64>,
    /// The maximum number of attributes per session.
    pub attributes_max: Option<u64>,
    /// The maximum size of an attribute value, in bytes.
    pub value_bytes_max: Option<u64>,
    /// The maximum size of an encoded session, in bytes.
    pub session_bytes_max: Option<u64>,
    /// The maximum number of sessions per principal. 0 means unlimited.
    pub sessions_max: Option<u64>,
    /// The action when a login exceeds `sessions_max`: 0 ends the oldest session, and 1 rejects the login.
    pub on_sessions_max: Option<u64>,
    /// Whether applications may supply their own session IDs: 0 for no, 1 for yes.
    pub adopted_ids_allowed: Option<u64>,
    /// Whether the policy's timeouts also apply to existing sessions: 0 for no, 1 for yes.
    pub tighten_at_once: Option<u64>,
    /// The default consistency level of writes, as the number of its gRPC enum value.
    pub write_consistency: Option<u64>,
    /// The default consistency level of reads, as the number of its gRPC enum value.
    pub read_consistency: Option<u64>,
    /// The default durability of writes, as the number of its gRPC enum value.
    pub durability: Option<u64>,
}

/// The error for a policy setting that is out of range.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{field} is {actual}; it must be from {min} to {max}")]
pub struct PolicyError {
    /// The name of the setting.
    pub field: &'static str,
    /// The rejected value.
    pub actual: u64,
    /// The lowest value that the policy setting allows.
    pub min: u64,
    /// The highest value that the policy setting allows.
    pub max: u64,
}

macro_rules! settings {
    ($($field:ident),* $(,)?) => {
        impl NamespacePolicy {
            /// The names of all settings.
            pub const SETTINGS: &[&str] = &[$(stringify!($field)),*];

            /// Returns the name and value of each setting that has a value.
            pub fn settings(&self) -> impl Iterator<Item = (&'static str, u64)> + use<> {
                [$((stringify!($field), self.$field)),*].into_iter().filter_map(|(name, set)| Some((name, set?)))
            }

            /// Sets or clears the setting called `name`. Returns `false` if there is no such setting.
            pub fn set(&mut self, name: &str, value: Option<u64>) -> bool {
                match name {
                    $(stringify!($field) => self.$field = value,)*
                    _ => return false,
                }
                true
            }
        }
    };
}

settings! {
    idle_timeout_ms, absolute_timeout_ms, attributes_max, value_bytes_max, session_bytes_max,
    sessions_max, on_sessions_max, adopted_ids_allowed, tighten_at_once,
    write_consistency, read_consistency, durability,
}

impl NamespacePolicy {
    /// The names of the predefined policies, which follow the assurance levels of NIST SP 800-63B-4, section
    /// 2.
    pub const PRESETS: &[&str] = &["aal1", "aal2", "aal3"];

    /// Derives the key of the record that stores a namespace's policy.
    #[must_use]
    pub fn record_key(secret: &[u8; 32], namespace: &str) -> Key {
        Key::derive_for_cluster_wide_record(secret, POLICY_RECORD_KIND, &[namespace])
    }

    /// Returns a policy with the timeouts of the named preset, or `None` if there is no such preset.
    #[must_use]
    pub fn preset(name: &str) -> Option<Self> {
        let (absolute_ms, idle_ms) = match name {
            "aal1" => (30 * 24 * HOUR_MS, 30 * 24 * HOUR_MS),
            "aal2" => (24 * HOUR_MS, HOUR_MS),
            "aal3" => (12 * HOUR_MS, 15 * MINUTE_MS),
            _ => return None,
        };
        Some(Self {
            idle_timeout_ms: Some(idle_ms),
            absolute_timeout_ms: Some(absolute_ms),
            ..Self::default()
        })
    }

    /// Reads a policy from its record.
    #[must_use]
    pub fn from_record(record: &Session) -> Self {
        let mut policy = Self::default();
        let Some(body) = record.body() else { return policy };
        for (name, register) in &body.attributes {
            policy.set(name, decode_setting(register));
        }
        policy.ended_before_ms = highest_setting(body, NAMESPACE_LOGOUT_TIME_ATTRIBUTE).unwrap_or(0);
        policy.has_provider_logouts = body.attributes.contains_key(PROVIDER_LOGOUTS_ATTRIBUTE);
        let token_claims = body.attributes.get(TOKEN_CLAIMS_ATTRIBUTE).and_then(Register::value);
        policy.token_claims = token_claims.and_then(|names| serde_json::from_slice(&names.bytes).ok());
        let version =
            body.counters.get(POLICY_VERSION_COUNTER_NAME).map_or(0, crate::session::Counter::value);
        policy.version = u64::try_from(version).unwrap_or(0);
        policy
    }

    /// Builds the update that saves this policy in its stored record. The update removes each setting that is
    /// `None`, and increments the policy's version.
    #[must_use]
    pub fn to_stored_record_changes(&self) -> Changes {
        let mut set: Vec<(SessionFieldName, Value)> =
            self.settings().map(|(name, value)| (Arc::from(name), encode_setting(value))).collect();
        if let Some(names) = &self.token_claims {
            let bytes = serde_json::Value::from(names.as_slice()).to_string().into();
            set.push((TOKEN_CLAIMS_ATTRIBUTE.into(), Value { kind: ValueKind::Json, bytes }));
        }
        let is_set = |name: &&&str| self.settings().any(|(set, _)| set == **name);
        let removed = Self::SETTINGS.iter().filter(|name| !is_set(name));
        Changes {
            remove_attributes: removed.map(|name| Arc::from(*name)).collect(),
            set_attributes: set,
            add_counters: vec![(POLICY_VERSION_COUNTER_NAME.into(), 1)],
            ..Changes::default()
        }
    }

    /// Returns the changes for a namespace logout, which ends all sessions created before `before_ms`.
    #[must_use]
    pub fn changes_to_log_out_all_sessions(before_ms: u64) -> Changes {
        Changes {
            set_attributes: vec![(NAMESPACE_LOGOUT_TIME_ATTRIBUTE.into(), encode_setting(before_ms))],
            ..Changes::default()
        }
    }

    /// Returns the changes that set [`Self::has_provider_logouts`].
    #[must_use]
    pub fn changes_to_enable_provider_logouts() -> Changes {
        Changes {
            set_attributes: vec![(PROVIDER_LOGOUTS_ATTRIBUTE.into(), encode_setting(1))],
            ..Changes::default()
        }
    }

    /// Returns the names of the session attributes that become claims of access tokens.
    #[must_use]
    pub fn token_claim_names(&self) -> &[String] {
        self.token_claims.as_deref().unwrap_or_default()
    }

    /// If the write with the ID `dot` logged out all sessions of the namespace, returns its time in
    /// milliseconds since the Unix epoch. Otherwise returns `None`.
    pub(super) fn namespace_logout_time_ms(body: &LiveSessionBody, dot: Dot) -> Option<u64> {
        let ended = body.attributes.get(NAMESPACE_LOGOUT_TIME_ATTRIBUTE)?;
        ended.writes().iter().find(|write| write.dot == dot).map(|write| write.hlc >> 16)
    }

    /// Checks each setting against the node's limits.
    ///
    /// # Errors
    /// Returns a [`PolicyError`] for the first setting that is out of range.
    pub fn validate(&self, limits: &SessionLimits) -> Result<(), PolicyError> {
        for (field, actual) in self.settings() {
            let (min, max) = match field {
                "idle_timeout_ms" => (limits.idle_timeout_ms_min, limits.idle_timeout_ms_max),
                "absolute_timeout_ms" => (limits.absolute_timeout_ms_min, limits.absolute_timeout_ms_max),
                "attributes_max" => (0, limits.attributes_max as u64),
                "value_bytes_max" => (1, limits.value_bytes_max as u64),
                "session_bytes_max" => (1_024, limits.session_bytes_max as u64),
                "sessions_max" => (0, SESSIONS_PER_PRINCIPAL_LIMIT_MAX),
                "write_consistency" | "read_consistency" => (1, 4),
                "durability" => (1, 2),
                _ => (0, 1),
            };
            if !(min..=max).contains(&actual) {
                return Err(PolicyError { field, actual, min, max });
            }
        }
        Ok(())
    }

    /// Returns the node's limits with this policy applied. A policy can lower a limit, but never raise it.
    #[must_use]
    pub fn effective_limits(&self, node: &SessionLimits) -> SessionLimits {
        let lower = |node_limit: usize, policy_limit: Option<u64>| {
            policy_limit
                .and_then(|policy_limit| usize::try_from(policy_limit).ok())
                .map_or(node_limit, |policy_limit| node_limit.min(policy_limit))
        };
        let lower_ms = |node_limit: u64, policy_limit: Option<u64>| {
            policy_limit.map_or(node_limit, |policy_limit| node_limit.min(policy_limit))
        };
        SessionLimits {
            attributes_max: lower(node.attributes_max, self.attributes_max),
            value_bytes_max: lower(node.value_bytes_max, self.value_bytes_max),
            session_bytes_max: lower(node.session_bytes_max, self.session_bytes_max),
            idle_timeout_ms_default: self.idle_timeout_ms.unwrap_or(node.idle_timeout_ms_default),
            idle_timeout_ms_max: lower_ms(node.idle_timeout_ms_max, self.idle_timeout_ms),
            absolute_timeout_ms_default: self.absolute_timeout_ms.unwrap_or(node.absolute_timeout_ms_default),
            absolute_timeout_ms_max: lower_ms(node.absolute_timeout_ms_max, self.absolute_timeout_ms),
            ..node.clone()
        }
    }

    /// Returns the maximum number of sessions per principal. 0 means unlimited.
    #[must_use]
    pub fn sessions_max(&self) -> usize {
        self.sessions_max.and_then(|max| usize::try_from(max).ok()).unwrap_or(0)
    }

    /// Returns the action to take when a login exceeds [`Self::sessions_max`].
    #[must_use]
    pub fn session_limit_action(&self) -> SessionLimitAction {
        if self.on_sessions_max == Some(1) {
            SessionLimitAction::Refuse
        } else {
            SessionLimitAction::EndOldest
        }
    }

    /// Returns when an existing session expires under this policy's timeouts, in milliseconds since the Unix
    /// epoch.
    ///
    /// Returns `None` if the policy sets no timeout, or does not apply to existing sessions (see
    /// `tighten_at_once`). Only the session's own timeouts apply in that case.
    #[must_use]
    pub fn expiry_of_existing_session_ms(&self, created_ms: u64, last_seen_ms: u64) -> Option<u64> {
        if self.tighten_at_once != Some(1) {
            return None;
        }
        let timeouts = [(self.absolute_timeout_ms, created_ms), (self.idle_timeout_ms, last_seen_ms)];
        timeouts
            .into_iter()
            .filter_map(|(timeout_ms, from_ms)| Some(from_ms.saturating_add(timeout_ms?)))
            .min()
    }

    /// Returns the command that creates this policy's record, with the longest timeouts that `limits` allows.
    #[must_use]
    pub fn to_create_command(&self, namespace: Arc<str>, limits: &SessionLimits) -> Create {
        Create {
            namespace,
            idle_timeout_ms: limits.idle_timeout_ms_max,
            absolute_timeout_ms: limits.absolute_timeout_ms_max,
            changes: self.to_stored_record_changes(),
        }
    }
}

/// The name of the attribute that stores [`NamespacePolicy::ended_before_ms`].
const NAMESPACE_LOGOUT_TIME_ATTRIBUTE: &str = "ended_before_ms";

/// The name of the attribute that stores [`NamespacePolicy::has_provider_logouts`].
const PROVIDER_LOGOUTS_ATTRIBUTE: &str = "has_provider_logouts";

/// The name of the attribute that stores [`NamespacePolicy::token_claims`], as a JSON array.
const TOKEN_CLAIMS_ATTRIBUTE: &str = "token_claims";

/// The name of the counter that stores the policy's version.
const POLICY_VERSION_COUNTER_NAME: &str = "version";

/// The highest allowed value of [`NamespacePolicy::sessions_max`].
const SESSIONS_PER_PRINCIPAL_LIMIT_MAX: u64 = 1_000;

pub(super) fn encode_setting(value: u64) -> Value {
    Value { kind: ValueKind::Text, bytes: value.to_string().into() }
}

fn decode_setting(register: &Register<Value>) -> Option<u64> {
    parse_setting(register.value()?)
}

/// Reads a cutoff, for which the highest of concurrent values wins, so that no write undoes another's logout.
pub(super) fn highest_setting(body: &LiveSessionBody, name: &str) -> Option<u64> {
    body.attributes.get(name)?.writes().iter().filter_map(|write| parse_setting(write.value.as_ref()?)).max()
}

fn parse_setting(value: &Value) -> Option<u64> {
    std::str::from_utf8(&value.bytes).ok()?.parse().ok()
}

#[doc(hidden)]
pub mod history;
pub(crate) mod imported;
#[cfg(test)]
mod tests;
