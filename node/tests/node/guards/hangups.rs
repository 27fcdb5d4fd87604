//! Tests that a logout is applied even if its sender does not wait for the response.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures::stream;
use prost::Message;
use rustix::process::Signal;
use serde_json::json;
use sojourn_proto::session::v1 as pb;
use sojourn_proto::session::v1::session_service_client::SessionServiceClient;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_stream::wrappers::UnboundedReceiverStream;

use super::amplification::with_grpc_prefix;
use super::fixture::{OWN_NAMESPACE, PASSWORD, SecuredNode, default_grants};
use super::probe::load_node_tls;
use super::table::AccessPath;
use crate::support::http_port::{api_key, channel_with_api_key};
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

fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
    [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags, 0, 0, 0, stream], payload].concat()
}

/// Encodes the connection preface and one request.
fn encode_http2(path: &str, headers: &[(&str, &str)], body: &[u8]) -> Vec<u8> {
    let settings = frame(4, 0, 0, &[]);
    [&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..], &settings, &encode_http2_stream(1, path, headers, body)]
        .concat()
}

/// Each header value must be shorter than 127 bytes.
fn encode_http2_stream(stream: u8, path: &str, headers: &[(&str, &str)], body: &[u8]) -> Vec<u8> {
    let mut block = Vec::new();
    for (name, value) in [(":method", "POST"), (":scheme", "http"), (":path", path)].iter().chain(headers) {
        block.extend(
            [&[0, name.len() as u8], name.as_bytes(), &[value.len() as u8], value.as_bytes()].concat(),
        );
    }
    let headers = frame(1, 4, stream, &block);
    let last_data = frame(0, 1, stream, body);
    [headers, last_data].concat()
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

/// Returns a message in which `logout` follows `empty_call_count` calls that fail.
fn pipeline_message(empty_call_count: usize, logout: &pb::RevokeRequest) -> pb::PipelineRequest {
    let mut calls = vec![pb::PipelineCall::default(); empty_call_count];
    let call = Some(pb::pipeline_call::Call::Revoke(logout.clone()));
    calls.push(pb::PipelineCall { call, ..Default::default() });
    pb::PipelineRequest { calls }
}

#[tokio::test(flavor = "multi_thread")]
async fn unread_logout_is_applied_after_a_reset_unless_its_key_was_revoked() {
    let fixture = SecuredNode::start(&default_grants()).await;
    for is_key_revoked in [false, true] {
        let queued = log_in(&fixture, "queued").await;
        let unread = log_in(&fixture, "unread").await;
        let mut client =
            SessionServiceClient::new(channel_with_api_key(&fixture.api_address, &api_key("connect")));
        let (sender, requests) = tokio::sync::mpsc::unbounded_channel();
        sender.send(pipeline_message(60_000, &queued)).unwrap();
        let mut responses =
            client.pipeline(UnboundedReceiverStream::new(requests)).await.unwrap().into_inner();
        responses.message().await.unwrap();
        let get = pb::GetRequest {
            namespace: OWN_NAMESPACE.into(),
            session_id: unread.session_id.clone(),
            options: None,
        };
        if is_key_revoked {
            fixture.replace_files_and_reload(&[("api-keys", "")]);
            wait_until("the key is revoked", async || client.get(get.clone()).await.is_err()).await;
        }
        let _ = sender.send(pipeline_message(0, &unread));
        drop(sender);
        // A round trip on the same connection lets the message arrive before the reset.
        assert_eq!(client.get(get.clone()).await.is_err(), is_key_revoked);
        drop(responses);
        wait_until_revoked(&fixture, "the queued logout", queued).await;
        if is_key_revoked {
            fixture.node.session_client().get(get).await.unwrap();
        } else {
            wait_until_revoked(&fixture, "the unread logout", unread).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn grpc_port_applies_logouts_that_arrive_with_the_end_of_their_connection() {
    let fixture = SecuredNode::start(&default_grants()).await;
    let logouts = [log_in(&fixture, "1").await, log_in(&fixture, "2").await, log_in(&fixture, "3").await];
    let headers = [("content-type", "application/grpc")];
    let pipelined = with_grpc_prefix(&pipeline_message(0, &logouts[2]).encode_to_vec());
    let requests = [
        encode_http2(REVOKE, &headers, &with_grpc_prefix(&logouts[0].encode_to_vec())),
        encode_http2_stream(3, REVOKE, &headers, &with_grpc_prefix(&logouts[1].encode_to_vec())),
        encode_http2_stream(5, "/sojourn.session.v1.SessionService/Pipeline", &headers, &pipelined),
    ];
    let tls = load_node_tls(&fixture.issue_certificate(AccessPath::Grpc), AccessPath::Grpc);
    let socket = TcpStream::connect(fixture.daemon.cluster.listen_address(0)).await.unwrap();
    let handshake = TlsConnector::from(tls.client_config()).connect("127.0.0.1".try_into().unwrap(), socket);
    let mut socket = handshake.await.unwrap();
    fixture.process.send_signal(Signal::STOP);
    socket.write_all(&requests.concat()).await.unwrap();
    socket.shutdown().await.unwrap();
    fixture.process.send_signal(Signal::CONT);
    for (index, logout) in logouts.into_iter().enumerate() {
        wait_until_revoked(&fixture, &format!("logout {index}"), logout).await;
    }
}
