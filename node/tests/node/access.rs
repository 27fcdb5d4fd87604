//! Tests access control with two tenants on one node: grants for gRPC and Redis, quotas, per-client limits
//! and the audit log.

use std::fmt::Debug;

use prost::Message;
use sojourn_node::access::{METHOD_ROLES, Role};
use sojourn_node::coordinator::CausalToken;
use sojourn_node::session::{Origin, ReplicaId};
use sojourn_proto::directory::v1 as directory;
use sojourn_proto::directory::v1::directory_service_client::DirectoryServiceClient;
use sojourn_proto::export::v1 as export;
use sojourn_proto::export::v1::export_service_client::ExportServiceClient;
use sojourn_proto::session::v1 as pb;
use sojourn_proto::session::v1::pipeline_call::Call;
use sojourn_proto::session::v1::session_service_client::SessionServiceClient;
use tonic::body::Body;
use tonic::client::{Grpc, GrpcService};
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::codegen::{Body as HttpBody, StdError};
use tonic::transport::Channel;
use tonic::{Code, Request, Status};
use tonic_types::StatusExt;

use crate::support::nodes::{TestCluster, assert_rejected, free_address, wait_until};

const GRANTS: &str = "
    [[grant]]
    client = 'shop'
    roles = ['operate']
    [[grant]]
    client = 'one'
    namespaces = ['one']
    roles = ['app', 'watch', 'export', 'admin']
    [[grant]]
    client = 'two'
    namespaces = ['two', 'redis']
    roles = ['app', 'watch', 'export', 'admin']
    [[grant]]
    client = 'default'
    namespaces = ['redis']
    roles = ['read']
";

/// A gRPC codec that passes encoded messages through unchanged.
#[derive(Default)]
pub(crate) struct RawBytesCodec;

impl Codec for RawBytesCodec {
    type Encode = Vec<u8>;
    type Decode = Vec<u8>;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for RawBytesCodec {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, item: Vec<u8>, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        bytes::BufMut::put_slice(out, &item);
        Ok(())
    }
}

impl Decoder for RawBytesCodec {
    type Item = Vec<u8>;
    type Error = Status;

    fn decode(&mut self, input: &mut DecodeBuf<'_>) -> Result<Option<Vec<u8>>, Status> {
        Ok(Some(bytes::Buf::copy_to_bytes(input, bytes::Buf::remaining(input)).to_vec()))
    }
}

/// Calls the gRPC method at `path` with a request that sets only the namespace. This works for any method,
/// because the namespace is always the first field of a request that has one.
pub(crate) async fn call_rpc(
    channel: &(
         impl GrpcService<Body, ResponseBody: HttpBody<Error: Into<StdError>> + Send + 'static, Error: Debug>
         + Clone
     ),
    path: &str,
    namespace: &str,
) -> Result<(), Status> {
    let mut grpc = Grpc::new(channel.clone());
    grpc.ready().await.unwrap();
    let request = pb::GetRequest { namespace: namespace.to_owned(), ..Default::default() }.encode_to_vec();
    let path = PathAndQuery::try_from(path).unwrap();
    let mut responses = grpc.server_streaming(Request::new(request), path, RawBytesCodec).await?.into_inner();
    responses.message().await.map(drop)
}

pub(crate) fn error_reason(status: &Status) -> String {
    status.get_details_error_info().map(|info| info.reason).unwrap_or_default()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_that_touches_needs_the_app_role() {
    let cluster = TestCluster::new(&[("eu", "eu-1")]);
    let grants = cluster.dir().join("grants.toml");
    std::fs::write(&grants, GRANTS).unwrap();
    let _node = cluster.start(0, &format!("[access]\ngrants_file = '{}'\n", grants.display())).await;
    for (client, touch, is_granted) in
        [("default", false, true), ("default", true, false), ("two", true, true)]
    {
        let options = Some(pb::ReadOptions { touch, ..Default::default() });
        let get = pb::GetRequest { namespace: "redis".into(), session_id: "A".repeat(43), options };
        let failed =
            SessionServiceClient::new(cluster.channel_as_client(0, client)).get(get).await.unwrap_err();
        assert_eq!(
            error_reason(&failed),
            if is_granted { "SESSION_NOT_FOUND" } else { "NOT_GRANTED" },
            "{client} {touch}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_rpc_exposes_another_tenants_data() {
    let cluster = TestCluster::new(&[("eu", "eu-1")]);
    let grants = cluster.dir().join("grants.toml");
    std::fs::write(&grants, GRANTS).unwrap();
    let node = cluster.start(0, &format!("[access]\ngrants_file = '{}'\n", grants.display())).await;
    let [one, two, stranger] = ["one", "two", "stranger"].map(|name| cluster.channel_as_client(0, name));
    for (path, role) in METHOD_ROLES {
        let rejection = call_rpc(&stranger, path, "one").await.unwrap_err();
        assert_eq!(
            (rejection.code(), error_reason(&rejection).as_str()),
            (Code::PermissionDenied, "NOT_GRANTED"),
            "{path}"
        );
        let Some(role) = role else { continue };
        let rejection = call_rpc(&one, path, "two").await.unwrap_err();
        assert_eq!(error_reason(&rejection), "NOT_GRANTED", "{path}");
        let own_namespace_error = call_rpc(&one, path, "one").await.err().map(|status| error_reason(&status));
        assert_eq!(
            own_namespace_error.as_deref() == Some("NOT_GRANTED"),
            *role == Role::Operate || path.contains("/sojourn.access."),
            "{path}: {own_namespace_error:?}"
        );
    }

    let create = |namespace: &str| pb::CreateRequest { namespace: namespace.into(), ..Default::default() };
    let created = SessionServiceClient::new(two.clone()).create(create("two")).await.unwrap().into_inner();
    let namespace = "two".to_owned();
    let session_id = created.session_id;
    let get = pb::GetRequest { namespace, session_id, ..Default::default() };
    let calls = [Call::Create(create("two")), Call::Get(get)];
    let calls: Vec<_> = (1..)
        .zip(calls)
        .map(|(id, call)| pb::PipelineCall { id, call: Some(call), ..Default::default() })
        .collect();
    for (channel, expected) in [(&one, true), (&two, false)] {
        let stream = futures::stream::iter([pb::PipelineRequest { calls: calls.clone() }]);
        let mut responses =
            SessionServiceClient::new(channel.clone()).pipeline(stream).await.unwrap().into_inner();
        let mut seen = 0;
        while let Some(response) = responses.message().await.unwrap() {
            for reply in response.replies {
                let is_denied = matches!(&reply.reply, Some(pb::pipeline_reply::Reply::Error(it)) if it.reason == "NOT_GRANTED");
                assert_eq!(is_denied, expected);
                seen += 1;
            }
        }
        assert_eq!(seen, calls.len());
    }

    for (channel, namespace) in [(&one, "one"), (&two, "two")] {
        let set = directory::SetPolicyRequest { namespace: namespace.into(), ..Default::default() };
        DirectoryServiceClient::new(channel.clone()).set_policy(set).await.unwrap();
    }
    let list = directory::ListPoliciesRequest::default();
    let listed = DirectoryServiceClient::new(one.clone()).list_policies(list).await.unwrap().into_inner();
    let names: Vec<String> = listed.policies.into_iter().map(|policy| policy.namespace).collect();
    assert_eq!(names, ["one"]);
    for partition in 0..=1 {
        let list = export::ListNamespacesRequest { partition, ..Default::default() };
        let found = ExportServiceClient::new(one.clone()).list_namespaces(list).await;
        assert!(found.is_ok_and(|found| !found.into_inner().live_records.contains_key("two")));
    }

    // An invalid grants file changes nothing, and a valid one takes effect without a restart.
    std::fs::write(&grants, "[[grant]]").unwrap();
    assert!(
        call_rpc(&one, METHOD_ROLES[1].0, "two")
            .await
            .is_err_and(|status| error_reason(&status) == "NOT_GRANTED")
    );
    std::fs::write(&grants, GRANTS.replace("'two', 'redis'", "'two'").replace("['one']", "['one', 'two']"))
        .unwrap();
    wait_until("the new grants take effect", async || {
        call_rpc(&one, METHOD_ROLES[1].0, "two")
            .await
            .is_err_and(|status| error_reason(&status) != "NOT_GRANTED")
    })
    .await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn redis_users_get_the_grants_for_their_user_name() {
    let cluster = TestCluster::new(&[("eu", "eu-1")]);
    let address = free_address();
    let file = |name: &str, text: &str| {
        std::fs::write(cluster.dir().join(name), text).unwrap();
        cluster.dir().join(name).display().to_string()
    };
    let log = cluster.dir().join("audit.jsonl");
    let grants = file("grants.toml", GRANTS);
    let user_password = file("two", "password of two");
    let shared_password = file("all", "common password");
    let extra_config = format!(
        "[access]\ngrants_file = '{grants}'\n[redis]\nlisten = '{address}'\npassword_file = '{shared_password}'\n\
         users = {{ two = '{user_password}' }}\n[audit]\nfile = '{}'\n",
        log.display()
    );
    let node = cluster.start(0, &extra_config).await;
    let mut redis = crate::support::RedisClient::connect(&address).await;
    redis
        .assert_replies(&[
            ("AUTH two 'common password'", "WRONGPASS invalid username-password pair or user is disabled."),
            ("AUTH whoever 'common password'", "OK"),
            ("GET k", "nil"),
            (
                "SET k v",
                "NOPERM client default has not been granted the app role in namespace redis (NOT_GRANTED)",
            ),
            ("AUTH two 'password of two'", "OK"),
            ("SET k v", "OK"),
            ("EVAL \"return redis.call('GET','k')\" 0", "v"),
            ("SELECT 1", "OK"),
            (
                "GET k",
                "NOPERM client two has not been granted the read role in namespace redis.1 (NOT_GRANTED)",
            ),
            (
                "FLUSHALL",
                "NOPERM client two has not been granted the admin role in namespace redis.1 (NOT_GRANTED)",
            ),
            ("SELECT 0", "OK"),
            ("FLUSHDB", "OK"),
            ("GET k", "nil"),
        ])
        .await;
    let audit_log = || std::fs::read_to_string(&log).unwrap_or_default();
    for (method, outcome) in
        [("SET", "NOT_GRANTED"), ("Create", "OK"), ("FLUSHALL", "NOT_GRANTED"), ("EndNamespace", "OK")]
    {
        let client = if method == "SET" { "default" } else { "two" };
        wait_until(&format!("{method} is in the audit log"), async || {
            audit_log().lines().any(|line| {
                let line: serde_json::Value = serde_json::from_str(line).unwrap_or_default();
                line["client"] == client && line["method"] == method && line["outcome"] == outcome
            })
        })
        .await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn namespace_at_quota_rejects_creates_until_a_session_is_revoked() {
    let cluster = TestCluster::new(&[("eu", "eu-1")]);
    let address = free_address();
    let grants = cluster.dir().join("grants.toml");
    let quotas = "[[quota]]\nnamespace = 'one'\nsessions_max = 2\n[[quota]]\nnamespace = 'redis'\nsessions_max = 1\n\
                  [[grant]]\nclient = 'default'\nnamespaces = ['redis']\nroles = ['app']\n";
    std::fs::write(&grants, format!("{GRANTS}\n{quotas}")).unwrap();
    let extra_config =
        format!("[access]\ngrants_file = '{}'\n[redis]\nlisten = '{address}'\n", grants.display());
    let node = cluster.start(0, &extra_config).await;
    let mut one = SessionServiceClient::new(cluster.channel_as_client(0, "one"));
    let create = || pb::CreateRequest { namespace: "one".into(), ..Default::default() };
    let first = one.create(create()).await.unwrap().into_inner().session_id;
    one.create(create()).await.unwrap();
    let rejection = one.create(create()).await.unwrap_err();
    assert_eq!(rejection.code(), tonic::Code::FailedPrecondition, "{rejection}");
    let get = pb::GetRequest { namespace: "one".into(), session_id: first.clone(), options: None };
    one.get(get).await.unwrap();
    let revoke = pb::RevokeRequest {
        namespace: "one".into(),
        session_id: first,
        reason: "logout".into(),
        ..Default::default()
    };
    one.revoke(revoke).await.unwrap();
    one.create(create()).await.unwrap();
    let mut redis = crate::support::RedisClient::connect(&address).await;
    let full = "OOM namespace redis has reached its quota on this node: it has 1 sessions, and the limit \
                is 1 (NAMESPACE_FULL)";
    redis.assert_replies(&[("SET a 1", "OK"), ("SET b 1", full), ("SET a 2", "OK"), ("GET a", "2")]).await;
    redis.assert_replies(&[("DEL a", "1"), ("SET b 1", "OK")]).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn connection_limit_applies_per_client() {
    let cluster = TestCluster::new(&[("eu", "eu-1")]);
    let grants = cluster.dir().join("grants.toml");
    let limit = "[[limit]]\nclient = 'one'\nconnections_max = 1\n";
    std::fs::write(&grants, format!("{GRANTS}\n{limit}")).unwrap();
    let node = cluster.start(0, &format!("[access]\ngrants_file = '{}'\n", grants.display())).await;
    let create = async |channel: &Channel, namespace: &str| {
        let request = pb::CreateRequest { namespace: namespace.into(), ..Default::default() };
        SessionServiceClient::new(channel.clone()).create(request).await.is_ok()
    };
    let first = cluster.channel_as_client(0, "one");
    assert!(create(&first, "one").await);
    let second = cluster.channel_as_client(0, "one");
    assert!(!create(&second, "one").await, "a second connection must exceed the client's limit");
    assert!(create(&cluster.channel_as_client(0, "two"), "two").await && create(&first, "one").await);
    drop(first);
    wait_until("a connection slot is free again", async || create(&second, "one").await).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn audit_log_records_actions_without_session_ids_or_principals() {
    let cluster = TestCluster::new(&[("eu", "eu-1")]);
    let grants = cluster.dir().join("grants.toml");
    let log = cluster.dir().join("audit.jsonl");
    std::fs::write(&grants, GRANTS).unwrap();
    let extra_config = format!(
        "[access]\ngrants_file = '{}'\n[audit]\nfile = '{}'\non_failure = 'refuse'\n",
        grants.display(),
        log.display()
    );
    let node = cluster.start(0, &extra_config).await;
    let mut one = SessionServiceClient::new(cluster.channel_as_client(0, "one"));
    let auth = pb::AuthBlock { principal: "ada-lovelace".into(), ..Default::default() };
    let changes = pb::Changes { set_auth: Some(auth), ..Default::default() };
    let create =
        pb::CreateRequest { namespace: "one".into(), changes: Some(changes.clone()), ..Default::default() };
    let created = one.create(create).await.unwrap().into_inner();
    let rotate = pb::RotateRequest {
        namespace: "one".into(),
        session_id: created.session_id.clone(),
        changes: Some(changes),
        ..Default::default()
    };
    let id = one.rotate(rotate).await.unwrap().into_inner().session_id;
    let attributes =
        [("cart".to_owned(), pb::Value { kind: Some(pb::value::Kind::Text("apple-pie".into())) })];
    let changes = pb::Changes { set_attributes: attributes.into(), ..Default::default() };
    let update = pb::UpdateRequest {
        namespace: "one".into(),
        session_id: id.clone(),
        changes: Some(changes),
        ..Default::default()
    };
    one.update(update).await.unwrap();
    let revoke = |namespace: &str| pb::RevokeRequest {
        namespace: namespace.into(),
        session_id: id.clone(),
        reason: "logout".into(),
        ..Default::default()
    };
    one.revoke(revoke("one")).await.unwrap();
    one.revoke(revoke("two")).await.unwrap_err();
    let text = || std::fs::read_to_string(&log).unwrap();
    wait_until("all lines are written", async || text().lines().count() >= 4).await;
    let field = |line: &str, name: &str| {
        let line: serde_json::Value = serde_json::from_str(line).unwrap();
        line.get(name).map(ToString::to_string).unwrap_or_default().replace('"', "")
    };
    let audit_entries: Vec<String> = text()
        .lines()
        .map(|line| {
            ["client", "method", "namespace", "login", "outcome"].map(|name| field(line, name)).join(" ")
        })
        .collect();
    assert_eq!(
        audit_entries,
        [
            "one Create one true OK",
            "one Rotate one true OK",
            "one Revoke one  OK",
            "one Revoke two  NOT_GRANTED"
        ]
    );
    let sessions: std::collections::BTreeSet<String> =
        text().lines().take(3).map(|line| field(line, "session")).collect();
    assert!(sessions.len() == 1 && sessions.iter().all(|session| session.len() == 32), "{sessions:?}");
    for secret in [created.session_id.as_str(), &id, "ada-lovelace", "apple-pie"] {
        assert!(!text().contains(secret));
    }
    node.stop().await;
    let key = sojourn_node::security::ClusterKey::parse(&"5a".repeat(32)).unwrap().audit_key();
    assert_eq!(sojourn_node::audit::verify(&log, key).unwrap().last, 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn in_flight_request_limit_applies_per_client() {
    let cluster = TestCluster::new(&[("eu", "eu-1")]);
    let grants = cluster.dir().join("grants.toml");
    std::fs::write(&grants, format!("{GRANTS}\n[[limit]]\nclient = '*'\ncalls_under_way_max = 2\n")).unwrap();
    let node = cluster.start(0, &format!("[access]\ngrants_file = '{}'\n", grants.display())).await;
    let client = |name| SessionServiceClient::new(cluster.channel_as_client(0, name));
    let create = async |name: &'static str| {
        client(name).create(pb::CreateRequest { namespace: name.into(), ..Default::default() }).await
    };
    let created = create("one").await.unwrap().into_inner();
    // Each read uses its own connection, and waits for a write that never happens.
    let mut token = CausalToken::decode(&created.causal_token).unwrap();
    token.vector.dots.insert(Origin { replica: ReplicaId(1), incarnation: 0 }, 9);
    let causal_token = CausalToken::encode(token.partition, &token.vector);
    let options = Some(pb::ReadOptions { causal_token, ..Default::default() });
    let get = pb::GetRequest { namespace: "one".into(), session_id: created.session_id, options };
    let reads = (0..3).map(|_| Box::pin(async { client("one").get(get.clone()).await }));
    let (first, _, waiting) = futures::future::select_all(reads).await;
    assert_rejected(first, Code::ResourceExhausted, "TOO_MANY_CALLS");
    create("two").await.unwrap();
    drop(waiting);
    wait_until("requests are accepted again", async || create("one").await.is_ok()).await;
    node.stop().await;
}
