//! Decodes the response to a forwarded request.

use sojourn_base::status::{Failure, Reason};
use sojourn_model::session::{AuthState, Key, Value, ValueKind, VersionVector};
use sojourn_proto::session::v1 as pb;
use sojourn_proto::session::v1::pipeline_reply::Reply;
use sojourn_replication::RegionWriteReplicationStatus;

use crate::coordinator::{
    LiveSession, OperationOutcome, ReadResult, RegionStaleness, RevocationReceipt, RevokeResult, WriteResult,
};
use crate::service::SessionResponse;

/// Converts another node's reply into a response, or into the error that the node returned.
pub fn decode_response(reply: Reply) -> Result<SessionResponse, Failure> {
    let (outcome, session_key, replica_id, new_session_id) = match reply {
        Reply::Get(read) => {
            let staleness =
                |pb::RegionStaleness { region, staleness_ms }| RegionStaleness { region, staleness_ms };
            let session_key = session_key_or_zeros(read.session.as_ref());
            let result = ReadResult {
                session: decode_session(read.session.unwrap_or_default()),
                causal_token: read.causal_token,
                id_replaced: read.id_replaced,
                staleness: read.revocations_staleness.into_iter().map(staleness).collect(),
                answered_at_ms: read.answered_at_ms,
            };
            (OperationOutcome::Read(result), session_key, read.replica_id, String::new())
        }
        Reply::Create(pb::CreateResponse {
            session_id: new_session_id,
            session: created,
            causal_token,
            replica_id,
        }) => {
            let session_key = session_key_or_zeros(created.as_ref());
            let written =
                WriteResult { session: created.map(decode_session), causal_token, ..WriteResult::default() };
            (OperationOutcome::Created(written), session_key, replica_id, new_session_id)
        }
        Reply::Update(pb::UpdateResponse {
            session: updated,
            causal_token,
            replica_id,
            expires_after_ms: ttl_from_last_use_ms,
        }) => {
            let session_key = session_key_or_zeros(updated.as_ref());
            let written = WriteResult {
                session: updated.map(decode_session),
                causal_token,
                expires_at_ms: 0,
                ttl_from_last_use_ms,
            };
            (OperationOutcome::Updated(written), session_key, replica_id, String::new())
        }
        Reply::Touch(pb::TouchResponse {
            expires_at_ms,
            causal_token,
            replica_id,
            expires_after_ms: ttl_from_last_use_ms,
        }) => {
            let written = WriteResult { session: None, causal_token, expires_at_ms, ttl_from_last_use_ms };
            (OperationOutcome::Touched(written), session_key_or_zeros(None), replica_id, String::new())
        }
        Reply::Rotate(pb::RotateResponse {
            session_id: new_session_id,
            session: rotated,
            causal_token,
            replica_id,
        }) => {
            let session_key = session_key_or_zeros(rotated.as_ref());
            let written =
                WriteResult { session: rotated.map(decode_session), causal_token, ..WriteResult::default() };
            (OperationOutcome::Rotated(written), session_key, replica_id, new_session_id)
        }
        Reply::Revoke(pb::RevokeResponse {
            revoked_at_ms,
            reason,
            causal_token,
            replica_id,
            receipt: applied,
        }) => {
            let revoked =
                RevokeResult { revoked_at_ms, reason, causal_token, receipt: decode_receipt(applied) };
            (OperationOutcome::Revoked(revoked), session_key_or_zeros(None), replica_id, String::new())
        }
        Reply::Receipt(reply) => (
            OperationOutcome::Receipt(decode_receipt(reply.receipt)),
            session_key_or_zeros(None),
            0,
            String::new(),
        ),
        Reply::Error(error) => return Err(error.into()),
        // A batch is forwarded as single reads.
        Reply::BatchGet(_) => return Err(Failure::new(Reason::Internal, "unexpected response type")),
    };
    Ok(SessionResponse { outcome, session_key, replica_id, new_session_id })
}

/// Returns the key of the session in a reply, or all zeros if the reply has no session.
fn session_key_or_zeros(session: Option<&pb::Session>) -> Key {
    Key(session.and_then(|session| session.feed_key[..].try_into().ok()).unwrap_or_default())
}

fn decode_session(session: pb::Session) -> LiveSession {
    let attributes =
        session.attributes.into_iter().filter_map(|(name, encoded)| Some((name, decode_value(encoded)?)));
    LiveSession {
        namespace: session.namespace,
        created_at_ms: session.created_at_ms,
        absolute_deadline_ms: session.absolute_deadline_ms,
        idle_timeout_ms: session.idle_timeout_ms,
        last_seen_ms: session.last_seen_ms,
        expires_at_ms: session.expires_at_ms,
        rotated_at_ms: session.rotated_at_ms,
        id: None,
        auth: session.auth.map(decode_auth_state),
        attributes: attributes.collect(),
        counters: session.counters.into_iter().collect(),
        sets: session.sets.into_iter().map(|(name, set)| (name, set.members)).collect(),
    }
    .with_user_generation(session.user_generation)
}

fn decode_value(value: pb::Value) -> Option<Value> {
    Some(match value.kind? {
        pb::value::Kind::Data(bytes) => Value { kind: ValueKind::Data, bytes },
        pb::value::Kind::Text(text) => Value { kind: ValueKind::Text, bytes: text.into() },
        pb::value::Kind::Json(json) => Value { kind: ValueKind::Json, bytes: json.into() },
    })
}

fn decode_auth_state(auth: pb::AuthBlock) -> AuthState {
    AuthState {
        principal: auth.principal.into(),
        level: auth.level,
        methods: auth.methods.into_iter().map(Into::into).collect(),
        auth_time_ms: auth.auth_time_ms,
        roles: auth.roles.into_iter().map(Into::into).collect(),
        csrf_secret: auth.csrf_secret,
        epoch_seen: VersionVector::new(),
    }
}

fn decode_receipt(receipt: Option<pb::Receipt>) -> RevocationReceipt {
    let pb::Receipt { regions, token } = receipt.unwrap_or_default();
    let regions = regions.into_iter().map(|region| {
        let coverage = RegionWriteReplicationStatus {
            holding: region.replicas_applied as usize,
            replicas: region.replicas as usize,
            complete: region.applied,
        };
        (region.region, coverage)
    });
    RevocationReceipt { regions: regions.collect(), token }
}
