//! Tests access control with two tenants on one node: grants for gRPC and Redis, quotas, per-client limits
//! and the audit log.

use prost::Message;
use sojourn_node::access::{METHODS, Role};
use sojourn_node::coordinator::CausalToken;
use sojourn_node::session::{Origin, ReplicaId};
use sojourn_proto::directory::v1 as directory;
use sojourn_proto::directory::v1::directory_service_client::DirectoryServiceClient;
use sojourn_proto::export::v1 as export;
use sojourn_proto::export::v1::export_service_client::ExportServiceClient;
use sojourn_proto::session::v1 as pb;
use sojourn_proto::session::v1::pipeline_call::Call;
use sojourn_proto::session::v1::session_service_client::SessionServiceClient;
use tonic::client::Grpc;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Channel;
use tonic::{Code, Request, Status};
use tonic_types::StatusExt;

use crate::support::nodes::{World, assert_refused, free_address, until};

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
pub(crate) struct Raw;

impl Codec for Raw {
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

impl Encoder for Raw {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, item: Vec<u8>, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        bytes::BufMut::put_slice(out, &item);
        Ok(())
    }
}

impl Decoder for Raw {
    type Item = Vec<u8>;
    type Error = Status;

    fn decode(&mut self, input: &mut DecodeBuf<'_>) -> Result<Option<Vec<u8>>, Status> {
        Ok(Some(bytes::Buf::copy_to_bytes(input, bytes::Buf::remaining(input)).to_vec()))
    }
}

/// Calls the gRPC method at `path` with a request that sets only the namespace. This works for any method,
/// because the namespace is always the first field of a request that has one.
pub(crate) async fn call(channel: &Channel, path: &str, namespace: &str) -> Result<(), Status> {
    let mut grpc = Grpc::new(channel.clone());
    grpc.ready().await.unwrap();
    let request = pb::GetRequest { namespace: namespace.to_owned(), ..Default::default() }.encode_to_vec();
    let path = PathAndQuery::try_from(path).unwrap();
    let mut answers = grpc.server_streaming(Request::new(request), path, Raw).await?.into_inner();
    answers.message().await.map(drop)
}

pub(crate) fn reason(status: &Status) -> String {
    status.get_details_error_info().map(|info| info.reason).unwrap_or_default()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_that_touches_needs_the_app_role() {
    let world = World::new(&[("eu", "eu-1")]);
    let grants = world.dir().join("grants.toml");
    std::fs::write(&grants, GRANTS).unwrap();
    let _node = world.start(0, &format!("[access]\ngrants_file = '{}'\n", grants.display())).await;
    for (client, touch, is_granted) in
        [("default", false, true), ("default", true, false), ("two", true, true)]
    {
        let options = Some(pb::ReadOptions { touch, ..Default::default() });
        let get = pb::GetRequest { namespace: "redis".into(), session_id: "A".repeat(43), options };
        let failed = SessionServiceClient::new(world.channel_as(0, client)).get(get).await.unwrap_err();
        assert_eq!(
            reason(&failed),
            if is_granted { "SESSION_NOT_FOUND" } else { "NOT_GRANTED" },
            "{client} {touch}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_reaches_nothing_of_another_one_by_any_method() {
    let world = World::new(&[("eu", "eu-1")]);
    let grants = world.dir().join("grants.toml");
    std::fs::write(&grants, GRANTS).unwrap();
    let node = world.start(0, &format!("[access]\ngrants_file = '{}'\n", grants.display())).await;
    let [one, two, stranger] = ["one", "two", "stranger"].map(|name| world.channel_as(0, name));
    for (path, role) in METHODS {
        let refused = call(&stranger, path, "one").await.unwrap_err();
        assert_eq!(
            (refused.code(), reason(&refused).as_str()),
            (Code::PermissionDenied, "NOT_GRANTED"),
            "{path}"
        );
        let Some(role) = role else { continue };
        let refused = call(&one, path, "two").await.unwrap_err();
        assert_eq!(reason(&refused), "NOT_GRANTED", "{path}");
        let own = call(&one, path, "one").await.err().map(|status| reason(&status));
        assert_eq!(own.as_deref() == Some("NOT_GRANTED"), *role == Role::Operate, "{path}: {own:?}");
    }

    let create = |namespace: &str| pb::CreateRequest { namespace: namespace.into(), ..Default::default() };
    let made = SessionServiceClient::new(two.clone()).create(create("two")).await.unwrap().into_inner();
    let (namespace, session_id) = ("two".to_owned(), made.session_id);
    let get = pb::GetRequest { namespace, session_id, ..Default::default() };
    let calls = [Call::Create(create("two")), Call::Get(get)];
    let calls: Vec<_> = (1..)
        .zip(calls)
        .map(|(id, call)| pb::PipelineCall { id, call: Some(call), ..Default::default() })
        .collect();
    for (channel, expected) in [(&one, true), (&two, false)] {
        let stream = futures::stream::iter([pb::PipelineRequest { calls: calls.clone() }]);
        let mut answers =
            SessionServiceClient::new(channel.clone()).pipeline(stream).await.unwrap().into_inner();
        let mut seen = 0;
        while let Some(answer) = answers.message().await.unwrap() {
            for reply in answer.replies {
                let is_refused = matches!(&reply.reply, Some(pb::pipeline_reply::Reply::Error(it)) if it.reason == "NOT_GRANTED");
                assert_eq!(is_refused, expected);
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
    assert!(call(&one, METHODS[1].0, "two").await.is_err_and(|status| reason(&status) == "NOT_GRANTED"));
    std::fs::write(&grants, GRANTS.replace("'two', 'redis'", "'two'").replace("['one']", "['one', 'two']"))
        .unwrap();
    until("the new grants are in force", async || {
        call(&one, METHODS[1].0, "two").await.is_err_and(|status| reason(&status) != "NOT_GRANTED")
    })
    .await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn redis_users_have_the_grants_of_their_names() {
    let (world, address) = (World::new(&[("eu", "eu-1")]), free_address());
    let file = |name: &str, text: &str| {
        std::fs::write(world.dir().join(name), text).unwrap();
        world.dir().join(name).display().to_string()
    };
    let log = world.dir().join("audit.jsonl");
    let (grants, own, common) =
        (file("grants.toml", GRANTS), file("two", "password of two"), file("all", "common password"));
    let more = format!(
        "[access]\ngrants_file = '{grants}'\n[redis]\nlisten = '{address}'\npassword_file = '{common}'\n\
         users = {{ two = '{own}' }}\n[audit]\nfile = '{}'\n",
        log.display()
    );
    let node = world.start(0, &more).await;
    let mut redis = crate::redis::Redis::connect(&address).await;
    redis
        .assert_all(&[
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
    let told = || std::fs::read_to_string(&log).unwrap_or_default();
    for (method, outcome) in
        [("SET", "NOT_GRANTED"), ("Create", "OK"), ("FLUSHALL", "NOT_GRANTED"), ("EndNamespace", "OK")]
    {
        let client = if method == "SET" { "default" } else { "two" };
        until(&format!("{method} is in the audit log"), async || {
            told().lines().any(|line| {
                let line: serde_json::Value = serde_json::from_str(line).unwrap_or_default();
                line["client"] == client && line["method"] == method && line["outcome"] == outcome
            })
        })
        .await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_namespace_takes_no_new_session_until_one_ends() {
    let (world, address) = (World::new(&[("eu", "eu-1")]), free_address());
    let grants = world.dir().join("grants.toml");
    let quotas = "[[quota]]\nnamespace = 'one'\nsessions_max = 2\n[[quota]]\nnamespace = 'redis'\nsessions_max = 1\n\
                  [[grant]]\nclient = 'default'\nnamespaces = ['redis']\nroles = ['app']\n";
    std::fs::write(&grants, format!("{GRANTS}\n{quotas}")).unwrap();
    let more = format!("[access]\ngrants_file = '{}'\n[redis]\nlisten = '{address}'\n", grants.display());
    let node = world.start(0, &more).await;
    let mut one = SessionServiceClient::new(world.channel_as(0, "one"));
    let create = || pb::CreateRequest { namespace: "one".into(), ..Default::default() };
    let first = one.create(create()).await.unwrap().into_inner().session_id;
    one.create(create()).await.unwrap();
    let refused = one.create(create()).await.unwrap_err();
    assert_eq!(refused.code(), tonic::Code::FailedPrecondition, "{refused}");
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
    let mut redis = crate::redis::Redis::connect(&address).await;
    let full = "OOM namespace redis has reached its quota on this node: it has 1 sessions, and the limit \
                is 1 (NAMESPACE_FULL)";
    redis.assert_all(&[("SET a 1", "OK"), ("SET b 1", full), ("SET a 2", "OK"), ("GET a", "2")]).await;
    redis.assert_all(&[("DEL a", "1"), ("SET b 1", "OK")]).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_has_as_many_connections_as_its_limit_and_others_are_not_kept_out() {
    let world = World::new(&[("eu", "eu-1")]);
    let grants = world.dir().join("grants.toml");
    let limit = "[[limit]]\nclient = 'one'\nconnections_max = 1\n";
    std::fs::write(&grants, format!("{GRANTS}\n{limit}")).unwrap();
    let node = world.start(0, &format!("[access]\ngrants_file = '{}'\n", grants.display())).await;
    let create = async |channel: &Channel, namespace: &str| {
        let request = pb::CreateRequest { namespace: namespace.into(), ..Default::default() };
        SessionServiceClient::new(channel.clone()).create(request).await.is_ok()
    };
    let first = world.channel_as(0, "one");
    assert!(create(&first, "one").await);
    let second = world.channel_as(0, "one");
    assert!(!create(&second, "one").await, "it has a connection");
    assert!(create(&world.channel_as(0, "two"), "two").await && create(&first, "one").await);
    drop(first);
    until("there is room again", async || create(&second, "one").await).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn who_did_what_is_in_the_audit_log_without_ids_and_names() {
    let world = World::new(&[("eu", "eu-1")]);
    let (grants, log) = (world.dir().join("grants.toml"), world.dir().join("audit.jsonl"));
    std::fs::write(&grants, GRANTS).unwrap();
    let more = format!(
        "[access]\ngrants_file = '{}'\n[audit]\nfile = '{}'\non_failure = 'refuse'\n",
        grants.display(),
        log.display()
    );
    let node = world.start(0, &more).await;
    let mut one = SessionServiceClient::new(world.channel_as(0, "one"));
    let auth = pb::AuthBlock { principal: "ada-lovelace".into(), ..Default::default() };
    let changes = pb::Changes { set_auth: Some(auth), ..Default::default() };
    let create =
        pb::CreateRequest { namespace: "one".into(), changes: Some(changes.clone()), ..Default::default() };
    let made = one.create(create).await.unwrap().into_inner();
    let rotate = pb::RotateRequest {
        namespace: "one".into(),
        session_id: made.session_id.clone(),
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
    until("all is written", async || text().lines().count() >= 4).await;
    let field = |line: &str, name: &str| {
        let line: serde_json::Value = serde_json::from_str(line).unwrap();
        line.get(name).map(ToString::to_string).unwrap_or_default().replace('"', "")
    };
    let told: Vec<String> = text()
        .lines()
        .map(|line| {
            ["client", "method", "namespace", "login", "outcome"].map(|name| field(line, name)).join(" ")
        })
        .collect();
    assert_eq!(
        told,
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
    for secret in [made.session_id.as_str(), &id, "ada-lovelace", "apple-pie"] {
        assert!(!text().contains(secret));
    }
    node.stop().await;
    let key = sojourn_node::security::ClusterKey::parse(&"5a".repeat(32)).unwrap().audit_key();
    assert_eq!(sojourn_node::audit::verify(&log, key).unwrap().last, 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_has_as_many_calls_under_way_as_its_limit() {
    let world = World::new(&[("eu", "eu-1")]);
    let grants = world.dir().join("grants.toml");
    std::fs::write(&grants, format!("{GRANTS}\n[[limit]]\nclient = '*'\ncalls_under_way_max = 2\n")).unwrap();
    let node = world.start(0, &format!("[access]\ngrants_file = '{}'\n", grants.display())).await;
    let client = |name| SessionServiceClient::new(world.channel_as(0, name));
    let create = async |name: &'static str| {
        client(name).create(pb::CreateRequest { namespace: name.into(), ..Default::default() }).await
    };
    let made = create("one").await.unwrap().into_inner();
    // Each read uses its own connection, and waits for a write that never happens.
    let mut token = CausalToken::decode(&made.causal_token).unwrap();
    token.vector.dots.insert(Origin { replica: ReplicaId(1), incarnation: 0 }, 9);
    let causal_token = CausalToken::encode(token.partition, &token.vector);
    let options = Some(pb::ReadOptions { causal_token, ..Default::default() });
    let get = pb::GetRequest { namespace: "one".into(), session_id: made.session_id, options };
    let reads = (0..3).map(|_| Box::pin(async { client("one").get(get.clone()).await }));
    let (first, _, waiting) = futures::future::select_all(reads).await;
    assert_refused(first, Code::ResourceExhausted, "TOO_MANY_CALLS");
    create("two").await.unwrap();
    drop(waiting);
    until("there is room again", async || create("one").await.is_ok()).await;
    node.stop().await;
}
