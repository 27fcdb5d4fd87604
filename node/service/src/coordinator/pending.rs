//! Describes the work that an attempt leaves to the driver. A `WaitReason` carries one of these types.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use sojourn_model::command::Command;
use sojourn_model::directory::SessionEndCause;
use sojourn_model::directory::SessionListEntry;
use sojourn_model::session::{Key, VersionVector};
use sojourn_replication::Consistency;
use sojourn_storage::engine::{CommittedWrite, ExecuteOptions};

use super::RequestedSession;
use super::principals::PrincipalName;
use super::write_plan::WritePlan;

/// A command that the engine could not commit without waiting, with everything needed to commit it on the
/// slow path.
pub struct PendingCommit {
    pub(super) target_session: RequestedSession,
    pub(super) command: Command,
    pub(super) options: ExecuteOptions,
    pub(super) causal_token: Bytes,
}

/// A committed write that is waiting for confirmations from other replicas.
pub struct PendingConfirmation {
    pub(super) target_session: RequestedSession,
    pub(super) committed_write: CommittedWrite,
    pub(super) consistency: Consistency,
}

/// The names of the regions that must apply a revocation before the response is sent.
pub struct RegionsToConfirmRevocation(pub(super) BTreeSet<String>);

/// A login that must be added to its principal's session list before the session is written.
pub struct PendingLogin {
    pub(super) namespace: String,
    pub(super) target_session: RequestedSession,
    pub(super) device_name: String,
    /// The session's absolute deadline, in milliseconds since the Unix epoch.
    pub(super) absolute_deadline_ms: u64,
    pub(super) command: Command,
    pub(super) execute_options: ExecuteOptions,
}

impl PendingLogin {
    pub(super) fn new(namespace: &str, plan: &WritePlan<'_>) -> Box<Self> {
        Box::new(Self {
            namespace: namespace.to_owned(),
            target_session: plan.target_session,
            device_name: plan.device_name.to_owned(),
            absolute_deadline_ms: plan.state_before_write.absolute_deadline_ms,
            command: Command::clone(&plan.command),
            execute_options: plan.resolved_options.to_execute_options(plan.target_session),
        })
    }
}

/// A login that is in its principal's session list, and has not been written yet.
#[derive(Default)]
pub(super) struct ListedLogin {
    /// The user's global logouts so far. They precede this login, so they must not revoke the session.
    pub(super) seen_logouts: VersionVector,
    pub(super) displaced: Option<DisplacedSessions>,
}

/// Identifies a session's entry in its principal's session list.
pub struct SessionListEntryId {
    pub(super) namespace: String,
    pub(super) principal: String,
    pub(super) session_key: Key,
}

impl SessionListEntryId {
    pub(super) fn name(&self) -> PrincipalName<'_> {
        PrincipalName { namespace: &self.namespace, principal: &self.principal }
    }

    pub(super) fn new(namespace: &str, principal: &str, session_key: Key) -> Box<Self> {
        Box::new(Self { namespace: namespace.to_owned(), principal: principal.to_owned(), session_key })
    }
}

/// The sessions that make room for a login. They end only after it is written, because it may still be rejected.
#[derive(Clone)]
#[must_use]
pub(crate) struct DisplacedSessions {
    pub(super) namespace: String,
    pub(super) principal: String,
    pub(super) entries: Vec<SessionListEntry>,
}

/// Why a session whose record is still live has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    LoginConflict,
    NamespaceLogout,
    PolicyTimeout,
    ProviderLogout,
    /// An end marker with this reason names the session.
    Marker(Arc<str>),
    Principal(SessionEndCause),
    /// A global logout has ended only the presented ID, so the session gets no tombstone.
    AnotherIdWasKept,
}

/// The writes that must precede the verdict on a session.
pub struct PendingEnding(pub(super) Step);

impl PendingEnding {
    /// Returns whether the session has probably ended. Otherwise, the step only has to find out.
    pub(super) fn is_likely(&self) -> bool {
        !matches!(self.0, Step::EnforceLimit { sharded_session: Some(_), .. })
    }
}

pub(super) enum Step {
    Tombstone {
        key: Key,
        record: Bytes,
        ending: Ending,
    },
    EndRenamedKeys {
        key: Key,
        record: Bytes,
    },
    /// The session seems to exceed its principal's limit, but newer sessions may have ended.
    EnforceLimit {
        namespace: String,
        principal: String,
        /// Set instead if the global list lacks the session, whose login may precede the limit.
        sharded_session: Option<Key>,
    },
    EvictDisplaced(DisplacedSessions),
}
