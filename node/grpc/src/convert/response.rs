//! Encodes the responses of `SessionService`.

use prost::Message;
use sojourn_base::status::{Failure, Reason};
use sojourn_proto::session::v1 as pb;
use sojourn_proto::session::v1::batch_get_result::Outcome as BatchOutcome;
use sojourn_proto::session::v1::pipeline_reply::Reply;
use sojourn_service::coordinator::{OperationOutcome, RevokeResult, WriteResult};
use sojourn_service::service::{BatchRead, SessionResponse};

use super::read::{encode_get_response, encode_revocation_receipt, encode_session_with_feed_key};

pub(crate) fn error_reply(failure: Failure) -> Reply {
    Reply::Error(failure.into_error())
}

pub(crate) fn encode_reply(response: SessionResponse) -> Reply {
    let SessionResponse { session_key, replica_id, .. } = response;
    match_read_or_other_response(
        response,
        |read| Reply::Get(encode_get_response(read, &session_key, replica_id)),
        |reply| reply,
    )
}

/// Calls `on_read` with the result if the response is for a read. Otherwise, converts the response to a
/// protobuf reply and calls `on_reply`. Returns the callback's result.
pub(crate) fn match_read_or_other_response<R, T>(
    SessionResponse { outcome, session_key, replica_id, new_session_id }: SessionResponse<R>,
    on_read: impl FnOnce(R) -> T,
    on_reply: impl FnOnce(Reply) -> T,
) -> T {
    let encode_optional_session =
        |session: Option<_>| session.map(|live| encode_session_with_feed_key(live, &session_key));
    on_reply(match outcome {
        OperationOutcome::Read(read) => return on_read(read),
        OperationOutcome::Created(WriteResult { session, causal_token, .. }) => {
            Reply::Create(pb::CreateResponse {
                session_id: new_session_id,
                session: encode_optional_session(session),
                causal_token,
                replica_id,
            })
        }
        OperationOutcome::Updated(WriteResult { session, causal_token, ttl_from_last_use_ms, .. }) => {
            Reply::Update(pb::UpdateResponse {
                session: encode_optional_session(session),
                causal_token,
                replica_id,
                expires_after_ms: ttl_from_last_use_ms,
            })
        }
        OperationOutcome::Touched(WriteResult {
            causal_token, expires_at_ms, ttl_from_last_use_ms, ..
        }) => Reply::Touch(pb::TouchResponse {
            expires_at_ms,
            causal_token,
            replica_id,
            expires_after_ms: ttl_from_last_use_ms,
        }),
        OperationOutcome::Rotated(WriteResult { session, causal_token, .. }) => {
            Reply::Rotate(pb::RotateResponse {
                session_id: new_session_id,
                session: encode_optional_session(session),
                causal_token,
                replica_id,
            })
        }
        OperationOutcome::Revoked(RevokeResult { revoked_at_ms, reason, causal_token, receipt: applied }) => {
            let receipt = Some(encode_revocation_receipt(applied));
            Reply::Revoke(pb::RevokeResponse { revoked_at_ms, reason, causal_token, replica_id, receipt })
        }
        OperationOutcome::Receipt(applied) => {
            Reply::Receipt(pb::ReceiptResponse { receipt: Some(encode_revocation_receipt(applied)) })
        }
    })
}

/// Encodes the results of a `BatchGet`. Results that do not fit into one message are replaced by errors.
pub(crate) fn encode_batch_reply(results: Vec<Result<SessionResponse, Failure>>, bytes_max: usize) -> Reply {
    // Reserve half of the message for the errors that replace results which do not fit.
    let mut remaining_bytes = bytes_max / 2;
    let results = results.into_iter().map(|result| {
        let outcome = match result.map_or_else(error_reply, encode_reply) {
            Reply::Get(found) => BatchOutcome::Found(found),
            Reply::Error(error) => BatchOutcome::Error(error),
            _ => BatchOutcome::Error(Failure::new(Reason::Internal, "unexpected response type").into_error()),
        };
        let result = pb::BatchGetResult { outcome: Some(outcome) };
        if let Some(left) = remaining_bytes.checked_sub(result.encoded_len()) {
            remaining_bytes = left;
            return result;
        }
        let failure = BatchRead::response_too_large();
        pb::BatchGetResult { outcome: Some(BatchOutcome::Error(failure.into_error())) }
    });
    Reply::BatchGet(pb::BatchGetResponse { results: results.collect() })
}
