use std::path::Path;

use sojourn_toolkit::dev_ca::TlsDir;
use sojourn_toolkit::host;
use tokio::net::TcpListener;

use super::*;
use crate::workload::{OperationKind, WorkloadOperation, WorkloadTarget};

const ANY_OPERATION: WorkloadOperation =
    WorkloadOperation { kind: OperationKind::Read, session_index: 0, sequence_number: 0 };

fn cluster_state_with_certificates(dir: &Path) -> ClusterState {
    let state = ClusterState::new(dir, vec!["eu".into()], 1, 7001);
    TlsDir::new(dir.join("tls")).ensure_certificates_exist("dev", &[("eu".into(), "eu-1".into())]).unwrap();
    state
}

/// Starts an echo server in this process and returns a channel to it.
async fn start_echo_server(state: &ClusterState) -> Channel {
    let cert = state.ca_file.with_file_name("eu-1.pem");
    let key = state.ca_file.with_file_name("eu-1.key");
    let tls = tls::server_config(&state.ca_file, &cert, &key).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    host::spawn(server::serve(listener, tls));
    tls::connect_channel(state, &address).await.unwrap()
}

#[tokio::test]
async fn unary_and_streaming_responses_have_the_requested_size() {
    let dir = tempfile::tempdir().unwrap();
    let channel = start_echo_server(&cluster_state_with_certificates(dir.path())).await;
    for size in [
        MessageSizes { request_bytes: 52, response_bytes: 642 },
        MessageSizes { request_bytes: 1, response_bytes: 0 },
    ] {
        UnaryEchoTarget::new(channel.clone(), size).execute(ANY_OPERATION).await.unwrap();
        let stream = StreamingEchoTarget::open(&channel, size).await.unwrap();
        let calls = (0..100).map(|_| stream.execute(ANY_OPERATION));
        futures::future::try_join_all(calls).await.unwrap();
    }
}

#[tokio::test]
async fn response_of_unexpected_size_is_an_error() {
    let dir = tempfile::tempdir().unwrap();
    let channel = start_echo_server(&cluster_state_with_certificates(dir.path())).await;
    let size = MessageSizes { request_bytes: 52, response_bytes: codec::RESPONSE_BYTES_MAX + 1 };
    assert!(UnaryEchoTarget::new(channel.clone(), size).execute(ANY_OPERATION).await.is_err());
    assert!(StreamingEchoTarget::open(&channel, size).await.unwrap().execute(ANY_OPERATION).await.is_err());
}
