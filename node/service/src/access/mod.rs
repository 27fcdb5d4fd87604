//! Access control for clients, based on the node's files and the cluster's rules. If neither has grants, every client has
//! full access.

mod api_keys;
mod caller;
mod certificate_audit;
pub(crate) mod cluster_rules;
mod effective;
mod grants;
pub(crate) mod key_table;
mod logins;
pub(crate) mod methods;
pub(crate) mod operators;
pub(crate) mod permissions;
mod rules_record;
mod usage;

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use sojourn_base::env::Clock;
use sojourn_base::security::PeerIdentity;
use sojourn_base::security::identity::is_valid_name;
use sojourn_base::status::{Failure, Reason};
use tokio::sync::watch;

pub(crate) use api_keys::is_sha256_hex;
pub use api_keys::{ApiKeyEntry, ApiKeyFile};
pub use caller::Caller;
pub(crate) use cluster_rules::RedisRule;
pub use grants::{Grants, GrantsError};
pub use key_table::AuthenticatedApiKey;
pub use logins::LoginThrottleKey;
pub(crate) use methods::Method;
pub use methods::{METHOD_ROLES, Role, resolve_method_path, role_for_method};
pub use usage::ClientConcurrencyPermit;

#[doc(hidden)]
pub use crate::compat::access::*;

use self::effective::{EffectiveRules, RuleSources};
use self::logins::FailedLogins;
use self::methods::{sanitize_request_path_for_audit, short_method_name};
use self::permissions::WILDCARD;
use self::rules_record::RulesRecord;
use self::usage::PerClientLimiters;
use crate::audit::record::ChangedValues;
use crate::audit::{AuditEntry, AuditLog};

/// The maximum number of clients whose usage is tracked. When it is exceeded, all usage counters are reset.
const CLIENTS_WITH_USAGE_COUNTERS_MAX: usize = 10_000;

/// The number of denied requests per client that may be audited in a burst. After the burst, one denial per
/// second is audited. Without this limit, a client with no grants could flood the audit log until file
/// rotation deleted the older entries.
const AUDITED_DENIALS_BURST_MAX: u64 = 1_000;

/// The outcome that the audit log records for a successful request.
const OUTCOME_OK: &str = "OK";

/// A node's access control state: the current grants, each client's usage, and the audit log.
pub struct AccessControl {
    sources: Mutex<RuleSources>,
    effective: ArcSwap<EffectiveRules>,
    rules_record: OnceLock<RulesRecord>,
    /// Signaled when the grants or API keys are replaced, to wake the streams and connections that depend on
    /// them.
    grants_change_sender: watch::Sender<()>,
    usage_by_client: Mutex<HashMap<Arc<str>, Arc<PerClientLimiters>>>,
    failed_logins: FailedLogins,
    audit_log: Option<Arc<AuditLog>>,
    clock: Arc<dyn Clock>,
}

impl AccessControl {
    /// Creates the access control state. If `grants` is `None`, every client has full access. If `audit_log`
    /// is `None`, nothing is audited.
    #[must_use]
    pub fn new(grants: Option<Grants>, audit_log: Option<Arc<AuditLog>>, clock: Arc<dyn Clock>) -> Arc<Self> {
        let access_control = Arc::new(Self {
            sources: Mutex::default(),
            effective: ArcSwap::default(),
            rules_record: OnceLock::new(),
            grants_change_sender: watch::Sender::new(()),
            usage_by_client: Mutex::default(),
            failed_logins: FailedLogins::default(),
            audit_log,
            clock,
        });
        access_control.change_sources(|sources| sources.grants_file = grants);
        access_control
    }

    fn grants(&self) -> Option<Arc<Grants>> {
        self.effective_rules().grants.clone()
    }

    /// Unstable. Switches the audit log to the key of the active cluster key, and logs that the key files have changed.
    #[doc(hidden)]
    pub fn set_audit_key(&self, key: [u8; 32]) {
        if let Some(audit) = &self.audit_log {
            audit.set_key(key);
        }
        self.record_reload("keys", None);
    }

    /// Unstable. Returns the audit log, if the node has one.
    #[doc(hidden)]
    pub fn audit_log(&self) -> Option<&AuditLog> {
        self.audit_log.as_deref()
    }

    fn record_reload(&self, file: &str, values: Option<ChangedValues>) {
        if let Some(audit) = &self.audit_log {
            let entry = AuditEntry {
                method: file.to_owned(),
                outcome: OUTCOME_OK.to_owned(),
                ..AuditEntry::default()
            };
            audit.record_change(entry, values);
        }
    }

    fn record_audit_entry(&self, entry: AuditEntry) {
        if let Some(audit) = &self.audit_log {
            audit.record(entry);
        }
    }

    /// Audits a denied request, and returns its `NOT_GRANTED` error.
    fn deny_request(&self, client: &str, method: &str, role: Role, namespace: Option<&str>) -> Failure {
        let namespace = namespace.map(sanitize_namespace);
        let failure = not_granted_error(client, role, namespace);
        self.record_denial(client, method, namespace.unwrap_or_default(), failure.reason().as_str());
        failure
    }

    fn record_denial(&self, client: &str, method: &str, namespace: &str, outcome: &str) {
        let Some(audit) = &self.audit_log else { return };
        if self
            .client_usage(&client.into())
            .denial_log_limiter
            .try_acquire(self.clock.monotonic(), 1, AUDITED_DENIALS_BURST_MAX)
            .is_err()
        {
            return audit.count_unlogged_denial();
        }
        audit.record(AuditEntry {
            client: client.to_owned(),
            method: short_method_name(method).to_owned(),
            namespace: namespace.to_owned(),
            outcome: outcome.to_owned(),
            ..AuditEntry::default()
        });
    }

    /// Runs `check` now and after each change to the grants, and returns its first `Some` result.
    async fn wait_for_grants_condition<T>(&self, check: impl Fn() -> Option<T>) -> T {
        // Subscribe before the first check, so that a change between the check and the wait is not missed.
        let mut changes = self.grants_change_sender.subscribe();
        loop {
            if let Some(result) = check() {
                return result;
            }
            // `self` holds the sender, so this cannot fail.
            let _ = changes.changed().await;
        }
    }

    /// Waits until a client loses its last grant, so that its connection can be closed. Does not return for a
    /// client that has never had a grant: that client stays connected, so that its requests get an error that
    /// explains the denial.
    pub async fn wait_until_grants_revoked(&self, client: &str) {
        let has_grant = || self.grants().is_none_or(|grants| grants.has_any_grant(client));
        self.wait_for_grants_condition(|| has_grant().then_some(())).await;
        self.wait_for_grants_condition(|| (!has_grant()).then_some(())).await;
    }

    /// Returns the `Caller` that enforces grants and limits for a TLS peer. Pass `None` for a request from
    /// this process. Such requests, and requests from other nodes, are unrestricted.
    pub fn caller(self: &Arc<Self>, identity: Option<&PeerIdentity>) -> Caller {
        identity.map_or_else(|| self.internal_caller(), |identity| self.caller_for_peer(identity))
    }

    /// Unstable. Returns the caller for an authenticated peer. Other nodes are unrestricted.
    #[doc(hidden)]
    pub fn caller_for_peer(self: &Arc<Self>, identity: &PeerIdentity) -> Caller {
        match identity {
            PeerIdentity::Client { name } => self.caller_for_client(name),
            PeerIdentity::Node { .. } => self.internal_caller(),
        }
    }

    /// Unstable. Returns the unrestricted caller for the cluster's own requests.
    #[doc(hidden)]
    pub fn internal_caller(self: &Arc<Self>) -> Caller {
        Caller {
            access_control: self.clone(),
            client_name: None,
            usage: None,
            is_shared_console_login: false,
        }
    }

    /// Unstable. Returns the caller for a request that has no identity, which is a client with an empty name.
    ///
    /// # Errors
    /// Fails with `NOT_GRANTED` if access control is enabled.
    #[doc(hidden)]
    pub fn anonymous_caller(self: &Arc<Self>) -> Result<Caller, Failure> {
        if self.grants().is_some() {
            return Err(Failure::new(Reason::NotGranted, "the request has no client identity"));
        }
        Ok(self.caller_for_client(""))
    }

    /// Creates the handle through which the requests of the client `name` are authorized and rate limited.
    pub fn caller_for_client(self: &Arc<Self>, name: &str) -> Caller {
        let client: Arc<str> = name.into();
        let usage = self.grants().is_some().then(|| self.client_usage(&client));
        Caller {
            access_control: self.clone(),
            client_name: Some(client),
            usage,
            is_shared_console_login: false,
        }
    }

    fn client_usage(&self, client: &Arc<str>) -> Arc<PerClientLimiters> {
        let mut usages = self.usage_by_client.lock();
        if usages.len() >= CLIENTS_WITH_USAGE_COUNTERS_MAX && !usages.contains_key(client) {
            usages.clear();
        }
        usages.entry(client.clone()).or_default().clone()
    }

    /// Returns the maximum number of connections that a client may have to this node, or `None` if it has no
    /// per-client limit.
    pub fn connections_max(&self, identity: &PeerIdentity) -> Option<u32> {
        let PeerIdentity::Client { name } = identity else { return None };
        self.grants()?.connections_max(name)
    }

    /// Checks whether a client may call the gRPC method at `path` at all, before the request is decoded.
    /// [`Caller`] later checks the client's role in the request's namespace.
    ///
    /// # Errors
    /// Fails with `NOT_GRANTED` if the client has no grants, or if the method requires the `operate` role and
    /// the client lacks it. A node that has no copy of the cluster's rules rejects changes with `NOT_READY`.
    pub fn check_method_access(&self, identity: &PeerIdentity, path: &str) -> Result<(), Failure> {
        if matches!(identity, PeerIdentity::Client { .. })
            && matches!(short_method_name(path), "ChangeNodes" | "SetLogFilter")
        {
            self.require_any_cluster_rules()?;
        }
        let (PeerIdentity::Client { name }, Some(grants)) = (identity, self.grants()) else {
            return Ok(());
        };
        let role = role_for_method(path);
        match role {
            Some(Role::Operate) if !grants.allows(name, Role::Operate, None) => {
                Err(self.deny_request(name, sanitize_request_path_for_audit(path), Role::Operate, None))
            }
            _ if grants.has_any_grant(name) => Ok(()),
            role => Err(self.deny_request(
                name,
                sanitize_request_path_for_audit(path),
                role.unwrap_or(Role::Operate),
                None,
            )),
        }
    }
}

/// Returns `namespace` if it is empty, `*` or a valid name, and a placeholder otherwise. Errors and audit lines
/// must not repeat an invalid name, which could be huge or contain a secret.
fn sanitize_namespace(namespace: &str) -> &str {
    if namespace.is_empty() || namespace == WILDCARD || is_valid_name(namespace) {
        namespace
    } else {
        "(invalid)"
    }
}

fn not_granted_error(client: &str, role: Role, namespace: Option<&str>) -> Failure {
    let scope = namespace.map_or_else(String::new, |namespace| format!(" in namespace {namespace}"));
    let message = format!("client {client} has not been granted the {} role{scope}", role.name());
    let failure = Failure::new(Reason::NotGranted, message)
        .with_metadata("client", client)
        .with_metadata("role", role.name());
    match namespace {
        Some(namespace) => failure.with_metadata("namespace", namespace),
        None => failure,
    }
}

#[cfg(test)]
pub(crate) mod tests;
