//! Tests the change feed, archives and explanations against real node processes.

use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::pin::pin;

use futures::StreamExt;
use sojourn_client::{
    Auth, Changes, Client, Consistency, Error, SessionId, Watch, WatchCursor, WatchEvent, WatchKind,
};
use sojourn_proto::feed::v1 as pb;
use sojourn_proto::feed::v1::feed_service_client::FeedServiceClient;
use tonic::Code;
use tonic_types::StatusExt;

use crate::extra_node::{self, ExtraNode};
use crate::harness::{Cluster, WAIT_TIMEOUT, block_until, eventually};
use crate::shared::{SharedCluster, shop};

/// Appends events from `watch` to `received` until `condition` is true for them. Panics on timeout.
async fn read_until(
    watch: &mut Watch,
    received: &mut Vec<WatchEvent>,
    condition: impl Fn(&[WatchEvent]) -> bool,
) {
    let reading = async {
        while !condition(received) {
            let events = watch.next().await.expect("the feed must stay open").unwrap();
            // Ignore `Missed` events that concern only expiries. On a slow machine, a node may be down long
            // enough to miss some.
            let is_wanted = |it: &WatchEvent| !matches!(it.kind, WatchKind::Missed { changes: false, .. });
            received.extend(events.into_iter().filter(is_wanted));
        }
    };
    let in_time = tokio::time::timeout(WAIT_TIMEOUT, reading).await;
    assert!(in_time.is_ok(), "events must arrive in time: {received:?}");
}

/// Returns a short description of each event, grouped by session key.
fn summarize_events(events: &[WatchEvent]) -> BTreeMap<[u8; 16], Vec<String>> {
    let mut words: BTreeMap<_, Vec<String>> = BTreeMap::new();
    for event in events {
        let summary = match &event.kind {
            WatchKind::Created(_) => "created".to_owned(),
            WatchKind::Changed(changed) => {
                let names = changed.attributes.iter().map(|attribute| attribute.name.clone());
                names.collect::<Vec<_>>().join(",")
            }
            WatchKind::Revoked { reason, .. } => format!("revoked {reason}"),
            WatchKind::Expired { .. } => "expired".to_owned(),
            WatchKind::LoggedOut { kept } => format!("logged out but {}", u8::from(kept.is_some())),
            other => format!("{other:?}"),
        };
        words.entry(event.key).or_default().push(summary);
    }
    words
}

/// Creates a session on all replicas, so that no watch that starts later reports its creation.
async fn create_on_all_replicas(client: &Client, changes: Changes) -> SessionId {
    client.create(shop()).changes(changes).consistency(Consistency::All).await.unwrap().id
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn feed_reports_events_in_every_region() {
    let cluster = SharedCluster::get();
    let clients = [cluster.client("eu").await, cluster.client("us").await, cluster.client("ap").await];
    let mut watches = Vec::new();
    for client in &clients {
        watches.push(client.watch(shop()).include_values().final_state().await.unwrap());
    }
    let mut ada_watch = clients[1].watch(shop()).principal("ada").await.unwrap();
    let eu = &clients[0];

    let ada_session =
        create_on_all_replicas(eu, Changes::new().auth(Auth::new("ada").level(1)).set("cart", "1 apple"))
            .await;
    let mut session_watch = clients[2].watch(shop()).session(&ada_session).await.unwrap();
    eu.update(
        shop(),
        &ada_session,
        Changes::new().set("cart", "2 apples").add("n", 2).add_member("tags", "red"),
    )
    .await
    .unwrap();
    eu.touch(shop(), &ada_session).await.unwrap();
    let short =
        eu.create(shop()).idle_timeout_ms(1_500).changes(Changes::new().set("a", "b")).await.unwrap().id;
    create_on_all_replicas(eu, Changes::new().set("cart", "3")).await;
    let foreign = eu.create("other").await.unwrap().id;
    eu.revoke("other", &foreign, "logout").await.unwrap();
    eu.revoke(shop(), &ada_session, "logout").await.unwrap();

    for watch in &mut watches {
        let mut events = Vec::new();
        let is_done = |events: &[WatchEvent]| {
            let words = summarize_events(events);
            words.values().flatten().any(|word| word == "expired")
                && words.values().flatten().any(|word| word == "revoked logout")
                && words.len() == 3
        };
        read_until(watch, &mut events, is_done).await;
        let words: BTreeSet<Vec<String>> = summarize_events(&events).into_values().collect();
        let expected =
            [vec!["created", "cart", "revoked logout"], vec!["created", "expired"], vec!["created"]];
        let expected: BTreeSet<Vec<String>> =
            expected.into_iter().map(|words| words.into_iter().map(str::to_owned).collect()).collect();
        assert_eq!(words, expected);
        let now_ms = events.iter().filter_map(|event| event.at_ms).max().unwrap();
        assert!(events.iter().all(|event| event.at_ms.unwrap_or(now_ms) + 60_000 > now_ms));
        for event in &events {
            assert_eq!((event.namespace.as_str(), event.principal_unknown), (shop(), false));
            match &event.kind {
                WatchKind::Changed(changed) => {
                    assert_eq!(event.principal.as_deref(), Some("ada"));
                    assert_eq!(event.region.as_deref(), Some("eu"));
                    assert_eq!(changed.attributes[0].value.as_ref().unwrap().as_str(), Some("2 apples"));
                    assert_eq!((changed.counters[0].name.as_str(), changed.counters[0].sum), ("n", Some(2)));
                    assert_eq!(changed.sets[0].added, ["red"]);
                    assert!(!changed.login_changed);
                }
                WatchKind::Revoked { final_state, .. } => {
                    let session = final_state.as_ref().unwrap();
                    assert_eq!((session.principal(), session.text("cart")), (Some("ada"), Some("2 apples")));
                    assert_eq!((session.counter("n"), session.has_member("tags", b"red")), (2, true));
                }
                WatchKind::Expired { final_state } => {
                    assert_eq!(final_state.as_ref().unwrap().text("a"), Some("b"));
                }
                _ => {}
            }
        }
    }
    let is_revoked =
        |events: &[WatchEvent]| events.iter().any(|it| matches!(it.kind, WatchKind::Revoked { .. }));
    let mut events = Vec::new();
    read_until(&mut ada_watch, &mut events, is_revoked).await;
    assert_eq!(
        summarize_events(&events).into_values().collect::<Vec<_>>(),
        [["created", "cart", "revoked logout"]]
    );
    let WatchKind::Changed(changed) = &events[1].kind else { panic!("expected a `Changed` event") };
    assert_eq!(
        (&changed.attributes[0].value, changed.counters[0].sum),
        (&None, None),
        "values must be omitted unless requested"
    );
    let mut events = Vec::new();
    read_until(&mut session_watch, &mut events, is_revoked).await;
    let events = summarize_events(&events).into_values().collect::<Vec<_>>();
    assert_eq!(events.len(), 1, "there must be exactly one event");
    assert!(events[0].ends_with(&["cart".to_owned(), "revoked logout".to_owned()]), "{events:?}");
    assert!(matches!(clients[2].get(shop(), &short).await, Err(Error::NotFound)));

    let has_creation = |events: &Result<Vec<WatchEvent>, Error>| {
        let is_new = |event: &WatchEvent| matches!(event.kind, WatchKind::Created(_));
        ready(events.as_ref().is_ok_and(|events| events.iter().any(is_new)))
    };
    let mut stream = pin!(watches.remove(0).into_stream().filter(has_creation));
    eu.create(shop()).await.unwrap();
    assert!(tokio::time::timeout(WAIT_TIMEOUT, stream.next()).await.unwrap().is_some());
}

/// Asserts that the next revocations and global logouts are `expected`, in any order.
async fn assert_logout_events(watch: &mut Watch, expected: &[&str]) {
    let mut events = Vec::new();
    let is_logout = |it: &&WatchEvent| {
        matches!(it.kind, WatchKind::LoggedOut { .. } | WatchKind::Revoked { .. })
            && it.region.as_deref() == Some("eu")
    };
    read_until(watch, &mut events, |events| events.iter().filter(is_logout).count() >= expected.len()).await;
    let describe = |event: &WatchEvent| {
        let summary = summarize_events(std::slice::from_ref(event))[&event.key].concat();
        // After a restart, a node no longer knows whose session a tombstone was.
        if matches!(event.kind, WatchKind::Revoked { .. }) {
            summary
        } else {
            format!("{} {summary}", event.principal.as_ref().unwrap())
        }
    };
    let mut logouts: Vec<_> = events.iter().filter(is_logout).map(describe).collect();
    logouts.sort();
    assert_eq!(logouts, expected);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn feed_reports_principal_logouts_in_remote_region_and_after_restart() {
    let mut cluster = Cluster::start("eu,us,ap", 1);
    let eu = cluster.client("eu").await;
    let us = cluster.client("us").await;
    let login = |principal: &str| Changes::new().auth(Auth::new(principal));
    let first = create_on_all_replicas(&eu, login("ada")).await;
    let second = create_on_all_replicas(&eu, login("ada")).await;
    create_on_all_replicas(&eu, login("bob")).await;
    let mut namespace_watch = us.watch(shop()).await.unwrap();
    let mut bob_watch = us.watch(shop()).principal("bob").await.unwrap();
    let mut bank_watch = us.watch("bank").await.unwrap();
    let mut first_watch = us.watch(shop()).session(&first).await.unwrap();
    let mut second_watch = us.watch(shop()).session(&second).await.unwrap();

    let listed = eu.list_sessions(shop(), "ada").await.unwrap();
    eu.end_session(shop(), "ada", &listed[0].session_ref, "stolen").await.unwrap();
    // Both the decision and the tombstone are reported.
    assert_logout_events(&mut namespace_watch, &["revoked stolen"; 2]).await;
    let cursor = namespace_watch.cursor();
    let is_first_live = eu.get(shop(), &first).await.is_ok();
    let exempted = if is_first_live { &first } else { &second };
    eu.end_all_sessions(shop(), "ada").keep(exempted).await.unwrap();
    eu.end_all_sessions(shop(), "bob").await.unwrap();
    eu.end_all_sessions("bank", "carl").await.unwrap();

    let rest = ["ada logged out but 1", "bob logged out but 0", "revoked everywhere"];
    assert_logout_events(&mut namespace_watch, &rest).await;
    assert_logout_events(&mut bob_watch, &rest[1..]).await;
    assert_logout_events(&mut bank_watch, &["carl logged out but 0"]).await;
    cluster.restart();
    let us = cluster.client("us").await;
    let mut again = us.watch(shop()).from_cursor(cursor).await.unwrap();
    assert_logout_events(&mut again, &rest).await;

    // A watch on the exempted session does not report the global logout that exempted it.
    let (revoked_watch, exempted_watch) = if exempted == &first {
        (&mut second_watch, &mut first_watch)
    } else {
        (&mut first_watch, &mut second_watch)
    };
    assert_logout_events(revoked_watch, &["ada logged out but 1", "revoked stolen", "revoked stolen"]).await;
    let eu = cluster.client("eu").await;
    eu.end_all_sessions(shop(), "ada").await.unwrap();
    assert_logout_events(exempted_watch, &["ada logged out but 0", "revoked everywhere"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn feed_resumes_from_cursor_after_disconnect_kill_and_restart() {
    let cluster = Cluster::start("eu,us,ap", 1);
    let client = cluster.client("eu").await;
    let mut ids = Vec::new();
    for _ in 0..8 {
        ids.push(create_on_all_replicas(&client, Changes::new()).await);
    }
    let mut watch = client.watch(shop()).await.unwrap();
    let write = async |round: usize| {
        for (number, id) in ids.iter().enumerate() {
            let changes = Changes::new().set(format!("r{round}-{number}"), "x");
            client.update(shop(), id, changes).consistency(Consistency::All).await.unwrap();
        }
    };
    let names = |events: &[WatchEvent]| -> Vec<String> {
        let mut names: Vec<String> = summarize_events(events).into_values().flatten().collect();
        names.sort_unstable();
        names
    };
    let expected = |rounds: usize| -> Vec<String> {
        let mut names: Vec<String> =
            (0..rounds).flat_map(|round| (0..8).map(move |number| format!("r{round}-{number}"))).collect();
        names.sort_unstable();
        names
    };
    let mut events = Vec::new();
    write(0).await;
    read_until(&mut watch, &mut events, |events| events.len() >= 8).await;
    assert_eq!(names(&events), expected(1));

    // Drop the watch and resume from its serialized cursor. The feed must report the writes in between.
    let saved_cursor = watch.cursor().to_bytes();
    drop(watch);
    write(1).await;
    let cursor = WatchCursor::from_bytes(&saved_cursor).unwrap();
    let mut watch = client.watch(shop()).from_cursor(cursor).await.unwrap();
    read_until(&mut watch, &mut events, |events| events.len() >= 16).await;
    assert_eq!(names(&events), expected(2));

    // Kill and restart each node while the watch is open. The watch must fail over to the other nodes.
    for (round, node) in (2..5).zip(["eu-1", "us-1", "ap-1"]) {
        write_round_with_node_down(&cluster, &client, &ids, node, round).await;
        read_until(&mut watch, &mut events, |events| events.len() >= (round + 1) * 8).await;
        assert_eq!(names(&events), expected(round + 1), "after {node} was killed");
        eventually("digests match", || async { cluster.digests_agree() }).await;
    }

    // Resume from the first cursor again. Every node has restarted since, so the events come from the log on
    // disk.
    let cursor = WatchCursor::from_bytes(&saved_cursor).unwrap();
    let mut again = client.watch(shop()).from_cursor(cursor).await.unwrap();
    let mut events = Vec::new();
    read_until(&mut again, &mut events, |events| events.len() >= 32).await;
    let mut later: Vec<String> = expected(5).into_iter().filter(|name| !name.starts_with("r0")).collect();
    later.sort_unstable();
    assert_eq!(names(&events), later);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn feed_continues_during_rebalancing() {
    let data = tempfile::tempdir().unwrap();
    extra_node::write_cluster_certificates(&data.path().join("tls"));
    let cluster = Cluster::start_in(data, "eu", 3);
    let client = cluster.client("eu").await;
    // Create the sessions concurrently, because each one waits for the disks of three nodes.
    let ids =
        futures::future::join_all((0..64).map(|_| create_on_all_replicas(&client, Changes::new()))).await;
    let mut watch = client.watch(shop()).await.unwrap();
    let _newcomer = ExtraNode::start(&cluster, "127.0.0.1:23250");
    let mut events = Vec::new();
    let mut rounds = 0;
    let mut rounds_after = 0;
    // Keep writing for a few more rounds after the new node starts serving.
    while rounds_after < 4 {
        rounds_after += usize::from(extra_node::is_extra_node_serving(&client).await);
        for id in &ids {
            let changes = Changes::new().set(format!("r{}", rounds % 50), format!("{rounds}"));
            client.update(shop(), id, changes).await.unwrap();
        }
        rounds += 1;
        read_until(&mut watch, &mut events, |events| events.len() >= rounds * ids.len()).await;
    }
    assert_eq!(events.len(), rounds * ids.len());
    for names in summarize_events(&events).values() {
        let expected: Vec<String> = (0..rounds).map(|round| format!("r{}", round % 50)).collect();
        assert_eq!(*names, expected);
    }
}

/// Kills `node`, writes one attribute to each session, and restarts the node.
async fn write_round_with_node_down(
    cluster: &Cluster,
    client: &Client,
    ids: &[SessionId],
    node: &str,
    round: usize,
) {
    cluster.cli_ok(&["node", "kill", node]);
    for (number, id) in ids.iter().enumerate() {
        let name = format!("r{round}-{number}");
        let is_written = || async {
            let changes = Changes::new().set(name.clone(), "x");
            let write = client.update(shop(), id, changes).idempotency_key(name.clone().into_bytes());
            write.consistency(Consistency::LocalQuorum).await.is_ok()
        };
        eventually("the write is accepted", is_written).await;
    }
    cluster.cli_ok(&["node", "restart", node]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_watcher_receives_all_events_from_log() {
    let cluster = Cluster::start("eu", 1);
    let client = cluster.client("eu").await;
    let id = create_on_all_replicas(&client, Changes::new()).await;
    let mut watch = client.watch(shop()).include_values().await.unwrap();
    // Write far more data than the flow-control windows and buffers between the node and the client can hold.
    let writes = 200;
    for number in 0..writes {
        let changes = Changes::new().set("n", format!("{number:05}{}", "x".repeat(40_000)));
        client.update(shop(), &id, changes).await.unwrap();
    }
    let mut events = Vec::new();
    read_until(&mut watch, &mut events, |events| events.len() >= writes).await;
    let numbers: Vec<usize> = events
        .iter()
        .map(|event| match &event.kind {
            WatchKind::Changed(changed) => {
                changed.attributes[0].value.as_ref().unwrap().as_str().unwrap()[..5].parse().unwrap()
            }
            other => panic!("{other:?}"),
        })
        .collect();
    assert_eq!(numbers, (0..writes).collect::<Vec<_>>());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_watch_request_returns_clear_error() {
    let cluster = Cluster::start("eu,us,ap", 1);
    let client = cluster.client("eu").await;
    let channel = cluster.channel("eu").await;
    let mut feeds = FeedServiceClient::new(channel);
    let cursor = |partition, cursor: &'static [u8]| pb::PartitionCursor { partition, cursor: cursor.into() };
    let valid = || pb::WatchRequest { namespace: shop().into(), ..Default::default() };
    let cases = [
        ("a bad namespace", pb::WatchRequest { namespace: "Shop Nr 1".into(), ..valid() }, "INVALID_FIELD"),
        ("no namespace", pb::WatchRequest::default(), "INVALID_FIELD"),
        ("a bad id", pb::WatchRequest { session_id: "no id".into(), ..valid() }, "INVALID_FIELD"),
        ("a long principal", pb::WatchRequest { principal: "p".repeat(5_000), ..valid() }, "INVALID_FIELD"),
        ("an unknown partition", pb::WatchRequest { partitions: vec![70_000], ..valid() }, "INVALID_FIELD"),
        (
            "a bad cursor",
            pb::WatchRequest { cursors: vec![cursor(0, b"junk")], ..valid() },
            "MALFORMED_CURSOR",
        ),
        (
            "an empty cursor",
            pb::WatchRequest { cursors: vec![cursor(0, b"")], ..valid() },
            "MALFORMED_CURSOR",
        ),
        (
            "a foreign cursor",
            pb::WatchRequest { cursors: vec![cursor(70_000, b"")], ..valid() },
            "INVALID_FIELD",
        ),
    ];
    for (case, request, reason) in cases {
        let status = feeds.watch(request).await.unwrap_err();
        assert_eq!(status.code(), Code::InvalidArgument, "{case}: {status:?}");
        assert_eq!(status.get_error_details().error_info().unwrap().reason, reason, "{case}");
    }

    // A cursor that belongs to another partition is rejected.
    let first = feeds.watch(valid()).await.unwrap().into_inner().message().await.unwrap().unwrap();
    let moved = first.cursors[0].cursor.clone();
    let partition = first.cursors[1].partition;
    let swapped = pb::PartitionCursor { partition, cursor: moved };
    let status = feeds.watch(pb::WatchRequest { cursors: vec![swapped], ..valid() }).await.unwrap_err();
    assert_eq!(status.get_error_details().error_info().unwrap().reason, "MALFORMED_CURSOR");
    assert!(WatchCursor::from_bytes(b"junk").is_err());

    // Watching an ID that does not exist in the namespace returns neither events nor an error.
    let foreign = client.create("other").await.unwrap().id;
    let mut watch = client.watch(shop()).session(&foreign).await.unwrap();
    client.update("other", &foreign, Changes::new().set("a", "b")).await.unwrap();
    let unknown = SessionId::new(&"A".repeat(43));
    let mut unknown_watch = client.watch(shop()).session(&unknown).await.unwrap();
    let mut namespace_watch = client.watch("other").await.unwrap();
    client.revoke("other", &foreign, "logout").await.unwrap();
    read_until(&mut namespace_watch, &mut Vec::new(), |events| !events.is_empty()).await;
    let quiet_period = std::time::Duration::from_millis(200);
    assert!(tokio::time::timeout(quiet_period, watch.next()).await.is_err());
    assert!(tokio::time::timeout(quiet_period, unknown_watch.next()).await.is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn explain_reports_concurrent_writes_in_every_region() {
    let cluster = Cluster::start("eu,us,ap", 1);
    let eu = cluster.pinned_client("eu").await;
    let us = cluster.pinned_client("us").await;
    let ap = cluster.pinned_client("ap").await;
    let created = eu.create(shop()).changes(Changes::new().set("cart", "0").add("n", 1)).await.unwrap();
    us.get(shop(), &created.id).after(&created.token).await.unwrap();
    cluster.isolate("eu");
    eu.update(shop(), &created.id, Changes::new().remove("cart")).await.unwrap();
    us.update(shop(), &created.id, Changes::new().set("cart", "1 apple").add("n", 2)).await.unwrap();
    let during_partition = eu.explain(shop(), &created.id).await.unwrap();
    let comparison_in = |explained: &pb::ExplainResponse, region: &str| {
        explained.replicas.iter().find(|replica| replica.region == region).unwrap().comparison()
    };
    assert_eq!(comparison_in(&during_partition, "eu"), pb::Comparison::Equal);
    for region in ["us", "ap"] {
        assert_ne!(comparison_in(&during_partition, region), pb::Comparison::Equal);
    }
    cluster.heal();
    eventually("digests match", || async { cluster.digests_agree() }).await;

    for client in [&eu, &us, &ap] {
        let explained = client.explain(shop(), &created.id).await.unwrap();
        assert_eq!(explained.liveness(), pb::Liveness::Live);
        assert!(explained.replicas.iter().all(|replica| replica.comparison() == pb::Comparison::Equal));
        let cart: Vec<_> = explained.writes.iter().filter(|write| write.name == "cart").collect();
        let verdicts: BTreeSet<_> =
            cart.iter().map(|write| (write.region.as_str(), write.verdict().as_str_name())).collect();
        let expected = [
            ("eu", "VERDICT_REPLACED"),
            ("eu", "VERDICT_LOST_REMOVAL"),
            ("us", "VERDICT_HOLDS_OVER_REMOVAL"),
        ];
        assert_eq!(verdicts, BTreeSet::from(expected));
        assert_eq!(cart.iter().map(|write| write.size).max(), Some(7));
        let added = explained.writes.iter().filter(|write| write.name == "n");
        let added: BTreeSet<_> =
            added.map(|write| (write.region.as_str(), write.seq > 0, write.amount)).collect();
        let totals = [("eu", false, Some(1)), ("us", false, Some(2))];
        let individual_writes = [("eu", true, Some(1)), ("us", true, Some(2))];
        assert_eq!(added, totals.into_iter().chain(individual_writes).collect());
    }
    eu.update(shop(), &created.id, Changes::new().set("cart", "2 apples")).await.unwrap();
    let explained = eu.explain(shop(), &created.id).await.unwrap();
    let cart = explained.writes.iter().filter(|write| write.name == "cart");
    let verdicts: Vec<_> = cart.map(|write| (write.region.as_str(), write.verdict())).collect();
    // The writes are listed oldest first: the initial value, the two concurrent writes, and the latest write.
    let first = &verdicts[..1];
    let raced = &verdicts[1..3];
    let last = &verdicts[3..];
    assert_eq!((first, last), (&[("eu", pb::Verdict::Replaced)][..], &[("eu", pb::Verdict::Holds)][..]));
    assert!(
        raced.contains(&("eu", pb::Verdict::LostRemoval)) && raced.contains(&("us", pb::Verdict::Replaced))
    );

    let ada = create_on_all_replicas(&eu, Changes::new().auth(Auth::new("ada"))).await;
    eu.end_all_sessions(shop(), "ada").await.unwrap();
    eventually("explain shows the logout in the other region", || async {
        let explained = us.explain(shop(), &ada).await.unwrap();
        let ends = explained.writes.iter().filter(|write| write.kind() == pb::WriteKind::EndByPrincipal);
        let reasons: Vec<_> = ends.map(|write| write.name.as_str()).collect();
        assert_eq!(explained.liveness() == pb::Liveness::Revoked, !reasons.is_empty());
        reasons == ["everywhere"]
    })
    .await;
    let unknown = eu.explain(shop(), &SessionId::new(&"A".repeat(43))).await;
    assert!(matches!(unknown, Err(Error::NotFound)), "{unknown:?}");
    let bad = eu.explain(shop(), &SessionId::new("no id")).await;
    assert!(matches!(bad, Err(Error::InvalidArgument(_))), "{bad:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cli_watches_archives_and_explains() {
    let cluster = Cluster::start("eu", 1);
    let client = cluster.client("eu").await;
    let dir = tempfile::tempdir().unwrap();
    let archive = dir.path().join("ended");
    let cursor = dir.path().join("watch.cursor");
    let text = |path: &std::path::Path| path.to_str().unwrap().to_owned();
    let archive_dir = text(&archive);
    let cursor_file = text(&cursor);
    let archiving = ["archive", shop(), "--dir", &archive_dir, "--file-bytes-max", "1B", "--count", "1"];
    let watching = ["watch", shop(), "--values", "--cursor", &cursor_file, "--count", "1"];
    let revoke = async |name: &str| {
        let id = create_on_all_replicas(&client, Changes::new().set("name", name)).await;
        client.revoke(shop(), &id, "logout").await.unwrap();
        id
    };

    std::thread::scope(|threads| {
        let archived = threads.spawn(|| cluster.cli(&archiving));
        let watched = threads.spawn(|| cluster.cli(&watching));
        block_until("`archive` and `watch` start", || archive.join("cursor").exists() && cursor.exists());
        tokio::task::block_in_place(|| {
            tokio::runtime::Handle::current().block_on(revoke("first"));
        });
        assert!(archived.join().unwrap().status.success());
        let watched = String::from_utf8(watched.join().unwrap().stdout).unwrap();
        let first: serde_json::Value = serde_json::from_str(watched.lines().next().unwrap()).unwrap();
        assert_eq!((&first["event"], &first["namespace"]), (&"created".into(), &shop().into()));
        assert_eq!(first["changed"]["attributes"][0]["value"]["text"], "first");
    });

    // Revoke a session while no archiver is running. The next run must resume from its cursor and archive it.
    let id = revoke("second").await;
    assert!(cluster.cli(&archiving).status.success());
    let mut names = Vec::new();
    for number in 1..=2 {
        let file = std::fs::read_to_string(archive.join(format!("ended-{number:06}.jsonl"))).unwrap();
        let line: serde_json::Value = serde_json::from_str(&file).unwrap();
        assert_eq!((&line["event"], &line["reason"]), (&"revoked".into(), &"logout".into()));
        names.push(line["final_state"]["attributes"]["name"]["text"].as_str().unwrap().to_owned());
    }
    assert_eq!(names, ["first", "second"]);

    let explained = cluster.cli_output(&["explain", shop(), id.reveal()]);
    assert!(explained.contains("WRITE_KIND_REVOKE") && !explained.contains("second"), "{explained}");
    assert!(!explained.contains(id.reveal()));
    std::fs::write(&cursor, "junk").unwrap();
    let rejected = cluster.cli(&watching);
    assert_eq!(rejected.status.code(), Some(2));
}
