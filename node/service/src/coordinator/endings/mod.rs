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

use bytes::Bytes;
use sojourn_base::status::{Failure, REVOKE_REASON_NAMESPACE_LOGOUT};
use sojourn_model::directory::SessionEndCause;
use sojourn_model::directory::policy::history::POLICY_TIMEOUT_REASON;
use sojourn_model::directory::provider_logout::PROVIDER_LOGOUT_REASON;
use sojourn_model::session::identity::LOGIN_CONFLICT_REASON;
use sojourn_model::session::{Key, SessionView};
use sojourn_storage::engine::Engine;

pub(crate) use self::renamed_keys::RedisLoginId;
pub(super) use self::rules::CheckedSession;
pub(crate) use self::tombstone::EndedKeyListener;
use super::end_reasons::{GLOBAL_LOGOUT_REASON, reason_for_cause};
use super::pending::{Ending, PendingEnding, Step};
use super::principals::PrincipalName;
use super::progress::LoadedRecords;
use super::{AttemptError, AttemptResult, Deadline, DenialReason, RequestCoordinator, WaitReason};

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

impl From<Step> for WaitReason {
    fn from(step: Step) -> Self {
        Self::SessionEviction(Box::new(PendingEnding(step)))
    }
}

/// Finds out whether a logout, a limit or a policy has ended a session, and writes its tombstone.
#[derive(Clone, Copy)]
pub struct Endings<'c> {
    coordinator: &'c RequestCoordinator,
    engine: &'c Engine,
}

impl RequestCoordinator {
    /// Unstable.
    #[doc(hidden)]
    pub fn endings(&self) -> Endings<'_> {
        Endings { coordinator: self, engine: &self.engine }
    }
}

impl Endings<'_> {
    pub(super) async fn finalize_ending(
        self,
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
                    Some(key) => {
                        Box::pin(
                            self.coordinator
                                .principals()
                                .enforce_limit_on_sharded_session(name, key, deadline),
                        )
                        .await
                    }
                    None => {
                        Box::pin(self.coordinator.principals().enforce_session_limit(name, deadline)).await
                    }
                });
            }
            Step::EvictDisplaced(displaced) => {
                self.coordinator.principals().evict_displaced_sessions(displaced, deadline).await;
                loaded.ending.displaced_sessions.set_result(Ok(()));
            }
        }
        loaded.clear();
    }

    /// Returns the first write that checking a session would make, without making it.
    async fn find_pending_step(self, key: Key, record: &Bytes, now_ms: u64) -> Result<Option<Step>, Failure> {
        self.coordinator
            .run_request_with_default_deadline(|progress| {
                match self.coordinator.try_check_session_validity(key, record, now_ms, progress) {
                    Err(AttemptError::MustWait(WaitReason::SessionEviction(pending))) => Ok(Some(pending.0)),
                    verdict => verdict.map(|_| None),
                }
            })
            .await
    }
}
