//! The identities of console operators: the shared password, or an API key and its client's grants.

use std::sync::Arc;

use serde::Serialize;
use sojourn_base::status::{Failure, Reason};

use super::permissions::Permissions;
use super::{AccessControl, AuthenticatedApiKey, Caller, Grants, OUTCOME_OK};
use crate::audit::AuditEntry;

/// Someone who has logged in to the console.
#[derive(Clone)]
pub struct Operator {
    access_control: Arc<AccessControl>,
    /// `None` for the shared password.
    key: Option<AuthenticatedApiKey>,
}

/// What the console's page shows of an operator.
#[derive(Serialize)]
pub struct OperatorProfile {
    name: Option<String>,
    grants: Permissions,
}

impl Operator {
    /// The method of a console login in the audit log.
    pub const LOGIN_METHOD: &str = "console login";

    /// Returns the operator who knows the shared password, and has every role.
    #[must_use]
    pub fn with_shared_password(access_control: &Arc<AccessControl>) -> Self {
        Self { access_control: access_control.clone(), key: None }
    }

    /// Returns the operator of a valid API key. Call [`Self::log_in`] next.
    #[must_use]
    pub fn with_api_key(access_control: &Arc<AccessControl>, key: &[u8]) -> Option<Self> {
        Some(Self { key: Some(access_control.find_api_key(key)?), access_control: access_control.clone() })
    }

    /// Returns whether any API key could log in.
    #[must_use]
    pub fn any_has_api_key(access_control: &AccessControl) -> bool {
        let rules = access_control.effective_rules();
        let now_ms = access_control.clock.wall_ms();
        rules.grants.as_ref().is_some_and(|grants| {
            let mut keys = rules.keys.keys_by_hash.iter();
            keys.any(|(hash, key)| {
                grants.has_own_grant(&key.client) && rules.keys.find_valid(hash, now_ms).is_ok()
            })
        })
    }

    /// Admits the operator, and audits that.
    ///
    /// # Errors
    /// Fails unless a grant names the key's client. Otherwise, every application's key could change the nodes of a
    /// cluster that has no access control.
    pub fn log_in(&self) -> Result<(), Failure> {
        let access = &self.access_control;
        let caller = self.caller();
        let client = caller.audited_name();
        if self.key.is_some() {
            access.require_cluster_rules()?;
        }
        if !self.is_valid() {
            access.record_denial(client, Self::LOGIN_METHOD, "", Reason::NotGranted.as_str());
            let message = format!("no grant names the client {client}; add one with `sojourn access set`");
            return Err(Failure::new(Reason::NotGranted, message));
        }
        caller.check_rate_limit()?;
        access.record_audit_entry(AuditEntry {
            client: client.to_owned(),
            method: Self::LOGIN_METHOD.to_owned(),
            outcome: OUTCOME_OK.to_owned(),
            ..AuditEntry::default()
        });
        Ok(())
    }

    /// Returns the operator's client name, or `None` for the shared password.
    #[must_use]
    pub fn name(&self) -> Option<&str> {
        self.key.as_ref().map(|key| &*key.client)
    }

    /// Returns whether the operator's key and at least one of their grants are still in effect.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        let access = &self.access_control;
        self.key.as_ref().is_none_or(|key| {
            access.recheck_api_key(key).is_ok()
                && access.grants().is_some_and(|grants| grants.has_own_grant(&key.client))
        })
    }

    /// Completes when [`Self::is_valid`] becomes false.
    pub async fn wait_until_revoked(self) {
        self.access_control.wait_for_grants_condition(|| (!self.is_valid()).then_some(())).await;
    }

    /// Returns the sender of the operator's requests.
    #[must_use]
    pub fn caller(&self) -> Caller {
        match self.name() {
            Some(name) => self.access_control.caller_for_client(name),
            None => Caller { is_shared_console_login: true, ..self.access_control.internal_caller() },
        }
    }

    /// Returns the operator's name and current grants.
    #[must_use]
    pub fn profile(&self) -> OperatorProfile {
        let grants = match self.name() {
            Some(name) => {
                self.access_control.grants().map(|grants| grants.permissions(name)).unwrap_or_default()
            }
            None => Grants::allow_all().permissions(""),
        };
        OperatorProfile { name: self.name().map(str::to_owned), grants }
    }
}
