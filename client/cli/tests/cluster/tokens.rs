//! Tests causal tokens.
//!
//! A request with a token sees the token's writes in every region, or fails with `NOT_YET` before its
//! deadline.

use sojourn_client::{CausalToken, Changes, Created, Error, SessionId};
use sojourn_proto::session::v1::pipeline_call::Call;
use sojourn_proto::session::v1::pipeline_reply::Reply;
use sojourn_proto::session::v1::session_service_client::SessionServiceClient;
use sojourn_proto::session::v1::{self as pb, value::Kind};
use tonic::transport::Channel;

use crate::harness::{Cluster, eventually};
use crate::raw_grpc;
use crate::shared::{SharedCluster, shop};

/// An upper bound on the size of a causal token for a partition that three nodes write to.
const TOKEN_BYTES_MAX: usize = 64;

/// A raw gRPC connection to one node. Unlike a client, it never fails over to another node.
struct NodeConnection(SessionServiceClient<Channel>);

impl NodeConnection {
    async fn connect(cluster: &Cluster, region: &str) -> Self {
        Self(SessionServiceClient::new(cluster.channel(region).await))
    }

    async fn read_text_attribute(
        &mut self,
        id: &SessionId,
        name: &str,
        token: &CausalToken,
    ) -> Result<Option<String>, String> {
        let options = Some(pb::ReadOptions { causal_token: token_bytes(token), ..Default::default() });
        let get = pb::GetRequest { namespace: shop().into(), session_id: id.reveal().into(), options };
        let Reply::Get(response) = self.send_request(Call::Get(get)).await? else {
            panic!("unexpected response")
        };
        let kind = response.session.unwrap().attributes.remove(name).and_then(|value| value.kind);
        Ok(kind.map(|kind| if let Kind::Text(text) = kind { text } else { panic!("expected a text value") }))
    }

    async fn touch(&mut self, id: &SessionId, token: &CausalToken) -> Result<(), String> {
        let options = Some(pb::WriteOptions { causal_token: token_bytes(token), ..Default::default() });
        let touch = pb::TouchRequest {
            namespace: shop().into(),
            session_id: id.reveal().into(),
            options,
            ..Default::default()
        };
        self.send_request(Call::Touch(touch)).await.map(drop)
    }

    /// Sends a request with a 300 ms timeout, and returns the reply or the error reason.
    async fn send_request(&mut self, call: Call) -> Result<Reply, String> {
        match raw_grpc::send_pipelined(&self.0, call, 300).await.unwrap() {
            Reply::Error(error) => Err(error.reason),
            reply => Ok(reply),
        }
    }
}

fn token_bytes(token: &CausalToken) -> bytes::Bytes {
    token.as_bytes().to_vec().into()
}

/// Forges a token that refers to the 100th write after the one that `token` refers to.
fn forge_token(token: &CausalToken) -> CausalToken {
    let mut bytes = token.as_bytes().to_vec();
    *bytes.last_mut().unwrap() += 100;
    CausalToken::from_bytes(bytes)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partitioned_region_returns_not_yet_until_it_has_tokens_writes() {
    let cluster = Cluster::start("eu,us,ap", 1);
    let eu = cluster.pinned_client("eu").await;
    let us = cluster.pinned_client("us").await;
    let Created { id, token: creation_token, .. } = eu.create(shop()).await.unwrap();
    // The raw requests below have too short a timeout to wait for replication.
    eventually("digests match", || async { cluster.digests_agree() }).await;
    let mut remote_nodes =
        [NodeConnection::connect(&cluster, "us").await, NodeConnection::connect(&cluster, "ap").await];
    for node in &mut remote_nodes {
        assert_eq!(node.read_text_attribute(&id, "step", &creation_token).await.unwrap(), None);
    }

    cluster.isolate("eu");
    let written = eu.update(shop(), &id, Changes::new().set("step", "paid")).await.unwrap().token;
    assert!(written.as_bytes().len() < TOKEN_BYTES_MAX);
    for node in &mut remote_nodes {
        assert_eq!(node.read_text_attribute(&id, "step", &written).await.unwrap_err(), "NOT_YET");
        assert_eq!(node.touch(&id, &written).await.unwrap_err(), "NOT_YET");
        assert_eq!(
            node.read_text_attribute(&id, "step", &creation_token).await.unwrap(),
            None,
            "a read with an already applied token must be served"
        );
    }

    cluster.heal();
    let read = us.get(shop(), &id).after(&written).timeout_ms(30_000).await.unwrap();
    assert_eq!(read.session.text("step"), Some("paid"));
    // A read also returns a token, so that a later read in any region is at least as new (monotonic reads).
    let later = cluster
        .pinned_client("ap")
        .await
        .get(shop(), &id)
        .after(&read.token)
        .timeout_ms(30_000)
        .await
        .unwrap();
    assert_eq!(later.session.text("step"), Some("paid"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_switching_regions_reads_its_own_writes_in_order() {
    let cluster = SharedCluster::get();
    let clients = [cluster.client("eu").await, cluster.client("us").await, cluster.client("ap").await];
    let Created { id, mut token, .. } = clients[0].create(shop()).await.unwrap();
    for step in 1..=30_usize {
        let writer = &clients[step % 3];
        let reader = &clients[(step + 1) % 3];
        let changes = Changes::new().set("step", step.to_string()).add("n", 1);
        let written = writer.update(shop(), &id, changes).after(&token).await.unwrap().token;
        let read = reader.get(shop(), &id).after(&written).await.unwrap();
        assert_eq!(read.session.text("step"), Some(step.to_string().as_str()), "the later write must win");
        assert_eq!(read.session.counter("n"), i64::try_from(step).unwrap());
        assert!(read.token.as_bytes().len() < TOKEN_BYTES_MAX);
        token = read.token;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forged_token_fails_only_its_own_request() {
    let cluster = SharedCluster::get();
    let clients = [cluster.client("eu").await, cluster.client("us").await, cluster.client("ap").await];
    let Created { id, token, .. } = clients[0].create(shop()).await.unwrap();
    for (client, region) in clients.iter().zip(["eu", "us", "ap"]) {
        let mut node = NodeConnection::connect(&cluster, region).await;
        assert_eq!(
            node.read_text_attribute(&id, "a", &forge_token(&token)).await.unwrap_err(),
            "NOT_YET",
            "{region}"
        );
        assert_eq!(node.touch(&id, &forge_token(&token)).await.unwrap_err(), "NOT_YET", "{region}");
        client.update(shop(), &id, Changes::new().add("n", 1)).after(&token).await.unwrap();
        let junk = client.get(shop(), &id).after(&CausalToken::from_bytes(&b"junk"[..])).await.unwrap_err();
        assert!(matches!(junk, Error::InvalidArgument(_)), "{junk}");
    }
}
