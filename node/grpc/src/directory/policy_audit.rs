//! Describes a policy change for the audit log.

use serde_json::{Value, json};
use sojourn_model::directory::NamespacePolicy;
use sojourn_proto::session::v1::{Consistency, Durability};
use sojourn_service::internal::ChangedValues;

use super::policy_convert::encode_policy;

/// Lists the settings of both policies under their names in the API. Settings that use the default are left out.
pub(super) fn describe_policy_change(old: &NamespacePolicy, new: &NamespacePolicy) -> ChangedValues {
    // A request without claims keeps the stored ones.
    let new_claims = new.token_claims.as_deref().unwrap_or(old.token_claim_names());
    ChangedValues::new(settings(old, old.token_claim_names()), settings(new, new_claims))
}

fn settings(policy: &NamespacePolicy, token_claims: &[String]) -> Value {
    let policy = encode_policy(policy);
    let consistency =
        |level: Option<i32>| Consistency::try_from(level?).ok().map(|level| level.as_str_name());
    let durability = policy.durability.and_then(|level| Durability::try_from(level).ok());
    let settings = [
        ("idle_timeout_ms", json!(policy.idle_timeout_ms)),
        ("absolute_timeout_ms", json!(policy.absolute_timeout_ms)),
        ("attributes_max", json!(policy.attributes_max)),
        ("value_bytes_max", json!(policy.value_bytes_max)),
        ("session_bytes_max", json!(policy.session_bytes_max)),
        ("sessions_max", json!(policy.sessions_max)),
        ("refuse_beyond_sessions_max", json!(policy.refuse_beyond_sessions_max)),
        ("adopted_ids_allowed", json!(policy.adopted_ids_allowed)),
        ("tighten_at_once", json!(policy.tighten_at_once)),
        ("write_consistency", json!(consistency(policy.write_consistency))),
        ("read_consistency", json!(consistency(policy.read_consistency))),
        ("durability", json!(durability.map(|level| level.as_str_name()))),
        ("token_claims", json!((!token_claims.is_empty()).then_some(token_claims))),
    ];
    settings.into_iter().filter(|(_, value)| !value.is_null()).collect()
}
