//! Describes changes of access rules for the audit log.

use std::sync::Arc;

use serde_json::json;

use super::AccessRuleService;
use crate::access::cluster_rules::Rule;
use crate::access::permissions::Permission;
use crate::access::{Grants, RedisRule, Role};
use crate::audit::record::ChangedValues;

impl AccessRuleService {
    /// Returns whether `rule` gives nobody access that they lack on this node.
    pub(super) fn only_removes_access(&self, name: &str, rule: &Rule) -> bool {
        let Rule::Grants(Some(permissions)) = rule else { return rule.only_revokes() };
        let grants = self.current_grants();
        permissions.iter().all(|Permission { role, namespaces }| {
            grants.allows(name, *role, (*role != Role::Operate).then_some(namespaces))
        })
    }

    /// Compares `rule` with what is in effect on this node. A key's hash is left out.
    pub(super) fn describe_change(&self, name: &str, rule: &Rule) -> Option<ChangedValues> {
        match rule {
            Rule::Key { client, expires_at_ms, .. } => {
                Some(ChangedValues::new((), json!({ "client": client, "expires_at_ms": expires_at_ms })))
            }
            Rule::Grants(new) => Some(ChangedValues::new(self.current_grants().permissions(name), new)),
            Rule::Redis(new) => {
                let rules = self.access_control.effective_rules();
                Some(ChangedValues::new(rules.redis.get(name), (*new != RedisRule::default()).then_some(new)))
            }
            _ => None,
        }
    }

    pub(super) fn current_grants(&self) -> Arc<Grants> {
        self.access_control.effective_rules().grants.clone().unwrap_or_else(|| Grants::allow_all().into())
    }
}
