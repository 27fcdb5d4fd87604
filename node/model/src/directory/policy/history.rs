//! What a namespace's past logouts and policies mean for its sessions.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::BTreeMap;

use super::{
    NAMESPACE_LOGOUT_TIME_ATTRIBUTE, NamespacePolicy, encode_setting, highest_setting, parse_setting,
};
use crate::command::Changes;
use crate::directory::{SessionLimitAction, SessionListEntry};
use crate::session::{LiveSessionBody, RedisKeyGeneration, Session, SessionView};
use crate::step::RENEWALS_PER_IDLE_TIMEOUT_MAX;

/// The reason in the tombstone of a session that a tightened policy has expired.
pub const POLICY_TIMEOUT_REASON: &str = "policy_timeout";

const LOGGED_OUT_BEFORE: &str = "logged_out_before_ms";
pub(super) const EXPIRED_IF_CREATED_BEFORE: &str = "expired_if_created_before_ms";
pub(super) const EXPIRED_IF_USED_BEFORE: &str = "expired_if_used_before_ms";
const IDLE_TIGHTENED_AT: &str = "idle_tightened_at_ms";
/// Followed by a region's name.
const IDLE_ENFORCED_SINCE: &str = "idle_enforced_since_ms.";

/// The parts of a policy's record that `policy set` never resets. Times are in milliseconds since the Unix epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PolicyHistory {
    /// The cutoff of the last namespace logout. [`NamespacePolicy::ended_before_ms`] also covers `FLUSHDB`, after
    /// which a Redis key may be written again.
    pub logged_out_before_ms: u64,
    /// When the session limit was last written.
    limit_set_at_ms: u64,
    expired_if_created_before_ms: u64,
    expired_if_used_before_ms: u64,
    idle_tightened_at_ms: u64,
    /// When each region began to write touches often enough for the tightened idle timeout.
    idle_enforced_since_ms: BTreeMap<String, u64>,
}

impl PolicyHistory {
    /// Reads the history from a policy's record.
    #[must_use]
    pub fn from_record(record: &Session) -> Self {
        let Some(body) = record.body() else { return Self::default() };
        let read = |name: &str| highest_setting(body, name).unwrap_or(0);
        let regions = body
            .attributes
            .keys()
            .filter_map(|name| Some((name.strip_prefix(IDLE_ENFORCED_SINCE)?.to_owned(), read(name))));
        let limit = body.attributes.get("sessions_max").and_then(|it| it.winner());
        Self {
            logged_out_before_ms: read(LOGGED_OUT_BEFORE),
            limit_set_at_ms: limit.map_or(0, |write| write.timestamp().wall_ms()),
            expired_if_created_before_ms: read(EXPIRED_IF_CREATED_BEFORE),
            expired_if_used_before_ms: read(EXPIRED_IF_USED_BEFORE),
            idle_tightened_at_ms: read(IDLE_TIGHTENED_AT),
            idle_enforced_since_ms: regions.collect(),
        }
    }

    /// Returns the changes for a namespace logout, which ends all sessions created before `before_ms`.
    #[must_use]
    pub fn changes_to_log_out(before_ms: u64) -> Changes {
        let mut changes = NamespacePolicy::changes_to_log_out_all_sessions(before_ms);
        changes.set_attributes.push((LOGGED_OUT_BEFORE.into(), encode_setting(before_ms)));
        changes
    }

    /// Returns the changes that replace the policy `old` with `new`. Sessions that `old` has expired stay expired.
    #[must_use]
    pub fn changes_to_replace(&self, old: &NamespacePolicy, new: &NamespacePolicy, now_ms: u64) -> Changes {
        let mut changes = new.to_stored_record_changes();
        let mut raise = |name: &str, stored_ms: u64, value_ms: u64| {
            if value_ms > stored_ms {
                changes.set_attributes.push((name.into(), encode_setting(value_ms)));
            }
        };
        let cutoff_ms = |timeout_ms: Option<u64>| timeout_ms.map_or(0, |ms| (now_ms + 1).saturating_sub(ms));
        if old.tighten_at_once == Some(1) {
            raise(
                EXPIRED_IF_CREATED_BEFORE,
                self.expired_if_created_before_ms,
                cutoff_ms(old.absolute_timeout_ms),
            );
            raise(EXPIRED_IF_USED_BEFORE, self.expired_if_used_before_ms, cutoff_ms(old.idle_timeout_ms));
        }
        // This ignores `tighten_at_once`, as touches do, because a concurrent change may set it.
        if new.idle_timeout_ms.unwrap_or(u64::MAX) < old.idle_timeout_ms.unwrap_or(u64::MAX) {
            // Exceed all reports, so that each region reports again.
            let last_report_ms = self.idle_enforced_since_ms.values().copied().max().unwrap_or(0);
            raise(IDLE_TIGHTENED_AT, self.idle_tightened_at_ms, now_ms.max(last_report_ms + 1));
        }
        changes
    }

    /// Returns the changes with which `region` reports that it has the tightened idle timeout, unless it already did.
    #[must_use]
    pub fn changes_to_report_enforcement(&self, region: &str, now_ms: u64) -> Option<Changes> {
        (self.enforced_since_ms([region]) == u64::MAX).then(|| {
            let since = encode_setting(now_ms.max(self.idle_tightened_at_ms));
            Changes {
                set_attributes: vec![(format!("{IDLE_ENFORCED_SINCE}{region}").into(), since)],
                ..Changes::default()
            }
        })
    }

    /// Returns since when all `regions` have had the tightened idle timeout, or `u64::MAX` if one may lack it.
    pub fn enforced_since_ms<'a>(&self, regions: impl IntoIterator<Item = &'a str>) -> u64 {
        let since_ms = |region| match self.idle_enforced_since_ms.get(region).copied().unwrap_or(0) {
            since_ms if since_ms < self.idle_tightened_at_ms => u64::MAX,
            since_ms => since_ms,
        };
        regions.into_iter().map(since_ms).max().unwrap_or(0)
    }

    /// Unstable. Returns when the session limit was last written.
    #[doc(hidden)]
    #[must_use]
    pub fn limit_set_at_ms(&self) -> u64 {
        self.limit_set_at_ms
    }

    /// Reorders a principal's sessions, so that those that the session limit keeps come first. If the policy rejects
    /// excess logins, those that were accepted concurrently must not displace an existing session.
    pub fn rank_for_session_limit(&self, policy: &NamespacePolicy, newest_first: &mut [SessionListEntry]) {
        if policy.session_limit_action() == SessionLimitAction::Refuse {
            let accepted_count = newest_first.partition_point(|it| it.login_ms > self.limit_set_at_ms);
            newest_first[..accepted_count].reverse();
            newest_first.rotate_left(accepted_count);
        }
    }

    /// Returns whether `policy` or an earlier one can expire sessions before their own deadlines.
    #[must_use]
    pub fn may_expire_sessions(&self, policy: &NamespacePolicy) -> bool {
        policy.tighten_at_once == Some(1)
            || self.expired_if_created_before_ms > 0
            || self.expired_if_used_before_ms > 0
    }

    /// Returns when `policy` or an earlier one expires a session whose last recorded touch is at `last_seen_ms`.
    pub fn expiry_ms(
        &self,
        policy: &NamespacePolicy,
        session: &SessionView<'_>,
        last_seen_ms: u64,
        enforced_since_ms: impl FnOnce() -> u64,
    ) -> Option<u64> {
        if !self.may_expire_sessions(policy) {
            return None;
        }
        // Until a region had the policy, it skipped touches by the session's own timeout. The session may therefore
        // have been used after its last recorded touch. Redis commands never skip one.
        let own_timeout_ms = session.idle_timeout_ms();
        let may_have_skipped = session.redis_key_generation() == RedisKeyGeneration::NONE
            && policy.idle_timeout_ms != Some(own_timeout_ms);
        let mut last_use_ms = last_seen_ms;
        if may_have_skipped {
            let latest_skip_ms = last_seen_ms.saturating_add(own_timeout_ms / RENEWALS_PER_IDLE_TIMEOUT_MAX);
            last_use_ms = enforced_since_ms().clamp(last_seen_ms, latest_skip_ms);
        }
        let created_ms = session.created().wall_ms();
        if created_ms < self.expired_if_created_before_ms || last_use_ms < self.expired_if_used_before_ms {
            return Some(0);
        }
        policy.expiry_of_existing_session_ms(created_ms, last_use_ms)
    }
}

/// Moves the times in a policy's writes that are dated after `limit_ms` back by each write's lead over `now_ms`. A cutoff
/// in the future would end every new session until then.
pub(crate) fn redate_cutoffs(body: &mut LiveSessionBody, limit_ms: u64, now_ms: u64) {
    let times = [
        NAMESPACE_LOGOUT_TIME_ATTRIBUTE,
        LOGGED_OUT_BEFORE,
        EXPIRED_IF_CREATED_BEFORE,
        EXPIRED_IF_USED_BEFORE,
        IDLE_TIGHTENED_AT,
        IDLE_ENFORCED_SINCE,
    ];
    let registers =
        body.attributes.iter_mut().filter(|(name, _)| times.iter().any(|it| name.starts_with(it)));
    for write in registers.flat_map(|(_, register)| register.writes_mut()) {
        let Some(time_ms) = write.value.as_ref().and_then(parse_setting) else { continue };
        let written_ms = write.timestamp().wall_ms();
        if written_ms > limit_ms {
            let lead_ms = written_ms - now_ms;
            write.value = Some(encode_setting(time_ms.saturating_sub(lead_ms)));
        }
    }
}
