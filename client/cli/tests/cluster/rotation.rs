//! Tests session ID rotation across regions.

use futures::future::join_all;
use sojourn_client::{Auth, Changes, Client, Consistency, Error, SessionId, WatchKind};
use sojourn_proto::feed::v1 as feed_pb;
use sojourn_proto::session::v1 as pb;
use sojourn_proto::session::v1::GetRequest;
use sojourn_proto::session::v1::session_service_client::SessionServiceClient;
use tonic::Code;
use tonic_types::StatusExt;

use crate::harness::{Cluster, WAIT_TIMEOUT, eventually};
use crate::shared::{SharedCluster, shop};

/// A grace period that outlasts any test.
const GRACE_PERIOD_MS: u32 = 600_000;

fn login_changes() -> Changes {
    Changes::new().auth(Auth::new("ada").method("pwd"))
}

/// Creates a session and waits until all replicas have it.
async fn create_on_all_replicas(client: &Client, changes: Changes) -> SessionId {
    client.create(shop()).changes(changes).consistency(Consistency::All).await.unwrap().id
}

async fn is_current_id(client: &Client, id: &SessionId) -> bool {
    client.get(shop(), id).await.is_ok_and(|read| !read.id_replaced)
}

async fn is_rejected_as_rotated(client: &Client, id: &SessionId) -> bool {
    matches!(client.get(shop(), id).await, Err(Error::Rotated(_)))
}

/// Asserts that every operation with the invalidated `id` fails with `Error::Rotated`.
async fn assert_all_operations_reject_id(client: &Client, id: &SessionId) {
    let assert_rotated = |error: Error| assert!(matches!(error, Error::Rotated(_)), "{error:?}");
    assert_rotated(client.get(shop(), id).await.unwrap_err());
    assert_rotated(client.get(shop(), id).consistency(Consistency::LocalQuorum).await.unwrap_err());
    assert_rotated(client.update(shop(), id, Changes::new().set("late", "write")).await.unwrap_err());
    assert_rotated(client.update(shop(), id, login_changes()).return_session().await.unwrap_err());
    assert_rotated(client.touch(shop(), id).await.unwrap_err());
    assert_rotated(client.revoke(shop(), id, "logout").await.unwrap_err());
    assert_rotated(client.rotate(shop(), id).await.unwrap_err());
    assert_rotated(client.rotate(shop(), id).changes(login_changes()).await.unwrap_err());
    assert_rotated(client.explain(shop(), id).await.unwrap_err());
    assert_rotated(client.batch_get(shop(), std::slice::from_ref(id)).await.unwrap().remove(0).unwrap_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn login_invalidates_old_id_immediately_and_keeps_concurrent_writes() {
    let cluster = Cluster::start("eu,us,ap", 1);
    let clients = [
        cluster.pinned_client("eu").await,
        cluster.pinned_client("us").await,
        cluster.pinned_client("ap").await,
    ];
    let [eu, us, _] = &clients;
    let old = create_on_all_replicas(eu, Changes::new().set("cart", "1 apple")).await;
    let before = eu.get(shop(), &old).await.unwrap().session;
    cluster.isolate("eu");
    let rotated =
        eu.rotate(shop(), &old).changes(login_changes().set("theme", "dark")).return_session().await.unwrap();
    assert_eq!(rotated.session.as_ref().unwrap().principal(), Some("ada"));
    assert_all_operations_reject_id(eu, &old).await;
    // A region that has not received the rotation still accepts the old ID.
    us.update(shop(), &old, Changes::new().set("us", "yes").add("n", 1)).await.unwrap();
    let in_us =
        GetRequest { namespace: shop().into(), session_id: rotated.id.reveal().into(), options: None };
    let unknown = SessionServiceClient::new(cluster.channel("us").await).get(in_us).await.unwrap_err();
    assert_eq!(
        unknown.get_details_error_info().unwrap().reason,
        "NOT_YET",
        "the new ID must not be denied while `eu` is unreachable"
    );

    cluster.heal();
    for client in &clients {
        eventually("the old ID is rejected", || async { is_rejected_as_rotated(client, &old).await }).await;
        let read = client.get(shop(), &rotated.id).after(&rotated.token).await.unwrap();
        assert_eq!((read.session.principal(), read.id_replaced), (Some("ada"), false));
        assert_eq!((read.session.text("cart"), read.session.text("theme")), (Some("1 apple"), Some("dark")));
        assert_eq!(read.session.absolute_deadline_ms, before.absolute_deadline_ms);
        assert!(read.session.rotated_at_ms >= before.created_at_ms);
        eventually("the write from `us` is merged", || async {
            let read = client.get(shop(), &rotated.id).await.unwrap().session;
            (read.text("us"), read.counter("n"), read.text("late")) == (Some("yes"), 1, None)
        })
        .await;
    }
    assert_all_operations_reject_id(us, &old).await;
    eventually("the rotated session is listed once", || async {
        us.list_sessions(shop(), "ada").await.unwrap().len() == 1
    })
    .await;
    us.revoke(shop(), &rotated.id, "logout").await.unwrap();
    for id in [&old, &rotated.id] {
        eventually("the logout applies to each of the session's IDs", || async {
            matches!(eu.get(shop(), id).await, Err(Error::Revoked(_)))
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn routine_rotation_accepts_both_ids_during_grace_period() {
    let cluster = SharedCluster::get();
    let eu = cluster.client("eu").await;
    let us = cluster.client("us").await;
    let old = create_on_all_replicas(&eu, Changes::new()).await;
    let other = create_on_all_replicas(&eu, Changes::new()).await;
    let rotated = eu.rotate(shop(), &old).grace_ms(GRACE_PERIOD_MS).await.unwrap();
    us.get(shop(), &rotated.id).after(&rotated.token).await.unwrap();
    for client in [&eu, &us] {
        let read = async |id| client.get(shop(), id).await;
        let (by_old, by_new) = tokio::join!(read(&old), read(&rotated.id));
        assert_eq!((by_old.unwrap().id_replaced, by_new.unwrap().id_replaced), (true, false));
        client.update(shop(), &old, Changes::new().add("n", 1)).touch().await.unwrap();
        client.touch(shop(), &old).await.unwrap();
        for changes in [Changes::new(), login_changes()] {
            let again = client.rotate(shop(), &old).changes(changes).await;
            assert!(matches!(again, Err(Error::AlreadyRotated(_))), "{again:?}");
        }
    }
    assert!(us.list_sessions(shop(), "ada").await.unwrap().is_empty(), "a rejected login must not be listed");
    eventually("both writes apply to the same session", || async {
        eu.get(shop(), &rotated.id).await.unwrap().session.counter("n") == 2
    })
    .await;

    // An old ID can also revoke the session during its grace period.
    let ended = eu.rotate(shop(), &other).grace_ms(GRACE_PERIOD_MS).await.unwrap();
    eu.revoke(shop(), &other, "logout").await.unwrap();
    assert!(matches!(eu.get(shop(), &ended.id).await, Err(Error::Revoked(_))));

    let old = create_on_all_replicas(&eu, Changes::new()).await;
    let rotated = eu.rotate(shop(), &old).grace_ms(1_000).await.unwrap();
    for client in [&eu, &us] {
        eventually("the grace period ends", || async { is_rejected_as_rotated(client, &old).await }).await;
        assert!(is_current_id(client, &rotated.id).await);
    }
    assert_all_operations_reject_id(&eu, &old).await;
}

/// Guards against a known failure of other session stores, in which racing rotations made a user log in 19
/// times in two hours.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_rotations_converge_on_one_session() {
    let cluster = Cluster::start("eu,us,ap", 1);
    let clients = [
        cluster.pinned_client("eu").await,
        cluster.pinned_client("us").await,
        cluster.pinned_client("ap").await,
    ];
    let [eu, us, _] = &clients;

    // Within a region, exactly one rotation succeeds, and the others fail with `AlreadyRotated`.
    let first = create_on_all_replicas(eu, Changes::new()).await;
    let raced =
        join_all((0..16).map(|_| async { eu.rotate(shop(), &first).grace_ms(GRACE_PERIOD_MS).await })).await;
    let (succeeded, refused): (Vec<_>, Vec<_>) = raced.into_iter().partition(Result::is_ok);
    assert_eq!(succeeded.len(), 1);
    assert!(refused.iter().all(|raced| matches!(raced, Err(Error::AlreadyRotated(_)))), "{refused:?}");
    let succeeded = succeeded.into_iter().next().unwrap().unwrap();
    for client in &clients {
        client.get(shop(), &succeeded.id).after(&succeeded.token).await.unwrap();
    }

    // During a network partition, both regions rotate. One of the new IDs wins when the partition heals.
    cluster.isolate("eu");
    let in_eu = eu
        .rotate(shop(), &succeeded.id)
        .changes(Changes::new().set("eu", "yes"))
        .grace_ms(GRACE_PERIOD_MS)
        .await;
    let in_us = us
        .rotate(shop(), &succeeded.id)
        .changes(Changes::new().set("us", "yes"))
        .grace_ms(GRACE_PERIOD_MS)
        .await;
    let ids = [in_eu.unwrap().id, in_us.unwrap().id];
    assert!(is_current_id(eu, &ids[0]).await && is_current_id(us, &ids[1]).await);
    cluster.heal();
    eventually("digests match", || async { cluster.digests_agree() }).await;
    let mut current = Vec::new();
    for client in &clients {
        for id in &ids {
            let session = client.get(shop(), id).await.unwrap().session;
            assert_eq!((session.text("eu"), session.text("us")), (Some("yes"), Some("yes")));
        }
        current.push((is_current_id(client, &ids[0]).await, is_current_id(client, &ids[1]).await));
    }
    // The later rotation wins. The other ID is accepted until its grace period ends.
    assert_eq!(current, [(false, true); 3]);

    // A login wins over a concurrent routine rotation, even a later one.
    cluster.isolate("eu");
    let login = eu.rotate(shop(), &ids[1]).changes(login_changes()).await.unwrap();
    let routine = us.rotate(shop(), &ids[1]).grace_ms(GRACE_PERIOD_MS).await.unwrap();
    cluster.heal();
    for client in &clients {
        eventually("the login's ID wins", || async { is_current_id(client, &login.id).await }).await;
        for id in [&routine.id, &ids[0], &ids[1], &succeeded.id, &first] {
            eventually("all other IDs are rejected", || async { is_rejected_as_rotated(client, id).await })
                .await;
        }
        assert!(is_current_id(client, &login.id).await);
        let has_one_session = || async { client.list_sessions(shop(), "ada").await.unwrap().len() == 1 };
        eventually("the rotated session is listed once", has_one_session).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replay_of_old_id_appears_in_feed_and_explain() {
    let cluster = Cluster::start("eu,us,ap", 1);
    let eu = cluster.client("eu").await;
    let us = cluster.client("us").await;
    let mut old = create_on_all_replicas(&eu, Changes::new()).await;
    // The CLI would parse an ID that starts with `-` as an option.
    while old.reveal().starts_with('-') {
        old = create_on_all_replicas(&eu, Changes::new()).await;
    }
    let mut watch = us.watch(shop()).await.unwrap();
    let rotated = eu.rotate(shop(), &old).changes(login_changes()).await.unwrap();
    assert_all_operations_reject_id(&eu, &old).await;
    eu.update(shop(), &rotated.id, Changes::new().set("last", "write")).await.unwrap();

    let mut event_kinds = Vec::new();
    let reading = async {
        while !event_kinds.iter().any(|kind| matches!(kind, WatchKind::Changed(_))) {
            event_kinds.extend(watch.next().await.unwrap().unwrap().into_iter().map(|event| event.kind));
        }
    };
    assert!(tokio::time::timeout(WAIT_TIMEOUT, reading).await.is_ok(), "{event_kinds:?}");
    let WatchKind::Rotated { without_grace: true, changed } = &event_kinds[0] else {
        panic!("{event_kinds:?}")
    };
    assert!(changed.login_changed);
    assert_eq!(
        event_kinds[1..event_kinds.len() - 1],
        [WatchKind::Replayed],
        "ten replays must be reported as one event"
    );

    us.get(shop(), &rotated.id).after(&rotated.token).await.unwrap();
    eventually("explain shows the replay in `us`", || async {
        let explained = us.explain(shop(), &rotated.id).await.unwrap();
        let kinds: Vec<_> = explained.writes.iter().map(feed_pb::KnownWrite::kind).collect();
        assert!(kinds.contains(&feed_pb::WriteKind::RotateWithoutGrace), "{kinds:?}");
        let replays: Vec<_> =
            explained.writes.iter().filter(|it| it.kind() == feed_pb::WriteKind::Replay).collect();
        replays.len() == 1 && replays[0].region == "eu"
    })
    .await;
    assert!(matches!(us.get(shop(), &old).await, Err(Error::Rotated(_))));
    let status: serde_json::Value = serde_json::from_slice(&cluster.cli(&["status"]).stdout).unwrap();
    let replays =
        status["nodes"].as_array().unwrap().iter().map(|node| node["replays_total"].as_u64().unwrap());
    assert!(replays.sum::<u64>() >= 11, "every replay must be counted: {status}");

    // Rotate through the CLI, and check that neither the explanation nor the log reveals a session ID.
    let rotate = ["session", "rotate", rotated.id.reveal(), "--namespace", shop(), "--grace", "0s"];
    let response: serde_json::Value = serde_json::from_slice(&cluster.cli(&rotate).stdout).unwrap();
    let newest = SessionId::new(response["session_id"].as_str().unwrap());
    eventually("the newest ID is valid", || async { is_current_id(&us, &newest).await }).await;
    let explained = cluster.cli_output(&["explain", shop(), newest.reveal()]);
    assert!(explained.contains("WRITE_KIND_REPLAY"), "{explained}");
    let secret = newest.reveal().split('~').nth(1).unwrap();
    assert!(!explained.contains(secret) && !explained.contains(old.reveal()), "{explained}");
    let log = std::fs::read_to_string(cluster.data_dir.path().join("up.log")).unwrap();
    assert!(!log.contains(secret) && !log.contains(old.reveal()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retried_rotation_returns_same_id_and_invalid_input_is_rejected() {
    let cluster = SharedCluster::get();
    let eu = cluster.client("eu").await;
    let us = cluster.client("us").await;
    let old = create_on_all_replicas(&eu, Changes::new()).await;
    let key = || b"sixteen bytes or more".to_vec();
    let rotate = |client: &Client| {
        let client = client.clone();
        let id = old.clone();
        async move {
            let pending_rotation = client.rotate(shop(), &id).changes(Changes::new().add("n", 1)).grace_ms(0);
            pending_rotation.idempotency_key(key()).consistency(Consistency::All).await
        }
    };
    let ids = [rotate(&eu).await.unwrap().id, rotate(&eu).await.unwrap().id, rotate(&us).await.unwrap().id];
    assert!(ids.iter().all(|id| *id == ids[0]));
    assert_eq!(us.get(shop(), &ids[0]).await.unwrap().session.counter("n"), 1);
    assert!(
        matches!(eu.rotate(shop(), &old).await, Err(Error::Rotated(_))),
        "a retry with another idempotency key must be rejected"
    );
    let reused = eu.rotate(shop(), &ids[0]).idempotency_key(key()).await.unwrap_err();
    assert_eq!(reused.reason(), "IDEMPOTENCY_KEY_REUSED");

    let revoked = create_on_all_replicas(&eu, Changes::new()).await;
    eu.revoke(shop(), &revoked, "logout").await.unwrap();
    let expired = eu.create(shop()).idle_timeout_ms(1_000).await.unwrap().id;
    eventually("the session expires", || async {
        matches!(eu.get(shop(), &expired).await, Err(Error::NotFound))
    })
    .await;
    let current = ids[0].reveal();
    let first = old.reveal();
    let unknown = format!("{first}~{}", "A".repeat(22));
    let malformed = format!("{first}~{}", "A".repeat(21));
    let rotate = |id: &str, edit: fn(&mut pb::RotateRequest)| {
        let namespace = shop().into();
        let session_id = id.into();
        let mut request = pb::RotateRequest { namespace, session_id, ..Default::default() };
        edit(&mut request);
        request
    };
    let cases = [
        ("an unknown secret", rotate(&unknown, |_| {}), Code::NotFound, "SESSION_NOT_FOUND"),
        ("a malformed secret", rotate(&malformed, |_| {}), Code::InvalidArgument, "INVALID_FIELD"),
        ("a malformed id", rotate("no such/id ", |_| {}), Code::InvalidArgument, "INVALID_FIELD"),
        ("an unknown id", rotate(&"A".repeat(43), |_| {}), Code::NotFound, "SESSION_NOT_FOUND"),
        (
            "too long a grace",
            rotate(current, |it| it.grace_ms = Some(600_001)),
            Code::InvalidArgument,
            "INVALID_FIELD",
        ),
        (
            "a grace for a login",
            rotate(current, |it| {
                it.grace_ms = Some(1);
                it.changes.get_or_insert_default().set_auth = Some(pb::AuthBlock::default());
            }),
            Code::InvalidArgument,
            "INVALID_FIELD",
        ),
        (
            "a key that can be guessed",
            rotate(current, |it| it.options.get_or_insert_default().idempotency_key = "login".into()),
            Code::InvalidArgument,
            "INVALID_FIELD",
        ),
        (
            "another namespace",
            rotate(current, |it| it.namespace = "bank".into()),
            Code::NotFound,
            "SESSION_NOT_FOUND",
        ),
        ("an expired session", rotate(expired.reveal(), |_| {}), Code::NotFound, "SESSION_NOT_FOUND"),
        ("a revoked session", rotate(revoked.reveal(), |_| {}), Code::FailedPrecondition, "SESSION_REVOKED"),
        ("an old id", rotate(first, |_| {}), Code::FailedPrecondition, "SESSION_ROTATED"),
    ];
    let channel = cluster.channel("eu").await;
    let mut sessions = SessionServiceClient::new(channel);
    for (case, request, code, reason) in cases {
        let status = sessions.rotate(request).await.expect_err(case);
        assert_eq!(status.code(), code, "{case}: {status}");
        assert_eq!(status.get_details_error_info().expect(case).reason, reason, "{case}");
        assert!(!status.message().contains(first), "{case}: the error must not contain the session ID");
    }
    let looks_rotated = eu.create(shop()).adopted_id(&SessionId::new(&unknown)).await.unwrap_err();
    assert_eq!(looks_rotated.details().unwrap().metadata["field"], "adopted_session_id");
    assert!(is_current_id(&eu, &ids[0]).await, "rejected requests must change nothing");
}
