//! Encodes an operation for forwarding to another node.

use sojourn_model::command::Changes;
use sojourn_model::session::SessionFieldName;
use sojourn_proto::session::v1 as pb;
use sojourn_proto::session::v1::pipeline_call::Call;
use sojourn_replication::Consistency;
use sojourn_storage::engine::Durability;

use crate::coordinator::{ReadOptions, RevocationWaitOptions, SessionOperation, WriteOptions};
use crate::service::protobuf::{encode_auth_state, encode_value};

/// Encodes an operation as the request that a gRPC client would send.
pub fn encode_request(namespace: &str, session_id: &str, operation: &SessionOperation) -> Call {
    let namespace = namespace.to_owned();
    let session_id = session_id.to_owned();
    match operation {
        SessionOperation::Read(options) => {
            Call::Get(pb::GetRequest { namespace, session_id, options: Some(encode_read_options(options)) })
        }
        SessionOperation::Create(create) => Call::Create(pb::CreateRequest {
            namespace,
            adopted_session_id: session_id,
            idle_timeout_ms: create.idle_timeout_ms,
            absolute_timeout_ms: create.absolute_timeout_ms,
            changes: Some(encode_changes(&create.changes.changes, &create.changes.device)),
            options: Some(encode_write_options(&create.options)),
            clamp_timeouts: create.clamp_timeouts,
            open_ended: create.open_ended,
            ..pb::CreateRequest::default()
        }),
        SessionOperation::Update(request) => {
            let update = request.requested_update();
            let expected = update.expected.iter().map(|expected| pb::Expectation {
                name: expected.name.to_string(),
                value: expected.value.clone().map(encode_value),
            });
            Call::Update(pb::UpdateRequest {
                namespace,
                session_id,
                changes: Some(encode_changes(&update.changes, &request.device_name)),
                touch: update.touch,
                return_session: request.return_session,
                options: Some(encode_write_options(&request.options)),
                expected_here: expected.collect(),
                idle_timeout_ms: update.idle_timeout_ms,
                exact_deadline: update.exact_deadline,
            })
        }
        SessionOperation::Touch(touch) => Call::Touch(pb::TouchRequest {
            namespace,
            session_id,
            options: Some(encode_write_options(&touch.options)),
            idle_timeout_ms: touch.idle_timeout_ms,
            exact_deadline: touch.exact_deadline,
        }),
        SessionOperation::Rotate(rotate) => Call::Rotate(pb::RotateRequest {
            namespace,
            session_id,
            changes: Some(encode_changes(&rotate.changes.changes, &rotate.changes.device)),
            grace_ms: rotate.grace_ms.map(|grace_ms| u32::try_from(grace_ms).unwrap_or(u32::MAX)),
            touch: rotate.touch,
            return_session: rotate.return_session,
            options: Some(encode_write_options(&rotate.options)),
            end_if_replaced: rotate.revoke_if_old_id_presented,
            ..pb::RotateRequest::default()
        }),
        SessionOperation::Revoke(revoke) => Call::Revoke(pb::RevokeRequest {
            namespace,
            session_id,
            reason: revoke.reason.clone(),
            options: Some(encode_write_options(&revoke.options)),
            wait: Some(encode_revocation_wait_options(&revoke.wait)),
        }),
        SessionOperation::GetRevocationReceipt(query) => Call::Receipt(pb::ReceiptRequest {
            namespace,
            session_id,
            token: query.revocation_token.clone(),
            wait: Some(encode_revocation_wait_options(&query.regions_to_await)),
        }),
    }
}

fn encode_read_options(options: &ReadOptions) -> pb::ReadOptions {
    pb::ReadOptions {
        consistency: encode_consistency(options.consistency).into(),
        causal_token: options.causal_token.clone(),
        revocations_staleness_ms_max: options.revocations_staleness_ms_max,
        report_revocations_staleness: options.report_revocations_staleness,
        attributes: options.attributes.clone(),
        login_level_min: options.login_level_min,
        login_age_ms_max: options.login_age_ms_max,
        touch: options.touch_session,
    }
}

fn encode_write_options(options: &WriteOptions) -> pb::WriteOptions {
    let durability = match options.durability {
        None => pb::Durability::Unspecified,
        Some(Durability::Buffered) => pb::Durability::Buffered,
        Some(Durability::Synced) => pb::Durability::Synced,
    };
    pb::WriteOptions {
        consistency: encode_consistency(options.consistency).into(),
        durability: durability.into(),
        idempotency_key: options.idempotency_key.clone(),
        causal_token: options.causal_token.clone(),
    }
}

fn encode_consistency(level: Option<Consistency>) -> pb::Consistency {
    match level {
        None => pb::Consistency::Unspecified,
        Some(Consistency::LocalOne) => pb::Consistency::LocalOne,
        Some(Consistency::LocalQuorum) => pb::Consistency::LocalQuorum,
        Some(Consistency::EachQuorum) => pb::Consistency::EachQuorum,
        Some(Consistency::All) => pb::Consistency::All,
    }
}

fn encode_revocation_wait_options(wait: &RevocationWaitOptions) -> pb::ReceiptWait {
    pb::ReceiptWait { all: wait.all, regions: wait.regions.clone() }
}

fn encode_changes(changes: &Changes, device: &str) -> pb::Changes {
    let sets = changes.change_sets.iter().map(|set| pb::SetChange {
        name: set.name.to_string(),
        add: set.add.clone(),
        remove: set.remove.clone(),
    });
    pb::Changes {
        set_attributes: changes
            .set_attributes
            .iter()
            .map(|(name, attribute)| (name.to_string(), encode_value(attribute.clone())))
            .collect(),
        remove_attributes: names_to_strings(&changes.remove_attributes),
        add_counters: changes.add_counters.iter().map(|(name, amount)| (name.to_string(), *amount)).collect(),
        change_sets: sets.collect(),
        set_auth: changes.set_auth.clone().map(encode_auth_state),
        device: device.to_owned(),
    }
}

fn names_to_strings(names: &[SessionFieldName]) -> Vec<String> {
    names.iter().map(SessionFieldName::to_string).collect()
}
