//! Tests that forwarding preserves every field. A forwarded request and its response are converted to the
//! service's types and back again.

use bytes::Bytes;
use sojourn_proto::session::v1 as pb;
use sojourn_proto::session::v1::pipeline_call::Call;
use sojourn_proto::session::v1::pipeline_reply::Reply;
use sojourn_service::internal::IdOptions;
use sojourn_service::service::RequestSource;
use sojourn_service::service::forward::{decode, encode};

use super::{DecodedRequest, decode_request, encode_reply, take_method_and_namespace};

fn sample_values() -> impl Iterator<Item = (String, pb::Value)> {
    use pb::value::Kind::{Data, Json, Text};
    let kinds =
        [("d", Data(Bytes::from_static(b"\xff"))), ("j", Json("[1]".into())), ("t", Text("é".into()))];
    kinds.into_iter().map(|(name, kind)| (name.to_owned(), pb::Value { kind: Some(kind) }))
}

fn sample_auth() -> Option<pb::AuthBlock> {
    Some(pb::AuthBlock {
        principal: "ada".into(),
        level: 2,
        methods: vec!["pwd".into()],
        auth_time_ms: 3,
        roles: vec!["admin".into()],
        csrf_secret: "csrf".into(),
    })
}

fn sample_requests() -> [Call; 7] {
    let namespace = || "shop".to_owned();
    let id = || "id".to_owned();
    let changes = Some(pb::Changes {
        set_attributes: sample_values().collect(),
        remove_attributes: vec!["gone".into()],
        add_counters: [("n".to_owned(), -2)].into(),
        change_sets: vec![pb::SetChange {
            name: "s".into(),
            add: vec!["x".into()],
            remove: vec!["y".into()],
        }],
        set_auth: sample_auth(),
        device: "phone".into(),
    });
    let options = |consistency, durability| {
        Some(pb::WriteOptions {
            consistency,
            durability,
            idempotency_key: "key".into(),
            causal_token: "token".into(),
        })
    };
    let read_options = pb::ReadOptions {
        consistency: 2,
        causal_token: "token".into(),
        revocations_staleness_ms_max: Some(5),
        report_revocations_staleness: true,
        attributes: vec!["a".into()],
        login_level_min: 6,
        login_age_ms_max: Some(7),
        touch: true,
    };
    let wait = Some(pb::ReceiptWait { all: true, regions: vec!["eu".into()] });
    [
        Call::Get(pb::GetRequest { namespace: namespace(), session_id: id(), options: Some(read_options) }),
        Call::Create(pb::CreateRequest {
            namespace: namespace(),
            adopted_session_id: id(),
            idle_timeout_ms: 1,
            absolute_timeout_ms: 2,
            changes: changes.clone(),
            options: options(0, 0),
            clamp_timeouts: true,
            open_ended: true,
            switched_at_ms: 3,
            login_proof: "proof".into(),
            short_id: true,
        }),
        Call::Update(pb::UpdateRequest {
            namespace: namespace(),
            session_id: id(),
            changes: changes.clone(),
            touch: true,
            return_session: true,
            options: options(1, 1),
            expected_here: sample_values()
                .map(|(name, value)| pb::Expectation { name, value: Some(value) })
                .collect(),
            idle_timeout_ms: Some(3),
            exact_deadline: true,
        }),
        Call::Touch(pb::TouchRequest {
            namespace: namespace(),
            session_id: id(),
            options: options(2, 2),
            idle_timeout_ms: Some(3),
            exact_deadline: true,
        }),
        Call::Rotate(pb::RotateRequest {
            namespace: namespace(),
            session_id: id(),
            changes,
            grace_ms: Some(4),
            touch: true,
            return_session: true,
            options: options(3, 1),
            end_if_replaced: true,
            short_id: true,
            same_login: true,
        }),
        Call::Revoke(pb::RevokeRequest {
            namespace: namespace(),
            session_id: id(),
            reason: "logout".into(),
            options: options(4, 2),
            wait: wait.clone(),
        }),
        Call::Receipt(pb::ReceiptRequest {
            namespace: namespace(),
            session_id: id(),
            token: "token".into(),
            wait,
        }),
    ]
}

#[test]
fn forwarded_request_equals_original() {
    for call in sample_requests() {
        let mut received = call.clone();
        let (_, namespace) = take_method_and_namespace(&mut received);
        let DecodedRequest::SingleSession(decoded) = decode_request(received, RequestSource::Client) else {
            panic!("expected a batch")
        };
        let Ok(operation) = &decoded.operation else { panic!("malformed: {call:?}") };
        assert_eq!(
            IdOptions::from_call(&call).add_to(encode::encode_request(
                &namespace,
                &decoded.session_id,
                operation
            )),
            call
        );
    }
}

#[test]
fn forwarded_response_equals_original() {
    let session = Some(pb::Session {
        user_generation: 2,
        namespace: "shop".into(),
        created_at_ms: 1,
        absolute_deadline_ms: 2,
        idle_timeout_ms: 3,
        last_seen_ms: 4,
        expires_at_ms: 5,
        auth: sample_auth(),
        attributes: sample_values().collect(),
        counters: [("n".to_owned(), -2)].into(),
        sets: [("s".to_owned(), pb::SetMembers { members: vec!["x".into()] })].into(),
        rotated_at_ms: 6,
        feed_key: vec![7; 16].into(),
    });
    let region = pb::RegionReceipt { region: "eu".into(), applied: true, replicas_applied: 2, replicas: 3 };
    let receipt = Some(pb::Receipt { regions: vec![region], token: "receipt".into() });
    let token = || Bytes::from_static(b"token");
    let replies = [
        Reply::Get(pb::GetResponse {
            session: session.clone(),
            causal_token: token(),
            replica_id: 8,
            id_replaced: true,
            revocations_staleness: vec![pb::RegionStaleness { region: "us".into(), staleness_ms: Some(9) }],
            answered_at_ms: 10,
        }),
        Reply::Create(pb::CreateResponse {
            session_id: "id".into(),
            session: session.clone(),
            causal_token: token(),
            replica_id: 8,
        }),
        Reply::Update(pb::UpdateResponse {
            session: session.clone(),
            causal_token: token(),
            replica_id: 8,
            expires_after_ms: 9,
        }),
        Reply::Touch(pb::TouchResponse {
            expires_at_ms: 7,
            causal_token: token(),
            replica_id: 8,
            expires_after_ms: 9,
        }),
        Reply::Rotate(pb::RotateResponse {
            session_id: "id".into(),
            session,
            causal_token: token(),
            replica_id: 8,
        }),
        Reply::Revoke(pb::RevokeResponse {
            revoked_at_ms: 7,
            reason: "logout".into(),
            causal_token: token(),
            replica_id: 8,
            receipt: receipt.clone(),
        }),
        Reply::Receipt(pb::ReceiptResponse { receipt }),
    ];
    for served in replies {
        assert_eq!(decode::decode_response(served.clone()).map(encode_reply), Ok(served));
    }
}
