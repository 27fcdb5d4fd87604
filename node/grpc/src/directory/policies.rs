//! Handles the requests for namespace policies and namespace logouts.

use sojourn_model::directory::NamespacePolicy;
use sojourn_model::session::Key;
use sojourn_proto::directory::v1 as pb;
use sojourn_service::coordinator::Deadline;
use sojourn_service::service::RequestPermit;

use super::policy_audit::describe_policy_change;
use crate::convert;
use crate::handler::RequestHandler;
use crate::status::Failure;

/// The page size of `ListPolicies` if the request does not set one.
const POLICIES_PER_PAGE_DEFAULT: u32 = 100;

/// The maximum page size of `ListPolicies`.
const POLICIES_PER_PAGE_MAX: u32 = 1_000;

impl RequestHandler {
    pub(super) async fn get_policy(
        &self,
        request: pb::GetPolicyRequest,
        _: Deadline,
    ) -> Result<pb::GetPolicyResponse, Failure> {
        let policy = self.coordinator.policy(&request.namespace).await?;
        Ok(pb::GetPolicyResponse {
            policy: Some(encode_policy(&policy)),
            token_claims: encode_token_claims(&policy),
        })
    }

    pub(super) async fn set_policy(
        &self,
        permit: &RequestPermit<'_>,
        request: pb::SetPolicyRequest,
        deadline: Deadline,
    ) -> Result<pb::SetPolicyResponse, Failure> {
        let mut policy = decode_policy(&request.preset, request.policy.unwrap_or_default())?;
        policy.token_claims = request.token_claims.map(|claims| claims.attributes);
        let options = convert::decode_write_options(request.options)?;
        let old = self.coordinator.policy(&request.namespace).await?;
        permit.audit_values(describe_policy_change(&old, &policy));
        let policy = self.coordinator.set_policy(&request.namespace, &policy, options, deadline).await?;
        Ok(pb::SetPolicyResponse {
            policy: Some(encode_policy(&policy)),
            replica_id: self.replica_id(),
            token_claims: encode_token_claims(&policy),
        })
    }

    pub(super) async fn revoke_namespace(
        &self,
        request: pb::EndNamespaceRequest,
        deadline: Deadline,
    ) -> Result<pb::EndNamespaceResponse, Failure> {
        let options = convert::decode_write_options(request.options)?;
        let wait = convert::decode_revocation_wait_options(request.wait);
        let receipt = self
            .coordinator
            .revoke_all_sessions_in_namespace(&request.namespace, options, wait, deadline)
            .await?;
        let receipt = Some(convert::encode_revocation_receipt(receipt));
        Ok(pb::EndNamespaceResponse { replica_id: self.replica_id(), receipt })
    }

    pub(super) async fn list_policies(
        &self,
        request: pb::ListPoliciesRequest,
        _: Deadline,
    ) -> Result<pb::ListPoliciesResponse, Failure> {
        let policies_max = match request.policies_max {
            0 => POLICIES_PER_PAGE_DEFAULT,
            requested @ 1..=POLICIES_PER_PAGE_MAX => requested,
            _ => return Err(Failure::invalid_field("policies_max", "0 to 1000")),
        };
        let after = decode_page_token(&request.page_token)?;
        let page = self.coordinator.list_policies(after, policies_max as usize).await?;
        let policies = page.policies.into_iter();
        Ok(pb::ListPoliciesResponse {
            policies: policies
                .map(|(namespace, policy)| pb::NamespacePolicy {
                    namespace,
                    policy: Some(encode_policy(&policy)),
                    token_claims: encode_token_claims(&policy),
                })
                .collect(),
            next_page_token: page.next.map(|key| bytes::Bytes::copy_from_slice(&key.0)).unwrap_or_default(),
        })
    }
}

fn decode_page_token(token: &[u8]) -> Result<Option<Key>, Failure> {
    if token.is_empty() {
        return Ok(None);
    }
    let key = <[u8; 16]>::try_from(token).map(Key);
    key.map(Some).map_err(|_| {
        Failure::invalid_field("page_token", "empty, or the next_page_token from a previous response")
    })
}

/// Builds a policy from `preset`, and applies the fields that are set in `overrides`.
fn decode_policy(preset: &str, overrides: pb::Policy) -> Result<NamespacePolicy, Failure> {
    let mut policy = match preset {
        "" => NamespacePolicy::default(),
        preset => NamespacePolicy::preset(preset).ok_or_else(|| {
            Failure::invalid_field(
                "preset",
                &format!("empty or one of {}", NamespacePolicy::PRESETS.join(", ")),
            )
        })?,
    };
    let settings = [
        ("idle_timeout_ms", overrides.idle_timeout_ms),
        ("absolute_timeout_ms", overrides.absolute_timeout_ms),
        ("attributes_max", overrides.attributes_max),
        ("value_bytes_max", overrides.value_bytes_max),
        ("session_bytes_max", overrides.session_bytes_max),
        ("sessions_max", overrides.sessions_max),
        ("on_sessions_max", overrides.refuse_beyond_sessions_max.map(u64::from)),
        ("adopted_ids_allowed", overrides.adopted_ids_allowed.map(u64::from)),
        ("tighten_at_once", overrides.tighten_at_once.map(u64::from)),
        ("write_consistency", overrides.write_consistency.map(protobuf_enum_to_policy_value)),
        ("read_consistency", overrides.read_consistency.map(protobuf_enum_to_policy_value)),
        ("durability", overrides.durability.map(protobuf_enum_to_policy_value)),
    ];
    if let Some(number) = overrides.read_consistency {
        convert::decode_read_consistency(number)?;
    }
    for (name, value) in settings.into_iter().filter(|(_, value)| value.is_some()) {
        policy.set(name, value);
    }
    Ok(policy)
}

pub(super) fn encode_policy(policy: &NamespacePolicy) -> pb::Policy {
    pb::Policy {
        version: policy.version,
        idle_timeout_ms: policy.idle_timeout_ms,
        absolute_timeout_ms: policy.absolute_timeout_ms,
        attributes_max: policy.attributes_max,
        value_bytes_max: policy.value_bytes_max,
        session_bytes_max: policy.session_bytes_max,
        sessions_max: policy.sessions_max,
        refuse_beyond_sessions_max: policy.on_sessions_max.map(|on| on == 1),
        adopted_ids_allowed: policy.adopted_ids_allowed.map(|allowed| allowed == 1),
        tighten_at_once: policy.tighten_at_once.map(|tighten| tighten == 1),
        write_consistency: policy.write_consistency.and_then(to_protobuf_enum_value),
        read_consistency: policy.read_consistency.and_then(to_protobuf_enum_value),
        durability: policy.durability.and_then(to_protobuf_enum_value),
    }
}

fn encode_token_claims(policy: &NamespacePolicy) -> Option<pb::TokenClaims> {
    Some(pb::TokenClaims { attributes: policy.token_claim_names().to_vec() })
}

/// Converts a consistency or durability level from its protobuf enum value to the unsigned number that a
/// policy stores. A negative value becomes 0, which policy validation rejects.
fn protobuf_enum_to_policy_value(number: i32) -> u64 {
    u64::try_from(number).unwrap_or(0)
}

fn to_protobuf_enum_value(level: u64) -> Option<i32> {
    i32::try_from(level).ok()
}
