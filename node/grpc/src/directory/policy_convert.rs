//! Converts namespace policies to and from their protobuf messages.

use sojourn_model::directory::NamespacePolicy;
use sojourn_proto::directory::v1 as pb;

use crate::convert;
use crate::status::Failure;

/// Builds a policy from `preset`, and applies the fields that are set in `overrides`.
pub(super) fn decode_policy(preset: &str, overrides: pb::Policy) -> Result<NamespacePolicy, Failure> {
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

pub(super) fn encode_token_claims(policy: &NamespacePolicy) -> Option<pb::TokenClaims> {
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
