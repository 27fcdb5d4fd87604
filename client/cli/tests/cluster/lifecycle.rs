//! Tests that idle and absolute timeouts expire sessions in all regions.

use std::time::{Duration, Instant};

use sojourn_client::{Auth, Changes, Client, Consistency, Created, Error, WatchKind};

use crate::harness::{WAIT_TIMEOUT, eventually};
use crate::shared::{SharedCluster, shop};

const ABSOLUTE_TIMEOUT_MS: u64 = 4_000;
/// How long after its deadline a session may still be served, which allows for clock skew.
const EXPIRY_TOLERANCE_MS: u64 = 1_000;
const TOUCH_INTERVAL: Duration = Duration::from_millis(50);

async fn is_live(client: &Client, created: &Created) -> bool {
    match client.get(shop(), &created.id).await {
        Ok(_) => true,
        Err(Error::NotFound) => false,
        Err(error) => panic!("{error}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn touches_never_extend_absolute_deadline() {
    let cluster = SharedCluster::get();
    let clients = [cluster.client("eu").await, cluster.client("us").await, cluster.client("ap").await];
    let request = clients[0].create(shop()).idle_timeout_ms(2_000).absolute_timeout_ms(ABSOLUTE_TIMEOUT_MS);
    let created = request.consistency(Consistency::All).await.unwrap();
    let deadline_ms = created.session.absolute_deadline_ms;
    let created_by = Instant::now();
    let mut extended_to_ms = 0;
    let mut ticker = tokio::time::interval(TOUCH_INTERVAL);
    let mut is_past_deadline = false;
    // Keep touching the session in all regions. The last round starts after its absolute deadline.
    while !is_past_deadline {
        ticker.tick().await;
        is_past_deadline =
            created_by.elapsed() >= Duration::from_millis(ABSOLUTE_TIMEOUT_MS + EXPIRY_TOLERANCE_MS);
        for client in &clients {
            match client.touch(shop(), &created.id).await {
                Ok(touched) => {
                    assert!(!is_past_deadline, "a touch must fail after the absolute deadline");
                    extended_to_ms = touched.expires_at_ms.max(extended_to_ms);
                }
                Err(Error::NotFound) => {}
                Err(error) => panic!("{error}"),
            }
        }
    }
    assert!(extended_to_ms > created.session.expires_at_ms, "the touches must extend the idle deadline");
    assert!(extended_to_ms <= deadline_ms, "the idle deadline must not exceed the absolute deadline");
    for client in &clients {
        assert!(!is_live(client, &created).await);
        let late = client.update(shop(), &created.id, Changes::new().set("a", "1")).touch().await;
        assert!(matches!(late, Err(Error::NotFound)), "{late:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn touches_and_idle_expiry_apply_in_all_regions() {
    let cluster = SharedCluster::get();
    let eu = cluster.client("eu").await;
    let us = cluster.client("us").await;
    let ap = cluster.client("ap").await;
    let created_at = Instant::now();
    let created = eu.create(shop()).idle_timeout_ms(2_000).consistency(Consistency::All).await.unwrap();
    let mut ticker = tokio::time::interval(TOUCH_INTERVAL);
    while created_at.elapsed() < Duration::from_secs(5) {
        ticker.tick().await;
        us.touch(shop(), &created.id).await.unwrap();
    }
    for unused in [&eu, &ap] {
        assert!(
            is_live(unused, &created).await,
            "touches in one region must keep the session live in the others"
        );
    }
    let idle_since = Instant::now();
    let expiry_limit = Duration::from_millis(2_000 + EXPIRY_TOLERANCE_MS);
    for client in [&eu, &us, &ap] {
        eventually("the idle session expires", || async {
            let idle_time = idle_since.elapsed();
            let has_expired = !is_live(client, &created).await;
            assert!(has_expired || idle_time < expiry_limit, "still live after {idle_time:?}");
            has_expired
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_expiry_is_reported_once_and_leaves_principals_session_list() {
    let cluster = SharedCluster::get();
    let eu = cluster.client("eu").await;
    let us = cluster.client("us").await;
    let ap = cluster.client("ap").await;
    let mut watch = us.watch(shop()).await.unwrap();
    let mut short_lived = Vec::new();
    for number in 0..20 {
        let client = [&eu, &us, &ap][number % 3];
        let changes = Changes::new().auth(Auth::new("ada").level(1)).device(format!("device {number}"));
        short_lived.push(client.create(shop()).idle_timeout_ms(1_500).changes(changes).await.unwrap());
    }
    let long_lived = eu.create(shop()).changes(Changes::new().auth(Auth::new("ada").level(1))).await.unwrap();
    let mut expired = Vec::new();
    let reading = async {
        while expired.len() < short_lived.len() {
            let events = watch.next().await.expect("the feed must stay open").unwrap();
            let expiries = events.into_iter().filter(|event| matches!(event.kind, WatchKind::Expired { .. }));
            expired.extend(expiries.map(|event| event.key));
        }
    };
    tokio::time::timeout(WAIT_TIMEOUT, reading).await.expect("all expirations must be reported in time");
    expired.sort_unstable();
    let reported_count = expired.len();
    expired.dedup();
    assert_eq!(expired.len(), reported_count, "each expiration must be reported once");
    assert!(!expired.contains(&long_lived.session.feed_key));
    for created in &short_lived {
        assert!(expired.contains(&created.session.feed_key));
        assert!(!is_live(&us, created).await, "a session reported as expired must not be live");
    }
    for client in [&eu, &us, &ap] {
        eventually("only the live session is listed", || async {
            client.list_sessions(shop(), "ada").await.unwrap().len() == 1
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_timeout_change_applies_in_all_regions() {
    let cluster = SharedCluster::get();
    let eu = cluster.client("eu").await;
    let us = cluster.client("us").await;
    let ap = cluster.client("ap").await;
    let mut watch = us.watch(shop()).await.unwrap();
    let all = Consistency::All;
    let shortened = eu.create(shop()).consistency(all).await.unwrap();
    let lengthened = eu.create(shop()).idle_timeout_ms(2_000).consistency(all).await.unwrap();
    let changes = Changes::new().set("remember", "yes");
    let request = us.update(shop(), &lengthened.id, changes).idle_timeout_ms(3_600_000).return_session();
    let changed = request.consistency(all).await.unwrap().session.unwrap();
    assert_eq!((changed.idle_timeout_ms, changed.attributes.len()), (3_600_000, 1));
    ap.touch(shop(), &shortened.id).idle_timeout_ms(2_000).consistency(all).await.unwrap();
    for client in [&eu, &us, &ap] {
        eventually("the shorter idle timeout takes effect", || async { !is_live(client, &shortened).await })
            .await;
    }

    // With its original idle timeout, the lengthened session would also have expired by now.
    let first = async {
        loop {
            let events = watch.next().await.expect("the feed must stay open").unwrap();
            let mut expiries =
                events.into_iter().filter(|event| matches!(event.kind, WatchKind::Expired { .. }));
            if let Some(expiry) = expiries.next() {
                return expiry.key;
            }
        }
    };
    let first =
        tokio::time::timeout(WAIT_TIMEOUT, first).await.expect("the feed must report the end of the session");
    assert_eq!(first, shortened.session.feed_key);
    for client in [&eu, &us, &ap] {
        assert!(is_live(client, &lengthened).await);
    }
}
