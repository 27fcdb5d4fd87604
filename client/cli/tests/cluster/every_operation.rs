//! Sends every kind of invalid input to every operation.
//!
//! Each request must fail with the right status code and machine-readable details, and must change nothing.

use std::collections::{BTreeMap, BTreeSet};

use sojourn_client::{Auth, Changes, Client, SessionId, Watch, WatchEvent, WatchKind};
use sojourn_proto::directory::v1 as directory_pb;
use sojourn_proto::directory::v1::directory_service_client::DirectoryServiceClient;
use sojourn_proto::export::v1 as export_pb;
use sojourn_proto::export::v1::export_service_client::ExportServiceClient;
use sojourn_proto::feed::v1 as feed_pb;
use sojourn_proto::feed::v1::explain_service_client::ExplainServiceClient;
use sojourn_proto::feed::v1::feed_service_client::FeedServiceClient;
use sojourn_proto::session::v1 as pb;
use sojourn_proto::session::v1::pipeline_call::Call;
use sojourn_proto::session::v1::pipeline_reply::Reply;
use sojourn_proto::session::v1::session_service_client::SessionServiceClient;
use tonic::transport::Channel;
use tonic::{Code, Status};
use tonic_types::StatusExt;

use crate::harness::{Cluster, WAIT_TIMEOUT, eventually};
use crate::raw_grpc;
use crate::shared::{SharedCluster, shop};

/// The machine-readable part of an error: its reason and metadata.
type Rejection = (String, BTreeMap<String, String>);

/// The namespace, session ID and causal token from which a test builds its requests.
#[derive(Clone)]
struct SessionTarget {
    namespace: String,
    id: String,
    causal_token: bytes::Bytes,
}

impl SessionTarget {
    fn new(namespace: &str, id: &str) -> Self {
        Self { namespace: namespace.into(), id: id.into(), causal_token: bytes::Bytes::new() }
    }

    fn read_options(&self) -> Option<pb::ReadOptions> {
        Some(pb::ReadOptions { causal_token: self.causal_token.clone(), ..Default::default() })
    }

    fn write_options(&self) -> Option<pb::WriteOptions> {
        Some(pb::WriteOptions { causal_token: self.causal_token.clone(), ..Default::default() })
    }

    fn get_request(&self) -> pb::GetRequest {
        let Self { namespace, id: session_id, .. } = self.clone();
        pb::GetRequest { namespace, session_id, options: self.read_options() }
    }

    fn update_request(&self) -> pb::UpdateRequest {
        let Self { namespace, id: session_id, .. } = self.clone();
        let changes = Some(set_text_changes("b", "2"));
        pb::UpdateRequest {
            namespace,
            session_id,
            changes,
            options: self.write_options(),
            ..Default::default()
        }
    }

    fn touch_request(&self) -> pb::TouchRequest {
        let Self { namespace, id: session_id, .. } = self.clone();
        pb::TouchRequest { namespace, session_id, options: self.write_options(), ..Default::default() }
    }

    fn batch_get_request(&self) -> pb::BatchGetRequest {
        let Self { namespace, id, .. } = self.clone();
        pb::BatchGetRequest { namespace, session_ids: vec![id], options: self.read_options() }
    }

    fn rotate_request(&self) -> pb::RotateRequest {
        let Self { namespace, id: session_id, .. } = self.clone();
        pb::RotateRequest { namespace, session_id, options: self.write_options(), ..Default::default() }
    }

    fn revoke_request(&self) -> pb::RevokeRequest {
        let Self { namespace, id: session_id, .. } = self.clone();
        let reason = "test".into();
        let options = self.write_options();
        pb::RevokeRequest { namespace, session_id, reason, options, wait: None }
    }
}

fn set_text_changes(name: &str, text: &str) -> pb::Changes {
    let value = pb::Value { kind: Some(pb::value::Kind::Text(text.into())) };
    pb::Changes { set_attributes: [(name.into(), value)].into(), ..Default::default() }
}

/// The gRPC clients for the services of one node.
#[derive(Clone)]
struct ServiceClients {
    sessions: SessionServiceClient<Channel>,
    directory: DirectoryServiceClient<Channel>,
    feed: FeedServiceClient<Channel>,
    explain: ExplainServiceClient<Channel>,
    export: ExportServiceClient<Channel>,
}

/// An API operation that targets a single session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operation {
    Get,
    BatchGet,
    Update,
    Touch,
    Rotate,
    Revoke,
    Explain,
    Watch,
    PipelinedGet,
    PipelinedBatchGet,
    PipelinedUpdate,
    PipelinedTouch,
    PipelinedRotate,
    PipelinedRevoke,
}

impl Operation {
    const REVOCATIONS: [Self; 2] = [Self::Revoke, Self::PipelinedRevoke];
    const ALL: [Self; 14] = [
        Self::Get,
        Self::BatchGet,
        Self::Update,
        Self::Touch,
        Self::Rotate,
        Self::Revoke,
        Self::Explain,
        Self::Watch,
        Self::PipelinedGet,
        Self::PipelinedBatchGet,
        Self::PipelinedUpdate,
        Self::PipelinedTouch,
        Self::PipelinedRotate,
        Self::PipelinedRevoke,
    ];

    /// Returns whether the operation succeeds on an expired session.
    ///
    /// `Explain` also describes sessions that have ended, and `Watch` does not need the session to exist.
    fn accepts_expired_session(self) -> bool {
        matches!(self, Self::Explain | Self::Watch)
    }

    /// Returns whether the operation succeeds on a revoked session. Revoking a session again is a no-op.
    fn accepts_revoked_session(self) -> bool {
        self.accepts_expired_session() || matches!(self, Self::Revoke | Self::PipelinedRevoke)
    }

    fn sends_causal_token(self) -> bool {
        !matches!(self, Self::Explain | Self::Watch)
    }
}

impl ServiceClients {
    async fn connect(cluster: &Cluster, region: &str) -> Self {
        let channel = cluster.channel(region).await;
        Self {
            sessions: SessionServiceClient::new(channel.clone()),
            directory: DirectoryServiceClient::new(channel.clone()),
            feed: FeedServiceClient::new(channel.clone()),
            explain: ExplainServiceClient::new(channel.clone()),
            export: ExportServiceClient::new(channel),
        }
    }

    async fn execute(&self, operation: Operation, target: &SessionTarget) -> Result<(), Rejection> {
        let Self { mut sessions, mut feed, mut explain, .. } = self.clone();
        let SessionTarget { namespace, id: session_id, .. } = target.clone();
        match operation {
            Operation::Get => to_outcome(sessions.get(target.get_request()).await),
            Operation::BatchGet => single_batch_outcome(
                sessions
                    .batch_get(target.batch_get_request())
                    .await
                    .map_err(rejection_from_status)?
                    .into_inner(),
            ),
            Operation::Update => to_outcome(sessions.update(target.update_request()).await),
            Operation::Touch => to_outcome(sessions.touch(target.touch_request()).await),
            Operation::Rotate => to_outcome(sessions.rotate(target.rotate_request()).await),
            Operation::Revoke => to_outcome(sessions.revoke(target.revoke_request()).await),
            Operation::Explain => {
                to_outcome(explain.explain(feed_pb::ExplainRequest { namespace, session_id }).await)
            }
            Operation::Watch => {
                let request = feed_pb::WatchRequest { namespace, session_id, ..Default::default() };
                to_outcome(feed.watch(request).await)
            }
            Operation::PipelinedGet => self.send_pipelined(Call::Get(target.get_request())).await,
            Operation::PipelinedBatchGet => {
                self.send_pipelined(Call::BatchGet(target.batch_get_request())).await
            }
            Operation::PipelinedUpdate => self.send_pipelined(Call::Update(target.update_request())).await,
            Operation::PipelinedTouch => self.send_pipelined(Call::Touch(target.touch_request())).await,
            Operation::PipelinedRotate => self.send_pipelined(Call::Rotate(target.rotate_request())).await,
            Operation::PipelinedRevoke => self.send_pipelined(Call::Revoke(target.revoke_request())).await,
        }
    }

    async fn send_pipelined(&self, call: Call) -> Result<(), Rejection> {
        match raw_grpc::send_pipelined(&self.sessions, call, 5_000).await.map_err(rejection_from_status)? {
            Reply::Error(error) => Err(rejection_from_embedded_error(error)),
            Reply::BatchGet(response) => single_batch_outcome(response),
            _ => Ok(()),
        }
    }
}

/// Returns the outcome of a batch read that requested a single session.
fn single_batch_outcome(mut response: pb::BatchGetResponse) -> Result<(), Rejection> {
    match response.results.remove(0).outcome.unwrap() {
        pb::batch_get_result::Outcome::Found(_) => Ok(()),
        pb::batch_get_result::Outcome::Error(error) => Err(rejection_from_embedded_error(error)),
    }
}

fn to_outcome<T>(result: Result<T, Status>) -> Result<(), Rejection> {
    result.map(drop).map_err(rejection_from_status)
}

/// Extracts the reason and metadata from a gRPC error, and asserts that its status code matches the reason.
fn rejection_from_status(status: Status) -> Rejection {
    let info = status.get_details_error_info().unwrap_or_else(|| panic!("no details: {status}"));
    assert!(!status.message().is_empty() && info.domain == "sojourn", "{status}");
    let code = match info.reason.as_str() {
        "SESSION_NOT_FOUND" => Code::NotFound,
        "SESSION_REVOKED" | "SESSION_ROTATED" | "ADOPTED_ID_REFUSED" | "FOREIGN_CLUSTER_KEY" => {
            Code::FailedPrecondition
        }
        _ => Code::InvalidArgument,
    };
    assert_eq!(status.code(), code, "{status}");
    (info.reason, info.metadata.into_iter().collect())
}

fn rejection_from_embedded_error(error: pb::Error) -> Rejection {
    assert!(!error.message.is_empty());
    (error.reason, error.metadata.into_iter().collect())
}

/// Collects change feed events until one of them reports a write to `attribute`.
async fn collect_events_until_write(watch: &mut Watch, attribute: &str) -> Vec<WatchEvent> {
    let mut events: Vec<WatchEvent> = Vec::new();
    let is_last = |event: &WatchEvent| match &event.kind {
        WatchKind::Changed(changed) => changed.attributes.iter().any(|it| it.name == attribute),
        _ => false,
    };
    let reading = async {
        while !events.iter().any(is_last) {
            events.extend(watch.next().await.unwrap().unwrap());
        }
    };
    tokio::time::timeout(WAIT_TIMEOUT, reading).await.expect("the feed must report the last write");
    events
}

async fn create_session_for(client: &Client, principal: &str) -> SessionId {
    client.create(shop()).changes(Changes::new().auth(Auth::new(principal))).await.unwrap().id
}

/// Creates an expired, a revoked, a globally logged-out and a rotated session.
///
/// Returns a description, the invalid session ID and the expected error reason for each.
async fn create_invalid_sessions(client: &Client) -> Vec<(&'static str, SessionId, &'static str)> {
    let expired = client.create(shop()).idle_timeout_ms(1_000).await.unwrap().id;
    let revoked = create_session_for(client, "bob").await;
    client.revoke(shop(), &revoked, "logout").await.unwrap();
    let logged_out = create_session_for(client, "carl").await;
    client.end_all_sessions(shop(), "carl").await.unwrap();
    let replaced = create_session_for(client, "dora").await;
    client.rotate(shop(), &replaced).grace_ms(0).await.unwrap();
    eventually("the session expires", || async { client.get(shop(), &expired).await.is_err() }).await;
    vec![
        ("expired", expired, "SESSION_NOT_FOUND"),
        ("revoked", revoked, "SESSION_REVOKED"),
        ("logged out everywhere", logged_out, "SESSION_REVOKED"),
        ("replaced", replaced, "SESSION_ROTATED"),
    ]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_operation_rejects_invalid_sessions_and_changes_nothing() {
    let cluster = SharedCluster::get();
    let client = cluster.client("eu").await;
    let api = ServiceClients::connect(&cluster, "eu").await;
    let live = create_session_for(&client, "ada").await;
    let over = create_invalid_sessions(&client).await;
    let before = client.get(shop(), &live).await.unwrap().session;
    let mut watches = [client.watch(shop()).await.unwrap(), client.watch("bank").await.unwrap()];

    let good = SessionTarget::new(shop(), live.reveal());
    let field = |name: &'static str| Some(("field", name));
    let mut inputs = vec![
        (
            "a malformed namespace",
            SessionTarget::new("Shop Nr 1", &good.id),
            "INVALID_FIELD",
            field("namespace"),
        ),
        ("no namespace", SessionTarget::new("", &good.id), "INVALID_FIELD", field("namespace")),
        ("a malformed id", SessionTarget::new(shop(), "no such/id"), "INVALID_FIELD", field("session_id")),
        (
            "a too long id",
            SessionTarget::new(shop(), &"A".repeat(5_000)),
            "INVALID_FIELD",
            field("session_id"),
        ),
        ("an unknown id", SessionTarget::new(shop(), &"A".repeat(43)), "SESSION_NOT_FOUND", None),
        ("another namespace", SessionTarget::new("bank", &good.id), "SESSION_NOT_FOUND", None),
    ];
    inputs.extend(
        over.iter().map(|(case, id, reason)| (*case, SessionTarget::new(shop(), id.reveal()), *reason, None)),
    );
    let malformed =
        SessionTarget { causal_token: bytes::Bytes::from_static(b"\xffnonsense"), ..good.clone() };
    let too_long = SessionTarget { causal_token: vec![1; 1 << 20].into(), ..good.clone() };
    inputs.push(("a malformed token", malformed, "MALFORMED_TOKEN", None));
    inputs.push(("a too long token", too_long, "MALFORMED_TOKEN", None));

    for operation in Operation::ALL {
        for (case, target, reason, detail) in &inputs {
            // These requests leave a tombstone, so the next test covers them.
            if Operation::REVOCATIONS.contains(&operation)
                && matches!(*case, "an unknown id" | "another namespace")
            {
                continue;
            }
            let result = api.execute(operation, target).await;
            let is_accepted = match *case {
                "an unknown id" | "another namespace" | "replaced" => operation == Operation::Watch,
                "expired" => operation.accepts_expired_session(),
                "revoked" | "logged out everywhere" => operation.accepts_revoked_session(),
                "a malformed token" | "a too long token" => !operation.sends_causal_token(),
                _ => false,
            };
            if is_accepted {
                assert!(result.is_ok(), "{operation:?} with {case}: {result:?}");
                continue;
            }
            let (reported, metadata) = result.expect_err(&format!("{operation:?} of {case}"));
            assert_eq!(reported, *reason, "{operation:?} with {case}: {metadata:?}");
            if let Some((name, value)) = detail {
                assert_eq!(
                    metadata.get(*name).map(String::as_str),
                    Some(*value),
                    "{operation:?} with {case}"
                );
                assert!(!metadata["allowed"].is_empty(), "{operation:?} with {case}");
            }
            assert!(
                metadata.values().all(|detail| !detail.contains(&good.id)),
                "{operation:?} with {case} must not reveal the ID"
            );
        }
    }

    assert_eq!(client.get(shop(), &live).await.unwrap().session, before);
    let in_bank = client.create("bank").await.unwrap().id;
    for ((watch, namespace), id) in watches.iter_mut().zip([shop(), "bank"]).zip([&live, &in_bank]) {
        client.update(namespace, id, Changes::new().set("last", "1")).await.unwrap();
        let reported = collect_events_until_write(watch, "last").await;
        // The feed also reports replays of old IDs and expiries, but those events are not changes.
        let is_change =
            |event: &&WatchEvent| !matches!(event.kind, WatchKind::Replayed | WatchKind::Expired { .. });
        let changes = reported.iter().filter(is_change);
        let other_changed_keys: BTreeSet<_> =
            changes.map(|event| event.key).filter(|key| *key != before.feed_key).collect();
        // A session that a global logout has ended can still be revoked individually.
        assert!(reported.iter().filter(|event| event.key == before.feed_key).count() <= 1, "{reported:?}");
        assert!(other_changed_keys.len() <= 1, "{reported:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revoking_unknown_id_leaves_tombstone_only_in_its_namespace() {
    let cluster = SharedCluster::get();
    let client = cluster.client("eu").await;
    let api = ServiceClients::connect(&cluster, "eu").await;
    for operation in Operation::REVOCATIONS {
        let live = create_session_for(&client, "ada").await;
        let before = client.get(shop(), &live).await.unwrap().session;
        let unknown = SessionTarget::new("unknown-ids", live.reveal());

        let (reason, _) = api.execute(operation, &unknown).await.unwrap_err();
        assert_eq!(reason, "SESSION_NOT_FOUND", "{operation:?}");
        let (reason, _) = api.execute(Operation::Get, &unknown).await.unwrap_err();
        assert_eq!(reason, "SESSION_REVOKED", "{operation:?}");
        assert_eq!(client.get(shop(), &live).await.unwrap().session, before);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_operation_accepts_session_just_created_in_another_region() {
    let cluster = Cluster::start_with_latency("eu,us,ap", 1, "40ms");
    let client = cluster.client("eu").await;
    let api = ServiceClients::connect(&cluster, "us").await;
    for operation in Operation::ALL {
        let session_id = create_session_for(&client, "ada").await;
        assert_eq!(
            api.execute(operation, &SessionTarget::new(shop(), session_id.reveal())).await,
            Ok(()),
            "{operation:?}"
        );
        let session_id = create_session_for(&client, "ada").await;
        let rotated = client.rotate(shop(), &session_id).grace_ms(0).await.unwrap().id;
        let by_new_id = api.execute(operation, &SessionTarget::new(shop(), rotated.reveal())).await;
        assert_eq!(by_new_id, Ok(()), "{operation:?} must succeed with the new ID");
    }
    // Operations on a principal can also name a session: to exempt it from a global logout, or to revoke only
    // it.
    let session_id = create_session_for(&client, "bob").await;
    let keep = directory_pb::EndAllSessionsRequest {
        namespace: shop().into(),
        principal: "bob".into(),
        keep_session_id: session_id.reveal().into(),
        ..Default::default()
    };
    api.directory.clone().end_all_sessions(keep).await.unwrap();
    create_session_for(&client, "carl").await;
    let listed = client.list_sessions(shop(), "carl").await.unwrap();
    let end = directory_pb::EndSessionRequest {
        namespace: shop().into(),
        principal: "carl".into(),
        session_ref: listed[0].session_ref.clone(),
        reason: "test".into(),
        ..Default::default()
    };
    api.directory.clone().end_session(end).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn remaining_operations_report_invalid_field() {
    let cluster = Cluster::start("eu,us,ap", 1);
    let client = cluster.client("eu").await;
    let api = ServiceClients::connect(&cluster, "eu").await;
    let bob_session = create_session_for(&client, "bob").await;
    let policy = client.policy(shop()).await.unwrap();
    let ServiceClients { mut sessions, mut directory, mut feed, mut export, .. } = api;
    let long = "x".repeat(10_000);
    let mut results: Vec<(&str, Result<(), Rejection>, &str, &str)> = Vec::new();
    let mut expect = |case, result, reason, field| results.push((case, result, reason, field));

    let create = |edit: fn(&mut pb::CreateRequest)| {
        let mut request = pb::CreateRequest { namespace: shop().into(), ..Default::default() };
        edit(&mut request);
        request
    };
    let creations = [
        ("a namespace", create(|it| it.namespace = "Shop!".into()), "INVALID_FIELD", "namespace"),
        ("an idle time-out", create(|it| it.idle_timeout_ms = u64::MAX), "INVALID_FIELD", "idle_timeout_ms"),
        ("a life", create(|it| it.absolute_timeout_ms = 1), "INVALID_FIELD", "absolute_timeout_ms"),
        (
            "a value",
            create(|it| it.changes = Some(set_text_changes("a", &"x".repeat(1 << 20)))),
            "LIMIT_EXCEEDED",
            "value_bytes_max",
        ),
        (
            "a name",
            create(|it| it.changes = Some(set_text_changes("", "x"))),
            "INVALID_FIELD",
            "changes.set_attributes",
        ),
        (
            "an adopted id",
            create(|it| it.adopted_session_id = "a/b".into()),
            "INVALID_FIELD",
            "adopted_session_id",
        ),
    ];
    for (case, request, reason, field) in creations {
        expect(case, to_outcome(sessions.create(request).await), reason, field);
    }
    let login = Changes::new().auth(Auth::new("x".repeat(4_097)));
    let rejected = client.create(shop()).changes(login).await.unwrap_err();
    assert_eq!(rejected.details().unwrap().metadata["field"], "principal");
    let wait = Some(pb::ReceiptWait { all: false, regions: vec!["mars".into()] });
    let receipt = pb::ReceiptRequest {
        namespace: shop().into(),
        session_id: bob_session.reveal().into(),
        ..Default::default()
    };
    let malformed = pb::ReceiptRequest { token: b"\xff!".to_vec().into(), ..receipt.clone() };
    expect("a receipt's token", to_outcome(sessions.receipt(malformed).await), "MALFORMED_TOKEN", "token");
    let revoke = pb::RevokeRequest {
        wait: wait.clone(),
        ..SessionTarget::new(shop(), bob_session.reveal()).revoke_request()
    };
    expect(
        "a region to wait for",
        to_outcome(sessions.revoke(revoke).await),
        "INVALID_FIELD",
        "wait.regions",
    );
    let batch = pb::BatchGetRequest {
        namespace: shop().into(),
        session_ids: vec!["A".repeat(43); 2_000],
        options: None,
    };
    expect("a batch", to_outcome(sessions.batch_get(batch).await), "LIMIT_EXCEEDED", "session_ids");

    let namespace = String::from(shop());
    let principal = String::from("bob");
    let list = directory_pb::ListSessionsRequest { namespace: namespace.clone(), principal: long.clone() };
    expect("a principal", to_outcome(directory.list_sessions(list).await), "INVALID_FIELD", "principal");
    let end = directory_pb::EndSessionRequest {
        namespace: namespace.clone(),
        principal: principal.clone(),
        session_ref: b"short".to_vec().into(),
        reason: "stolen".into(),
        ..Default::default()
    };
    expect(
        "a reference",
        to_outcome(directory.end_session(end.clone()).await),
        "INVALID_FIELD",
        "session_ref",
    );
    let unknown = directory_pb::EndSessionRequest { session_ref: vec![7; 16].into(), ..end };
    expect("an unknown reference", to_outcome(directory.end_session(unknown).await), "SESSION_NOT_FOUND", "");
    let end_all = directory_pb::EndAllSessionsRequest {
        namespace: namespace.clone(),
        principal: "ada".into(),
        keep_session_id: bob_session.reveal().into(),
        ..Default::default()
    };
    expect(
        "another's session to keep",
        to_outcome(directory.end_all_sessions(end_all.clone()).await),
        "INVALID_FIELD",
        "keep_session_id",
    );
    let nobody = directory_pb::EndAllSessionsRequest { principal: String::new(), ..end_all };
    expect(
        "no principal",
        to_outcome(directory.end_all_sessions(nobody).await),
        "INVALID_FIELD",
        "principal",
    );
    let namespace_logout =
        directory_pb::EndNamespaceRequest { namespace: "Shop!".into(), ..Default::default() };
    expect(
        "a namespace to end",
        to_outcome(directory.end_namespace(namespace_logout).await),
        "INVALID_FIELD",
        "namespace",
    );
    let receipt = directory_pb::ReceiptRequest { token: b"\xff!".to_vec().into(), wait: None };
    expect(
        "a principal's receipt's token",
        to_outcome(directory.receipt(receipt).await),
        "MALFORMED_TOKEN",
        "token",
    );
    let policy_request = directory_pb::GetPolicyRequest { namespace: "Shop!".into() };
    expect(
        "a policy's namespace",
        to_outcome(directory.get_policy(policy_request).await),
        "INVALID_FIELD",
        "namespace",
    );
    let set_policy = |preset: &str, policy: Option<directory_pb::Policy>| directory_pb::SetPolicyRequest {
        namespace: shop().into(),
        preset: preset.into(),
        policy,
        ..Default::default()
    };
    expect(
        "a preset",
        to_outcome(directory.set_policy(set_policy("AAL9", None)).await),
        "INVALID_FIELD",
        "preset",
    );
    let too_long = directory_pb::Policy { idle_timeout_ms: Some(u64::MAX), ..Default::default() };
    expect(
        "a policy's value",
        to_outcome(directory.set_policy(set_policy("", Some(too_long))).await),
        "INVALID_FIELD",
        "idle_timeout_ms",
    );
    let page = directory_pb::ListPoliciesRequest { policies_max: 1, page_token: b"\xff".to_vec().into() };
    expect("a page", to_outcome(directory.list_policies(page).await), "INVALID_FIELD", "page_token");

    let watch = |partitions: Vec<u32>| feed_pb::WatchRequest {
        namespace: shop().into(),
        partitions,
        ..Default::default()
    };
    expect(
        "a partition of the feed",
        to_outcome(feed.watch(watch(vec![70_000])).await),
        "INVALID_FIELD",
        "partitions",
    );
    let cursor = feed_pb::PartitionCursor { partition: 0, cursor: b"\xff".to_vec().into() };
    let from = feed_pb::WatchRequest { cursors: vec![cursor], ..watch(Vec::new()) };
    expect("a cursor", to_outcome(feed.watch(from).await), "MALFORMED_CURSOR", "cursors");
    let export_request = |partition, after_key: &[u8]| export_pb::ExportRequest {
        include_tombstones: false,
        namespace: shop().into(),
        partition,
        after_key: after_key.to_vec().into(),
    };
    expect(
        "a partition to export",
        to_outcome(export.export(export_request(70_000, b"")).await),
        "INVALID_FIELD",
        "partition",
    );
    expect(
        "a key to export from",
        to_outcome(export.export(export_request(0, b"short")).await),
        "INVALID_FIELD",
        "after_key",
    );
    let import = export_pb::ImportRequest { namespace: shop().into(), ..Default::default() };
    expect(
        "an import of another cluster's key",
        to_outcome(export.import(import).await),
        "FOREIGN_CLUSTER_KEY",
        "",
    );

    for (case, result, reason, field) in results {
        let (actual_reason, error_metadata) = result.expect_err(case);
        assert_eq!(actual_reason, reason, "{case}: {error_metadata:?}");
        let reported_field = error_metadata.get("field").map_or("", String::as_str);
        assert_eq!(reported_field, field, "{case}: {actual_reason} {error_metadata:?}");
        let is_range = actual_reason == "INVALID_FIELD";
        assert_eq!(is_range, error_metadata.contains_key("allowed"), "{case}: {error_metadata:?}");
    }
    assert!(client.get(shop(), &bob_session).await.is_ok(), "rejected requests must not log anyone out");
    assert_eq!(client.list_sessions(shop(), "bob").await.unwrap().len(), 1);
    assert_eq!(client.policy(shop()).await.unwrap().version, policy.version);
    tokio::time::timeout(WAIT_TIMEOUT, client.get(shop(), &bob_session)).await.unwrap().unwrap();
}
