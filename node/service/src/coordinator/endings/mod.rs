//! Makes endings final. A logout or a policy only decides that sessions end, by fields that can still change.
//! A node therefore writes a session's tombstone before it reports the ending, and `background` covers the
//! sessions that nobody reads.

mod background;
mod duplicates;
mod renamed_keys;
mod rules;
mod scan_progress;
mod status;
mod tombstone;

use std::sync::Arc;

use bytes::Bytes;
use sojourn_base::status::{Failure, REVOKE_REASON_NAMESPACE_LOGOUT};
use sojourn_model::directory::SessionEndCause;
use sojourn_model::directory::policy::history::POLICY_TIMEOUT_REASON;
use sojourn_model::directory::provider_logout::PROVIDER_LOGOUT_REASON;
use sojourn_model::internal::erasure::ERASURE_REASON;
use sojourn_model::session::identity::LOGIN_CONFLICT_REASON;
use sojourn_model::session::{Key, SessionView};

pub(crate) use self::renamed_keys::RedisLoginId;
pub(super) use self::rules::CheckedSession;
pub(crate) use self::tombstone::EndedKeyListener;
use super::principals::{DisplacedSessions, PrincipalName};
use super::progress::{LoadedRecords, WaitResult};
use super::{AttemptError, AttemptResult, Deadline, DenialReason, RequestCoordinator, WaitReason};

pub(super) const GLOBAL_LOGOUT_REASON: &str = "everywhere";
pub(super) const SESSION_LIMIT_REASON: &str = "sessions_max";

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

impl Ending {
    fn reason(&self) -> &str {
        match self {
            Self::LoginConflict => LOGIN_CONFLICT_REASON,
            Self::NamespaceLogout => REVOKE_REASON_NAMESPACE_LOGOUT,
            Self::PolicyTimeout => POLICY_TIMEOUT_REASON,
            Self::ProviderLogout => PROVIDER_LOGOUT_REASON,
            Self::Marker(reason) => reason,
            Self::AnotherIdWasKept => GLOBAL_LOGOUT_REASON,
            Self::Principal(cause) => reason_for_cause(cause),
        }
    }

    /// Returns whether a write to the session could hide this ending.
    fn depends_on_login(&self) -> bool {
        matches!(self, Self::LoginConflict | Self::ProviderLogout | Self::Principal(_))
    }

    fn into_denial(self) -> DenialReason {
        match self {
            Self::NamespaceLogout => DenialReason::NamespaceRevoked,
            Self::PolicyTimeout => DenialReason::Expired,
            Self::Principal(cause) => DenialReason::RevokedViaPrincipalRecord(cause),
            other => DenialReason::RevokedViaPrincipalRecord(SessionEndCause::ByName {
                reason: other.reason().into(),
            }),
        }
    }

    /// Returns the denial to report, or `MustWait` until the session has its tombstone.
    #[cold]
    pub(super) fn try_report(
        self,
        key: Key,
        view: &SessionView<'_>,
        loaded: &LoadedRecords,
    ) -> AttemptResult<DenialReason> {
        if self == Self::AnotherIdWasKept {
            return Ok(DenialReason::for_replaced_id(view.rotations()));
        }
        // A node without partitions can write nothing, so it leaves the tombstone to the replicas.
        if !loaded.ignores_local_copies {
            let step = || Step::Tombstone { key, record: view.record().clone(), ending: self.clone() };
            loaded.ending.tombstone.result_or_must_wait_error(|| step().into())?;
        }
        Ok(self.into_denial())
    }
}

pub(super) fn reason_for_cause(cause: &SessionEndCause) -> &str {
    match cause {
        SessionEndCause::Everywhere => GLOBAL_LOGOUT_REASON,
        SessionEndCause::ByName { reason } => reason,
        SessionEndCause::BySessionsMax => SESSION_LIMIT_REASON,
    }
}

/// Returns whether nodes give `reason` to the tombstones that they write for a logout of many sessions, or a limit.
#[must_use]
pub fn is_reason_of_indirect_logout(reason: &str) -> bool {
    [
        GLOBAL_LOGOUT_REASON,
        ERASURE_REASON,
        SESSION_LIMIT_REASON,
        REVOKE_REASON_NAMESPACE_LOGOUT,
        PROVIDER_LOGOUT_REASON,
    ]
    .contains(&reason)
}

/// The writes that must precede the verdict on a session.
pub struct PendingEnding(Step);

impl PendingEnding {
    /// Returns whether the session has probably ended. Otherwise, the step only has to find out.
    pub(super) fn is_likely(&self) -> bool {
        !matches!(self.0, Step::EnforceLimit { sharded_session: Some(_), .. })
    }
}

enum Step {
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

impl From<Step> for WaitReason {
    fn from(step: Step) -> Self {
        Self::SessionEviction(Box::new(PendingEnding(step)))
    }
}

/// The results of one request's [`PendingEnding`]s.
#[derive(Default)]
pub(super) struct EndingProgress {
    tombstone: WaitResult,
    renamed_keys: WaitResult,
    evicted_sessions: WaitResult<Vec<Key>>,
    displaced_sessions: WaitResult,
}

impl EndingProgress {
    pub(super) fn has_tombstone(&self) -> bool {
        self.tombstone.is_finished()
    }

    /// Returns `MustWait` until the sessions have been evicted.
    pub(super) fn try_evict(&self, displaced: &DisplacedSessions) -> AttemptResult<()> {
        let step = || Step::EvictDisplaced(displaced.clone()).into();
        self.displaced_sessions.result_or_must_wait_error(step).copied()
    }
}

impl RequestCoordinator {
    pub(super) async fn finalize_ending(
        &self,
        pending: PendingEnding,
        loaded: &mut LoadedRecords,
        deadline: Deadline,
    ) {
        match pending.0 {
            Step::Tombstone { key, record, ending } => {
                loaded
                    .ending
                    .tombstone
                    .set_result(self.persist_ending(key, &record, &ending, deadline).await);
            }
            Step::EndRenamedKeys { key, record } => {
                self.end_renamed_keys(key, &record).await;
                loaded.ending.renamed_keys.set_result(Ok(()));
            }
            Step::EnforceLimit { namespace, principal, sharded_session } => {
                let name = PrincipalName { namespace: &namespace, principal: &principal };
                loaded.ending.evicted_sessions.set_result(match sharded_session {
                    Some(key) => Box::pin(self.enforce_limit_on_sharded_session(name, key, deadline)).await,
                    None => Box::pin(self.enforce_session_limit(name, deadline)).await,
                });
            }
            Step::EvictDisplaced(displaced) => {
                self.evict_displaced_sessions(displaced, deadline).await;
                loaded.ending.displaced_sessions.set_result(Ok(()));
            }
        }
        loaded.clear();
    }

    /// Returns the first write that checking a session would make, without making it.
    async fn find_pending_step(
        &self,
        key: Key,
        record: &Bytes,
        now_ms: u64,
    ) -> Result<Option<Step>, Failure> {
        self.run_request_with_default_deadline(|progress| {
            match self.try_check_session_validity(key, record, now_ms, progress) {
                Err(AttemptError::MustWait(WaitReason::SessionEviction(pending))) => Ok(Some(pending.0)),
                verdict => verdict.map(|_| None),
            }
        })
        .await
    }
}
