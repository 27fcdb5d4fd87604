//! Enforces grants, rate limits and quotas on one client's requests, and audits those requests.

use std::collections::BTreeSet;
use std::sync::Arc;

use sojourn_base::status::{Failure, Reason};

use super::grants::Quota;
use super::methods::{audited_method_name, grpc_priority, only_removes_access};
use super::usage::{ConcurrencyCounter, PerClientLimiters};
use super::{AccessControl, ClientConcurrencyPermit, Grants, OUTCOME_OK, Role, sanitize_namespace};
use crate::audit::AuditEntry;
use crate::audit::record::ChangedValues;
use crate::coordinator::RequestPriority;

/// The client in the audit log for the console's shared password. It is not a valid name, so no real client can have it.
const SHARED_CONSOLE_CLIENT: &str = "(console)";

/// The sender of a request. Its methods enforce the sender's grants and limits.
#[derive(Clone)]
pub struct Caller {
    pub(super) access_control: Arc<AccessControl>,
    /// The client's name, or `None` if the sender is another node or this process.
    pub(super) client_name: Option<Arc<str>>,
    pub(super) usage: Option<Arc<PerClientLimiters>>,
    /// Whether the sender has logged in with the console's shared password.
    pub(super) is_shared_console_login: bool,
}

impl Caller {
    /// Returns the client's name, or `None` if the sender is another node or this process.
    #[must_use]
    pub fn name(&self) -> Option<&str> {
        self.client_name.as_deref()
    }

    /// Checks that the client has `role` in `namespace`, and counts the request against its rate limit.
    ///
    /// # Errors
    /// Fails if the grant is missing or the rate limit is exceeded.
    pub fn check_role_and_rate_limit(
        &self,
        method: &str,
        role: Role,
        namespace: &str,
    ) -> Result<(), Failure> {
        self.check_role_and_rate_limit_with_priority(method, role, grpc_priority(method), namespace)
    }

    pub(crate) fn check_role_and_rate_limit_with_priority(
        &self,
        method: &str,
        role: Role,
        priority: RequestPriority,
        namespace: &str,
    ) -> Result<(), Failure> {
        self.require_cluster_rules()?;
        let Some((client, grants)) = self.client_and_grants() else { return Ok(()) };
        self.check_grant(client, &grants, method, role, namespace)?;
        self.check_client_rate_limit(client, &grants, priority)
    }

    /// Counts a request that needs no role against the client's rate limit. Fails if the limit is exceeded.
    pub fn check_rate_limit(&self) -> Result<(), Failure> {
        self.client_and_grants().map_or(Ok(()), |(client, grants)| {
            self.check_client_rate_limit(client, &grants, RequestPriority::Normal)
        })
    }

    fn check_client_rate_limit(
        &self,
        client: &str,
        grants: &Grants,
        priority: RequestPriority,
    ) -> Result<(), Failure> {
        let (Some(usage), Some(limit)) = (&self.usage, grants.calls_per_second_max(client)) else {
            return Ok(());
        };
        let limiter = match priority {
            RequestPriority::Logout => &usage.logout_rate_limiter,
            RequestPriority::Normal => &usage.request_rate_limiter,
        };
        limiter.try_acquire(self.access_control.clock.monotonic(), limit, 1).map_err(|wait| {
            let message =
                format!("{client} exceeded its rate limit of {limit} requests per second on this node");
            Failure::new(Reason::TooManyCalls, message).with_metadata("limit", limit).retry_after(wait)
        })
    }

    /// Deducts `requests` from the client's rate limit allowance, for commands that a Redis Lua script has
    /// already run. Never fails, because rejecting a command would abort the script halfway.
    pub fn charge_rate_limit(&self, requests: u64) {
        let limit = self.client_and_grants().and_then(|(client, grants)| grants.calls_per_second_max(client));
        if let (Some(usage), Some(per_second)) = (&self.usage, limit) {
            usage.request_rate_limiter.record_past_events(
                self.access_control.clock.monotonic(),
                per_second,
                requests,
            );
        }
    }

    /// Returns whether the client has `role` in `namespace`. The check is neither rate limited nor audited.
    pub fn has_role(&self, role: Role, namespace: &str) -> bool {
        self.client_and_grants().is_none_or(|(client, grants)| {
            grants.allows(client, role, (role != Role::Operate).then_some(namespace))
        })
    }

    /// Returns the namespaces in which the client has `role`, and whether that list is complete. The list is
    /// incomplete if a grant uses a wildcard or the caller is unrestricted.
    pub fn granted_namespaces(&self, role: Role) -> (BTreeSet<String>, bool) {
        self.client_and_grants()
            .map_or((BTreeSet::new(), false), |(client, grants)| grants.granted_namespaces(client, role))
    }

    /// Waits until a change to the grants removes the client's `role` in `namespace`, and returns the
    /// `NOT_GRANTED` error.
    pub(crate) async fn wait_until_denied(&self, method: &str, role: Role, namespace: &str) -> Failure {
        self.access_control
            .wait_for_grants_condition(|| self.require_role(method, role, namespace).err())
            .await
    }

    /// Unstable. Completes when the client loses its last grant, like [`AccessControl::wait_until_grants_revoked`]. It
    /// also notices a revocation before its first poll.
    #[doc(hidden)]
    pub fn wait_until_revoked(&self) -> impl Future<Output = ()> + use<> {
        let caller = self.clone();
        let had_grant = caller.has_any_grant();
        async move {
            let access = &caller.access_control;
            access.wait_for_grants_condition(|| (had_grant || caller.has_any_grant()).then_some(())).await;
            access.wait_for_grants_condition(|| (!caller.has_any_grant()).then_some(())).await;
        }
    }

    fn has_any_grant(&self) -> bool {
        self.client_and_grants().is_none_or(|(client, grants)| grants.has_any_grant(client))
    }

    /// Checks that the client has `role` in at least one namespace.
    pub(crate) fn require_role_anywhere(&self, method: &str, role: Role) -> Result<(), Failure> {
        match self.client_and_grants() {
            Some((client, grants)) if !grants.allows(client, role, None) => {
                Err(self.access_control.deny_request(client, method, role, None))
            }
            _ => Ok(()),
        }
    }

    /// Counts a new Redis connection until the returned guard is dropped. Fails if the client has reached its
    /// connection limit.
    pub fn acquire_redis_connection_slot(&self) -> Result<Option<ClientConcurrencyPermit>, Failure> {
        self.acquire_connection_slot("Redis", |usage| &usage.redis_connections)
    }

    /// Like [`Self::acquire_redis_connection_slot`], for a connection to the HTTP port.
    pub fn acquire_http_connection_slot(&self) -> Result<Option<ClientConcurrencyPermit>, Failure> {
        self.acquire_connection_slot("HTTP", |usage| &usage.http_connections)
    }

    fn acquire_connection_slot(
        &self,
        protocol: &str,
        counter: fn(&PerClientLimiters) -> &ConcurrencyCounter,
    ) -> Result<Option<ClientConcurrencyPermit>, Failure> {
        let Some(((client, grants), usage)) = self.client_and_grants().zip(self.usage.as_ref()) else {
            return Ok(None);
        };
        // Count the connection even if there is no limit, because a reload of the grants may add one.
        let limit = grants.connections_max(client).unwrap_or(u32::MAX);
        counter(usage).try_acquire(limit).map(Some).ok_or_else(|| {
            let message =
                format!("{client} has reached its limit of {limit} {protocol} connections to this node");
            Failure::new(Reason::TooManyCalls, message)
        })
    }

    /// Checks that the client has `role` in `namespace`, without counting a request against its rate limit.
    pub fn require_role(&self, method: &str, role: Role, namespace: &str) -> Result<(), Failure> {
        self.require_cluster_rules()?;
        let Some((client, grants)) = self.client_and_grants() else { return Ok(()) };
        self.check_grant(client, &grants, method, role, namespace)
    }

    fn check_grant(
        &self,
        client: &str,
        grants: &Grants,
        method: &str,
        role: Role,
        namespace: &str,
    ) -> Result<(), Failure> {
        let namespace = (role != Role::Operate).then_some(namespace);
        if grants.allows(client, role, namespace) {
            return Ok(());
        }
        Err(self.access_control.deny_request(client, method, role, namespace))
    }

    fn require_cluster_rules(&self) -> Result<(), Failure> {
        if self.client_name.is_some() { self.access_control.require_cluster_rules() } else { Ok(()) }
    }

    /// Counts a request against the client's limit on in-flight requests until the returned guard is dropped.
    /// Returns `None` if the client has no such limit, and fails if the limit is reached.
    pub(crate) fn acquire_concurrent_request_permit(
        &self,
        priority: RequestPriority,
    ) -> Result<Option<ClientConcurrencyPermit>, Failure> {
        let Some((client, grants)) = self.client_and_grants() else { return Ok(None) };
        let Some((usage, limit)) = self.usage.as_ref().zip(grants.in_flight_requests_max(client)) else {
            return Ok(None);
        };
        let in_flight = match priority {
            RequestPriority::Logout => &usage.in_flight_logouts,
            RequestPriority::Normal => &usage.in_flight_requests,
        };
        in_flight.try_acquire(limit).map(Some).ok_or_else(|| {
            let message =
                format!("{client} has reached its limit of {limit} in-flight requests on this node");
            Failure::new(Reason::TooManyCalls, message).with_metadata("limit", limit)
        })
    }

    /// Checks that the namespace's quota allows another session. `current_usage` returns the number of
    /// sessions and bytes that the namespace has on this node.
    ///
    /// # Errors
    /// Fails with `NAMESPACE_FULL` if the namespace has reached its quota.
    pub fn check_session_quota(
        &self,
        namespace: &str,
        current_usage: impl FnOnce() -> (u64, u64),
    ) -> Result<(), Failure> {
        let Some((client, grants)) = self.client_and_grants() else { return Ok(()) };
        let Some(Quota { sessions_max, bytes_max, .. }) = grants.quota(namespace) else { return Ok(()) };
        let (sessions, bytes) = current_usage();
        let quotas = [("sessions", sessions, sessions_max), ("bytes", bytes, bytes_max)];
        let quotas = quotas
            .into_iter()
            .find(|(_, current_usage, limit)| limit.is_some_and(|limit| *current_usage >= limit));
        let Some((unit, current_usage, Some(limit))) = quotas else { return Ok(()) };
        let namespace = sanitize_namespace(namespace);
        let message = format!(
            "namespace {namespace} has reached its quota on this node: it has {current_usage} {unit}, and the limit \
             is {limit}"
        );
        let failure = Failure::new(Reason::NamespaceFull, message)
            .with_metadata("limit", limit)
            .with_metadata("actual", current_usage);
        self.access_control.record_denial(client, "Create", namespace, failure.reason().as_str());
        Err(failure)
    }

    /// Returns whether creating or deleting a key needs this node's quota check or audit log.
    pub(crate) fn has_quota_or_audit_log(&self, namespace: &str) -> bool {
        self.access_control.audit_log.is_some()
            || self.client_and_grants().is_some_and(|(_, grants)| grants.quota(namespace).is_some())
    }

    /// Starts the audit entry for a request, which [`Self::finish_audit`] completes. Returns `None` if the
    /// request is not audited.
    ///
    /// # Errors
    /// Fails if the audit log cannot be written and `audit.on_failure` is `refuse`, unless the method only removes access.
    pub fn begin_audit(&self, method: &str, namespace: &str) -> Result<Option<AuditEntry>, Failure> {
        self.begin_audit_of(method, namespace, false)
    }

    /// Unstable. Like [`Self::begin_audit`]. Set `is_exempt` if the request's content shows that it grants no access, so
    /// that an unwritable log does not reject it.
    #[doc(hidden)]
    pub fn begin_audit_of(
        &self,
        method: &str,
        namespace: &str,
        is_exempt: bool,
    ) -> Result<Option<AuditEntry>, Failure> {
        let (Some(audit), Some(method)) = (&self.access_control.audit_log, audited_method_name(method))
        else {
            return Ok(None);
        };
        if !is_exempt && !only_removes_access(method) {
            audit.enforce_write_failure_policy()?;
        }
        let client = self.audited_name().to_owned();
        let method = method.to_owned();
        let namespace = sanitize_namespace(namespace).to_owned();
        Ok(Some(AuditEntry { client, method, namespace, ..AuditEntry::default() }))
    }

    pub(super) fn audited_name(&self) -> &str {
        if self.is_shared_console_login { SHARED_CONSOLE_CLIENT } else { self.name().unwrap_or_default() }
    }

    /// Writes the audit entry of a completed request. `error_reason` is `None` if the request succeeded.
    pub fn finish_audit(&self, entry: Option<AuditEntry>, error_reason: Option<&str>) {
        self.finish_audit_of_change(entry, None, error_reason);
    }

    /// Unstable. Like [`Self::finish_audit`], with the values of a settings change.
    #[doc(hidden)]
    pub fn finish_audit_of_change(
        &self,
        entry: Option<AuditEntry>,
        values: Option<ChangedValues>,
        error_reason: Option<&str>,
    ) {
        let Some((audit, entry)) = self.access_control.audit_log.as_ref().zip(entry) else { return };
        // A change that timed out may have been applied. An invalid one was not, and could contain a pasted secret.
        let values = values.filter(|_| error_reason != Some(Reason::InvalidField.as_str()));
        let outcome = error_reason.unwrap_or(OUTCOME_OK).to_owned();
        audit.record_change(AuditEntry { outcome, ..entry }, values);
    }

    /// Returns whether the client has any role in `namespace`. Responses that list namespaces omit those in
    /// which it has none.
    #[must_use]
    pub fn can_see_namespace(&self, namespace: &str) -> bool {
        self.client_and_grants().is_none_or(|(client, grants)| grants.can_see_namespace(client, namespace))
    }

    /// Returns the client's name and the current grants, or `None` if the caller is unrestricted.
    fn client_and_grants(&self) -> Option<(&str, Arc<Grants>)> {
        Some((self.client_name.as_deref()?, self.access_control.grants()?))
    }
}
