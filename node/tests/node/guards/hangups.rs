//! Tests that a logout is applied even if its sender does not wait for the response.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures::stream;
use prost::Message;
use serde_json::json;
use sojourn_proto::session::v1 as pb;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use super::amplification::with_grpc_prefix;
use super::fixture::{OWN_NAMESPACE, PASSWORD, SecuredNode, default_grants};
use crate::support::http_port::api_key;
use crate::support::nodes::{text_value, wait_until};

const REVOKE: &str = "/sojourn.session.v1.SessionService/Revoke";
const FORM: &str = "application/x-www-form-urlencoded";

/// Creates a session in the provider's session `sid`, and returns the request that would revoke it.
async fn log_in(fixture: &SecuredNode, sid: &str) -> pb::RevokeRequest {
    let set_attributes = [("oidc_sid".to_owned(), text_value(sid))].into();
    let changes = Some(pb::Changes { set_attributes, ..Default::default() });
    let create = pb::CreateRequest { namespace: OWN_NAMESPACE.into(), changes, ..Default::default() };
    let session_id = fixture.node.session_client().create(create).await.unwrap().into_inner().session_id;
    pb::RevokeRequest {
        namespace: OWN_NAMESPACE.into(),
        session_id,
        reason: "logout".into(),
        ..Default::default()
    }
}

async fn wait_until_revoked(fixture: &SecuredNode, case: &str, logout: pb::RevokeRequest) {
    let get = pb::GetRequest { namespace: logout.namespace, session_id: logout.session_id, options: None };
    wait_until(case, async || {
        let read = fixture.node.session_client().get(get.clone()).await;
        read.is_err_and(|status| status.code() == tonic::Code::FailedPrecondition)
    })
    .await;
}

fn encode_http1(path: &str, headers: &[(&str, &str)], body: &[u8]) -> Vec<u8> {
    let headers: String = headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
    [format!("POST {path} HTTP/1.1\r\nhost: localhost\r\n{headers}\r\n").as_bytes(), body].concat()
}

/// Encodes the connection preface and one request. Each header value must be shorter than 127 bytes.
fn encode_http2(path: &str, headers: &[(&str, &str)], body: &[u8]) -> Vec<u8> {
    let frame = |kind: u8, flags: u8, stream: u8, payload: &[u8]| {
        [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags, 0, 0, 0, stream], payload].concat()
    };
    let mut block = Vec::new();
    for (name, value) in [(":method", "POST"), (":scheme", "http"), (":path", path)].iter().chain(headers) {
        block.extend(
            [&[0, name.len() as u8], name.as_bytes(), &[value.len() as u8], value.as_bytes()].concat(),
        );
    }
    let settings = frame(4, 0, 0, &[]);
    let headers = frame(1, 4, 1, &block);
    let last_data = frame(0, 1, 1, body);
    [&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..], &settings, &headers, &last_data].concat()
}

#[tokio::test(flavor = "multi_thread")]
async fn logout_is_applied_after_its_connection_closes() {
    let fixture = SecuredNode::start(&default_grants()).await;
    let basic = format!("Basic {}", STANDARD.encode(format!("http:{PASSWORD}")));
    for case in ["oidc/1", "oidc/2", "connect/1", "connect/2", "grpc/2", "token/1"] {
        let logout = log_in(&fixture, case).await;
        let (kind, http_version) = case.split_once('/').unwrap();
        let (path, content_type, body) = match kind {
            "oidc" => {
                let token = fixture.provider.logout_token(json!({ "sid": case }));
                ("/oidc/redis/backchannel-logout", FORM, format!("logout_token={token}").into_bytes())
            }
            "connect" => (REVOKE, "application/proto", logout.encode_to_vec()),
            "grpc" => (REVOKE, "application/grpc", with_grpc_prefix(&logout.encode_to_vec())),
            _ => ("/revoke", FORM, format!("token={}", logout.session_id).into_bytes()),
        };
        let headers = [
            ("content-type", content_type),
            ("content-length", &body.len().to_string()),
            ("sojourn-api-key", &api_key("connect")),
            ("authorization", &basic),
        ];
        let encode = if http_version == "1" { encode_http1 } else { encode_http2 };
        let address = if kind == "token" { &fixture.http_address } else { &fixture.api_address };
        let mut socket = TcpStream::connect(address).await.unwrap();
        socket.write_all(&encode(path, &headers, &body)).await.unwrap();
        socket.shutdown().await.unwrap();
        wait_until_revoked(&fixture, case, logout).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn queued_logout_is_applied_after_its_pipeline_is_canceled() {
    let fixture = SecuredNode::start(&default_grants()).await;
    let logout = log_in(&fixture, "pipeline").await;
    // The errors for these empty calls exceed the flow-control window, so the logout stays queued behind them.
    let mut calls = vec![pb::PipelineCall::default(); 60_000];
    calls.push(pb::PipelineCall {
        call: Some(pb::pipeline_call::Call::Revoke(logout.clone())),
        ..Default::default()
    });
    let requests = stream::iter([pb::PipelineRequest { calls }]);
    let mut responses = fixture.node.session_client().pipeline(requests).await.unwrap().into_inner();
    responses.message().await.unwrap();
    drop(responses);
    wait_until_revoked(&fixture, "the queued logout", logout).await;
}
