//! Deprecated names from earlier releases. Each public module re-exports its namesake here.

#![allow(deprecated, reason = "deprecated items refer to each other")]

mod delegates;
mod requests;

pub(crate) mod access {
    use std::path::PathBuf;
    use std::sync::Arc;
    use std::time::Duration;

    use sojourn_base::env::Spawn;
    use sojourn_base::security::PeerIdentity;
    use sojourn_base::status::Failure;

    use crate::access::{
        AccessControl, Caller, Grants, METHOD_ROLES, Role, resolve_method_path, role_for_method,
    };
    use crate::audit::AuditEntry;

    #[deprecated(note = "renamed to `AccessControl`")]
    #[doc(hidden)]
    pub type Access = AccessControl;

    #[deprecated(note = "renamed to `METHOD_ROLES`")]
    #[doc(hidden)]
    pub const METHODS: &[(&str, Option<Role>)] = METHOD_ROLES;

    #[deprecated(note = "`run` reloads grants; elsewhere, use `AccessControl::replace_grants`")]
    #[doc(hidden)]
    pub struct GrantsRenewal {
        pub path: PathBuf,
        pub access: Arc<AccessControl>,
        pub spawn: Arc<dyn Spawn>,
    }

    #[deprecated(note = "renamed to `resolve_method_path`")]
    #[doc(hidden)]
    pub fn method(name: &str) -> Option<&'static str> {
        resolve_method_path(name)
    }

    #[deprecated(note = "renamed to `role_for_method`")]
    #[doc(hidden)]
    pub const fn role_of(path: &str) -> Option<Role> {
        role_for_method(path)
    }

    impl AccessControl {
        #[deprecated(note = "renamed to `caller_for_client`")]
        #[doc(hidden)]
        pub fn client(self: &Arc<Self>, name: &str) -> Caller {
            self.caller_for_client(name)
        }

        #[deprecated(note = "renamed to `check_method_access`")]
        #[doc(hidden)]
        pub fn may_call(&self, identity: &PeerIdentity, path: &str) -> Result<(), Failure> {
            self.check_method_access(identity, path)
        }

        #[deprecated(note = "renamed to `replace_grants`")]
        #[doc(hidden)]
        pub fn renew(&self, grants: Grants) {
            self.replace_grants(grants)
        }
    }

    impl Caller {
        #[deprecated(note = "renamed to `check_role_and_rate_limit`")]
        #[doc(hidden)]
        pub fn admit(&self, method: &str, role: Role, namespace: &str) -> Result<(), Failure> {
            self.check_role_and_rate_limit(method, role, namespace)
        }

        #[deprecated(note = "renamed to `check_session_quota`")]
        #[doc(hidden)]
        pub fn admit_session(
            &self,
            namespace: &str,
            current_usage: impl FnOnce() -> (u64, u64),
        ) -> Result<(), Failure> {
            self.check_session_quota(namespace, current_usage)
        }

        #[deprecated(note = "renamed to `begin_audit`")]
        #[doc(hidden)]
        pub fn begin(&self, method: &str, namespace: &str) -> Result<Option<AuditEntry>, Failure> {
            self.begin_audit(method, namespace)
        }

        #[deprecated(note = "renamed to `finish_audit`")]
        #[doc(hidden)]
        pub fn ended(&self, entry: Option<AuditEntry>, error_reason: Option<&str>) {
            self.finish_audit(entry, error_reason)
        }

        #[deprecated(note = "renamed to `can_see_namespace`")]
        #[doc(hidden)]
        pub fn sees(&self, namespace: &str) -> bool {
            self.can_see_namespace(namespace)
        }
    }

    impl Grants {
        #[deprecated(note = "renamed to `has_any_grant`")]
        #[doc(hidden)]
        pub fn knows(&self, client: &str) -> bool {
            self.has_any_grant(client)
        }

        #[deprecated(note = "renamed to `can_see_namespace`")]
        #[doc(hidden)]
        pub fn sees(&self, client: &str, namespace: &str) -> bool {
            self.can_see_namespace(client, namespace)
        }
    }

    impl GrantsRenewal {
        /// Checks the file every 5 seconds, and applies it if it has changed and is valid.
        pub async fn run(self) {
            let read = || {
                let path = self.path.clone();
                self.spawn.run_blocking(move || std::fs::read(path).ok())
            };
            let mut loaded = read().await;
            loop {
                tokio::time::sleep(Duration::from_secs(5)).await;
                let current = read().await;
                if current == loaded {
                    continue;
                }
                loaded = current;
                match Grants::read(&self.path) {
                    Ok(grants) => self.access.replace_grants(grants),
                    Err(error) => sojourn_base::error!(%error, "cannot reload the changed grants file"),
                }
            }
        }
    }
}

pub(crate) mod audit {
    use sojourn_base::status::Failure;

    use crate::audit::{AuditEntry, AuditLog, VerifiedLog};

    #[doc(hidden)]
    pub use sojourn_config::OnFailure;

    #[deprecated(note = "renamed to `AuditLog`")]
    #[doc(hidden)]
    pub type Audit = AuditLog;

    #[deprecated(note = "renamed to `AuditEntry`")]
    #[doc(hidden)]
    pub type Entry = AuditEntry;

    #[deprecated(note = "renamed to `VerifiedLog`")]
    #[doc(hidden)]
    pub type Verified = VerifiedLog;

    impl AuditLog {
        #[deprecated(note = "renamed to `enforce_write_failure_policy`")]
        #[doc(hidden)]
        pub fn admit(&self) -> Result<(), Failure> {
            self.enforce_write_failure_policy()
        }
    }
}

pub(crate) mod coordinator {
    use std::future::Future;
    use std::time::Duration;

    use sojourn_base::env::Clock;
    use sojourn_base::status::Failure;
    use sojourn_membership::MembershipWatch;
    use sojourn_model::session::{DecodeError, Key, Partition, ReplicaId, SessionView};
    use sojourn_replication::Consistency;
    use sojourn_storage::engine::Durability;

    use crate::coordinator::{
        CoordinatorDependencies, CreateSessionRequest, Deadline, LiveSession, PartitionLocation,
        PrincipalName, ReadResult, RequestCoordinator, RequestedSession, ResumableRequestState,
        RevocationReceipt, RevocationWaitOptions, RevokeResult, RevokeSessionRequest, RotateSessionRequest,
        Router, TouchSessionRequest, UpdateSessionRequest, WriteOptions, WriteResult,
        check_revocation_reason, consistency_from_number, durability_from_number,
    };

    #[doc(hidden)]
    pub use crate::coordinator::ReplicaClient as Replicas;

    /// The requests of release 17293d7, which include their namespace. Release 08c6f67b gave their names
    /// in the parent module to types without one.
    #[deprecated(note = "use `SessionOperation` and `RequestContext`")]
    #[doc(hidden)]
    pub mod legacy {
        pub use crate::compat::requests::{
            CreateSession, RevokeSession, RotateSession, TouchSession, UpdateSession,
        };
    }

    #[deprecated(note = "renamed to `RequestCoordinator`")]
    #[doc(hidden)]
    pub type Coordinator = RequestCoordinator;

    #[deprecated(note = "renamed to `CoordinatorDependencies`")]
    #[doc(hidden)]
    pub type CoordinatorParts = CoordinatorDependencies;

    #[deprecated(note = "renamed to `CreateSessionRequest`")]
    #[doc(hidden)]
    pub type CreateSession = CreateSessionRequest;

    #[deprecated(note = "renamed to `PartitionLocation`")]
    #[doc(hidden)]
    pub type Place = PartitionLocation;

    #[deprecated(note = "renamed to `ResumableRequestState`")]
    #[doc(hidden)]
    pub type Progress = ResumableRequestState;

    #[deprecated(note = "renamed to `ReadResult`")]
    #[doc(hidden)]
    pub type ReadAnswer = ReadResult;

    #[deprecated(note = "renamed to `RevocationReceipt`")]
    #[doc(hidden)]
    pub type Receipt = RevocationReceipt;

    #[deprecated(note = "renamed to `RevocationWaitOptions`")]
    #[doc(hidden)]
    pub type ReceiptWait = RevocationWaitOptions;

    #[deprecated(note = "renamed to `RevokeSessionRequest`")]
    #[doc(hidden)]
    pub type RevokeSession = RevokeSessionRequest;

    #[deprecated(note = "renamed to `RevokeResult`")]
    #[doc(hidden)]
    pub type Revoked = RevokeResult;

    #[deprecated(note = "renamed to `RotateSessionRequest`")]
    #[doc(hidden)]
    pub type RotateSession = RotateSessionRequest;

    #[deprecated(note = "renamed to `RequestedSession`")]
    #[doc(hidden)]
    pub type Target = RequestedSession;

    #[deprecated(note = "renamed to `TouchSessionRequest`")]
    #[doc(hidden)]
    pub type TouchSession = TouchSessionRequest;

    #[deprecated(note = "renamed to `UpdateSessionRequest`")]
    #[doc(hidden)]
    pub type UpdateSession = UpdateSessionRequest;

    #[deprecated(note = "renamed to `WriteResult`")]
    #[doc(hidden)]
    pub type Written = WriteResult;

    #[deprecated(note = "renamed to `check_revocation_reason`")]
    #[doc(hidden)]
    pub fn check_reason(reason: &str) -> Result<(), Failure> {
        check_revocation_reason(reason)
    }

    #[deprecated(note = "renamed to `consistency_from_number`")]
    #[doc(hidden)]
    pub fn consistency(number: u64) -> Option<Consistency> {
        consistency_from_number(number)
    }

    #[deprecated(note = "renamed to `durability_from_number`")]
    #[doc(hidden)]
    pub fn durability(number: u64) -> Option<Durability> {
        durability_from_number(number)
    }

    impl Deadline {
        #[deprecated(note = "renamed to `remaining`")]
        #[doc(hidden)]
        pub fn left(self, clock: &dyn Clock) -> Duration {
            self.remaining(clock)
        }

        #[deprecated(note = "renamed to `remaining_wait_time`")]
        #[doc(hidden)]
        pub fn left_to_wait(self, clock: &dyn Clock) -> Duration {
            self.remaining_wait_time(clock)
        }
    }

    impl LiveSession {
        #[deprecated(note = "renamed to `from_view`")]
        #[doc(hidden)]
        pub fn read(view: SessionView<'_>) -> Result<Self, DecodeError> {
            Self::from_view(view)
        }
    }

    impl PrincipalName<'_> {
        #[deprecated(note = "renamed to `validate`")]
        #[doc(hidden)]
        pub fn check(self) -> Result<(), Failure> {
            self.validate()
        }
    }

    impl RequestCoordinator {
        #[deprecated(note = "renamed to `run_with_in_flight_slot`")]
        #[doc(hidden)]
        pub async fn admitted<T, Outcome: Future<Output = Result<T, Failure>>>(
            &self,
            timeout: Option<Duration>,
            handler: impl FnOnce(Deadline) -> Outcome,
        ) -> Result<T, Failure> {
            self.run_with_in_flight_slot(timeout, handler).await
        }

        #[deprecated(note = "renamed to `revoke_all_sessions`")]
        #[doc(hidden)]
        pub async fn end_all_sessions(
            &self,
            name: PrincipalName<'_>,
            exempt_session: Option<Key>,
            options: WriteOptions,
            wait: RevocationWaitOptions,
            deadline: Deadline,
        ) -> Result<RevocationReceipt, Failure> {
            self.revoke_all_sessions(name, exempt_session, options, wait, deadline).await
        }

        #[deprecated(note = "renamed to `revoke_after_use_of_old_session_id`")]
        #[doc(hidden)]
        pub async fn end_by_replaced_id(
            &self,
            namespace: &str,
            target: RequestedSession,
            deadline: Deadline,
        ) -> Result<(), Failure> {
            self.revoke_after_use_of_old_session_id(namespace, target, deadline).await
        }

        #[deprecated(note = "renamed to `revoke_all_sessions_in_namespace`")]
        #[doc(hidden)]
        pub async fn end_namespace(
            &self,
            namespace: &str,
            options: WriteOptions,
            wait: RevocationWaitOptions,
            deadline: Deadline,
        ) -> Result<RevocationReceipt, Failure> {
            self.revoke_all_sessions_in_namespace(namespace, options, wait, deadline).await
        }

        #[deprecated(note = "renamed to `revoke_principal_session`")]
        #[doc(hidden)]
        pub async fn end_session(
            &self,
            name: PrincipalName<'_>,
            key: Key,
            reason: &str,
            options: WriteOptions,
            wait: RevocationWaitOptions,
            deadline: Deadline,
        ) -> Result<RevocationReceipt, Failure> {
            self.revoke_principal_session(name, key, reason, options, wait, deadline).await
        }

        #[deprecated(note = "renamed to `has_applied_write`")]
        #[doc(hidden)]
        pub fn has_done(&self, target: RequestedSession, idempotency_key: &[u8]) -> bool {
            self.has_applied_write(target, idempotency_key)
        }

        #[deprecated(note = "renamed to `wait_until_idle`")]
        #[doc(hidden)]
        pub async fn idle(&self) {
            self.wait_until_idle().await
        }

        #[deprecated(note = "renamed to `run_with_deadline`")]
        #[doc(hidden)]
        pub async fn in_time<T, Outcome: Future<Output = Result<T, Failure>>>(
            &self,
            timeout: Option<Duration>,
            handler: impl FnOnce(Deadline) -> Outcome,
        ) -> Result<T, Failure> {
            self.run_with_deadline(timeout, handler).await
        }

        #[deprecated(note = "renamed to `locate_partition`")]
        #[doc(hidden)]
        pub fn place(&self, partition: Partition) -> PartitionLocation {
            self.locate_partition(partition)
        }

        #[deprecated(note = "renamed to `query_principal_logout_progress`")]
        #[doc(hidden)]
        pub async fn principal_receipt(
            &self,
            token: &[u8],
            wait: RevocationWaitOptions,
            deadline: Deadline,
        ) -> Result<RevocationReceipt, Failure> {
            self.query_principal_logout_progress(token, wait, deadline).await
        }

        #[deprecated(note = "renamed to `check_ready`")]
        #[doc(hidden)]
        pub fn refuse_if_unready(&self) -> Result<(), Failure> {
            self.check_ready()
        }
    }

    impl Router {
        #[deprecated(note = "use `Layout::replicas_for_reads`")]
        #[doc(hidden)]
        pub fn before_own(&self, partition: Partition) -> Vec<ReplicaId> {
            let membership = self.membership();
            let regions = membership.layout.replicas_for_reads(partition);
            let local = regions.and_then(|regions| regions.get(self.local_region()));
            local
                .into_iter()
                .flatten()
                .copied()
                .take_while(|replica| *replica != self.local_replica())
                .collect()
        }

        #[deprecated(note = "renamed to `serves_any_partition`")]
        #[doc(hidden)]
        pub fn holds_any(&self) -> bool {
            self.serves_any_partition()
        }

        #[deprecated(note = "renamed to `serves_partition`")]
        #[doc(hidden)]
        pub fn is_here(&self, partition: Partition) -> bool {
            self.serves_partition(partition)
        }

        #[deprecated(note = "renamed to `other_serving_nodes`")]
        #[doc(hidden)]
        pub fn others(&self) -> Vec<ReplicaId> {
            self.other_serving_nodes()
        }

        #[deprecated(note = "renamed to `local_replica`")]
        #[doc(hidden)]
        pub fn own(&self) -> ReplicaId {
            self.local_replica()
        }

        #[deprecated(note = "renamed to `locate_partition`")]
        #[doc(hidden)]
        pub fn place(&self, partition: Partition) -> PartitionLocation {
            self.locate_partition(partition)
        }

        #[deprecated(note = "renamed to `local_region`")]
        #[doc(hidden)]
        pub fn region(&self) -> &str {
            self.local_region()
        }

        #[deprecated(note = "renamed to `membership_watch`")]
        #[doc(hidden)]
        pub fn watch(&self) -> MembershipWatch {
            self.membership_watch()
        }
    }

    impl WriteResult {
        #[deprecated(note = "use `expires_at_ms` and `ttl_from_last_use_ms`")]
        #[doc(hidden)]
        pub fn expiry_ms(&self) -> Option<(u64, u64)> {
            (self.expires_at_ms != 0).then_some((self.expires_at_ms, self.ttl_from_last_use_ms))
        }
    }
}

pub(crate) mod service {
    use crate::service::SessionRequestService;

    #[deprecated(note = "renamed to `SessionRequestService`")]
    #[doc(hidden)]
    pub type Service = SessionRequestService;
}

pub(crate) mod service_keys {
    use crate::service::keys::RedisFastPathContext;

    #[deprecated(note = "renamed to `RedisFastPathContext`")]
    #[doc(hidden)]
    pub type Batch<'k> = RedisFastPathContext<'k>;

    impl crate::service::keys::RedisKeyService {
        #[deprecated(note = "every supported release has data format 6")]
        #[doc(hidden)]
        pub async fn upgrade_data_format(&self) {}

        #[deprecated(note = "an import needs no preparation")]
        #[doc(hidden)]
        pub async fn prepare_key_import(
            &self,
            _: crate::coordinator::Deadline,
        ) -> Result<std::sync::Arc<sojourn_model::session::SessionLimits>, sojourn_base::status::Failure>
        {
            Ok(self.storage_limits_per_redis_key.clone())
        }
    }
}
