//! The admission workload: sessions that come from a previous store or a backup, and the logouts that race with them.
//!
//! Each race is a store switch in its own namespace. Sessions with and without a login proof are adopted
//! repeatedly at several nodes, and two exports are restored in either order. The races include no OIDC
//! logouts, Redis keys or backup files.

use super::NodeId;

/// The only node of the cluster that the simulated one has replaced. The two share nothing but their keys.
pub(crate) const PREVIOUS_CLUSTER: NodeId = NodeId(u16::MAX);

/// Where a session's user logged in.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum LoginSource {
    /// In Sojourn.
    Native,
    /// In the previous store, with a login proof.
    Proven,
    /// In the previous store, at an unknown time.
    Unproven,
    /// Like `Unproven`, but stale writes keep changing the user of the previous store's copy.
    Contested,
}

/// A session of one race, as a request presents it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct RaceSession {
    pub(crate) number: u8,
    /// `None` for an anonymous session.
    pub(crate) user: Option<u8>,
    pub(crate) source: LoginSource,
}

impl RaceSession {
    /// Returns whether the session starts with a `LogIn` step.
    pub(crate) fn has_login_step(self) -> bool {
        matches!(self.source, LoginSource::Native | LoginSource::Proven)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Logout {
    Revoke(RaceSession),
    Global { user: u8 },
    OtherDevices { user: u8, kept: RaceSession },
    Erasure { user: u8 },
    Namespace,
}

impl Logout {
    /// Returns whether the logout ends `session`, provided that its login came first.
    pub(crate) fn targets(self, session: RaceSession) -> bool {
        match self {
            Self::Revoke(revoked) => revoked.number == session.number,
            Self::Global { user } | Self::Erasure { user } => session.user == Some(user),
            Self::OtherDevices { user, kept } => session.user == Some(user) && kept.number != session.number,
            Self::Namespace => true,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum AdmissionAction {
    /// `Create` for a native session, and `IssueLoginProof` for a proven one.
    LogIn(RaceSession),
    Get(RaceSession),
    Check(RaceSession),
    Adopt(RaceSession),
    LogOut(Logout),
    Export {
        backup: u8,
    },
    Restore {
        backup: u8,
    },
}

impl AdmissionAction {
    /// Returns the session whose state the response reports.
    pub(crate) fn session(self) -> Option<RaceSession> {
        match self {
            Self::LogIn(session) | Self::Get(session) | Self::Check(session) | Self::Adopt(session) => {
                Some(session)
            }
            Self::LogOut(_) | Self::Export { .. } | Self::Restore { .. } => None,
        }
    }

    /// Returns whether the action asks a node to store `session`.
    pub(crate) fn stores(self, session: RaceSession) -> bool {
        self == Self::Adopt(session) || self == Self::LogIn(session) && session.source == LoginSource::Native
    }
}

/// One request. It is sent on time even if earlier ones are still in flight.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AdmissionStep {
    /// The start time, in milliseconds after the workload and fault injection begin.
    pub(crate) at_ms: u64,
    pub(crate) node: NodeId,
    pub(crate) action: AdmissionAction,
}

/// One store switch with its backups and logouts. Each race has its own namespace, because a single logout ends all
/// unproven sessions of its user or namespace, and would leave nothing for later races to check.
#[derive(Debug, Default)]
pub(crate) struct AdmissionRace {
    pub(crate) number: usize,
    /// When adoption begins, on the same scale as `AdmissionStep::at_ms`.
    pub(crate) switch_at_ms: u64,
    pub(crate) sessions: Vec<RaceSession>,
    pub(crate) steps: Vec<AdmissionStep>,
}
