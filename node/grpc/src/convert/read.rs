//! Encodes sessions, read results and receipts as protobuf messages.

use bytes::Bytes;
use sojourn_model::session::{AuthState, Key, Value, ValueKind};
use sojourn_proto::session::v1 as pb;
use sojourn_replication::RegionWriteReplicationStatus;
use sojourn_service::coordinator::{LiveSession, ReadResult, RegionStaleness, RevocationReceipt};

/// Encodes a valid session as protobuf. Sets its `feed_key`, which identifies the session in the change feed,
/// to `key`.
pub(crate) fn encode_session_with_feed_key(live: LiveSession, key: &Key) -> pb::Session {
    pb::Session { feed_key: Bytes::copy_from_slice(&key.0), ..encode_session(live) }
}

/// Converts a live session to its protobuf message. The message's `feed_key` field, which identifies the
/// session in the change feed, is left empty.
pub(crate) fn encode_session(session: LiveSession) -> pb::Session {
    let user_generation = session.user_generation();
    let attributes =
        session.attributes.into_iter().map(|(name, attribute_value)| (name, encode_value(attribute_value)));
    let sets = session.sets.into_iter().map(|(name, members)| (name, pb::SetMembers { members }));
    pb::Session {
        namespace: session.namespace,
        created_at_ms: session.created_at_ms,
        absolute_deadline_ms: session.absolute_deadline_ms,
        idle_timeout_ms: session.idle_timeout_ms,
        last_seen_ms: session.last_seen_ms,
        expires_at_ms: session.expires_at_ms,
        rotated_at_ms: session.rotated_at_ms,
        auth: session.auth.map(encode_auth_state),
        attributes: attributes.collect(),
        counters: session.counters.into_iter().filter(|(name, _)| !name.is_empty()).collect(),
        sets: sets.collect(),
        feed_key: Bytes::new(),
        user_generation,
    }
}

/// Encodes the response to a read that the node `replica_id` has served.
pub(crate) fn encode_get_response(read: ReadResult, key: &Key, replica_id: u32) -> pb::GetResponse {
    pb::GetResponse {
        session: Some(encode_session_with_feed_key(read.session, key)),
        causal_token: read.causal_token,
        replica_id,
        id_replaced: read.id_replaced,
        revocations_staleness: read.staleness.into_iter().map(encode_region_revocation_lag).collect(),
        answered_at_ms: read.answered_at_ms,
    }
}

pub(crate) fn encode_region_revocation_lag(
    RegionStaleness { region, staleness_ms }: RegionStaleness,
) -> pb::RegionStaleness {
    pb::RegionStaleness { region, staleness_ms }
}

pub(crate) fn encode_revocation_receipt(receipt: RevocationReceipt) -> pb::Receipt {
    pb::Receipt {
        regions: receipt.regions.into_iter().map(encode_region_revocation_status).collect(),
        token: receipt.token,
    }
}

fn encode_region_revocation_status(
    (region, coverage): (String, RegionWriteReplicationStatus),
) -> pb::RegionReceipt {
    let count = |replicas: usize| u32::try_from(replicas).unwrap_or(u32::MAX);
    pb::RegionReceipt {
        region,
        applied: coverage.complete,
        replicas_applied: count(coverage.holding),
        replicas: count(coverage.replicas),
    }
}

pub(crate) fn encode_value(value: Value) -> pb::Value {
    let kind = match value.kind {
        ValueKind::Data => pb::value::Kind::Data(value.bytes),
        ValueKind::Text => pb::value::Kind::Text(to_string_lossy(&value.bytes)),
        ValueKind::Json => pb::value::Kind::Json(to_string_lossy(&value.bytes)),
    };
    pb::Value { kind: Some(kind) }
}

/// Converts a stored text value to a `String`, replacing any invalid UTF-8. No error is needed, because text
/// is validated when it is written.
fn to_string_lossy(bytes: &Bytes) -> String {
    // Try the strict conversion first because it is faster: it checks a word at a time, and the lossy one
    // checks each byte.
    std::str::from_utf8(bytes).map_or_else(|_| String::from_utf8_lossy(bytes).into_owned(), str::to_owned)
}

pub(crate) fn encode_auth_state(auth: AuthState) -> pb::AuthBlock {
    let owned = |names: Vec<std::sync::Arc<str>>| names.iter().map(|name| (**name).to_owned()).collect();
    pb::AuthBlock {
        principal: (*auth.principal).to_owned(),
        level: auth.level,
        methods: owned(auth.methods),
        auth_time_ms: auth.auth_time_ms,
        roles: owned(auth.roles),
        csrf_secret: auth.csrf_secret,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn receipt_reports_progress_per_region() {
        let pending = encode_region_revocation_status((
            "us".into(),
            RegionWriteReplicationStatus { holding: 2, replicas: 3, complete: false },
        ));
        assert_eq!((pending.applied, pending.replicas_applied, pending.replicas), (false, 2, 3));
    }
}
