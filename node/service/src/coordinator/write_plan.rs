//! A write that has passed its checks, which a request keeps between its attempts.

use std::borrow::Cow;

use bytes::Bytes;
use sojourn_model::command::Command;

use super::{RequestedSession, ResolvedWriteOptions};

/// A write that has passed its validity checks and is ready to commit.
///
/// A request that must wait is run again later, and reuses this plan. Repeating the checks would be wrong,
/// because the first run may already have applied the write.
pub(super) struct WritePlan<'a> {
    pub(super) target_session: RequestedSession,
    pub(super) command: Cow<'a, Command>,
    pub(super) resolved_options: ResolvedWriteOptions,
    /// The device name, if the command includes a login. Empty if unknown.
    pub(super) device_name: &'a str,
    pub(super) state_before_write: StateBeforeWrite,
}

/// The session's principal and absolute deadline before a write. A login or revocation needs them to update
/// the principals' session lists.
#[derive(Default)]
pub(super) struct StateBeforeWrite {
    /// The principal (user) who was logged in before the write. To avoid an allocation, this is left as
    /// `None` on the fast path, where a write never changes the login.
    pub(super) principal: Option<String>,
    /// The session's absolute deadline, in milliseconds since the Unix epoch.
    pub(super) absolute_deadline_ms: u64,
    /// The record that a revocation replaces, if it has a login.
    pub(super) revoked_record: Option<Bytes>,
}

/// Returns the name of the principal that a command logs in. Returns an empty name for a logout, and `None`
/// if the command does not change the login.
pub(super) fn login_principal_of_command(command: &Command) -> Option<&str> {
    command.changes()?.set_auth.as_ref().map(|auth| &*auth.principal)
}
