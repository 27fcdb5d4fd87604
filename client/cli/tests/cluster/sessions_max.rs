//! Tests the limit on a principal's sessions (`sessions_max`).
//!
//! A session that the limit revoked stays revoked, and sessions that have ended do not count toward the
//! limit.

use sojourn_client::directory_types::Policy;
use sojourn_client::{Auth, Changes, Client, Created, Error};

use crate::harness::{Cluster, eventually};
use crate::shared::{SharedCluster, shop};

const SHORT_IDLE_TIMEOUT_MS: u64 = 1_500;

fn login_changes(principal: &str, device: &str) -> Changes {
    Changes::new().auth(Auth::new(principal)).device(device)
}

async fn log_in(client: &Client, principal: &str, device: &str) -> Created {
    client.create(shop()).changes(login_changes(principal, device)).await.unwrap()
}

/// Logs in to a new session that expires after `SHORT_IDLE_TIMEOUT_MS` without a touch.
async fn log_in_short_lived(client: &Client, principal: &str, device: &str) -> Created {
    client
        .create(shop())
        .idle_timeout_ms(SHORT_IDLE_TIMEOUT_MS)
        .changes(login_changes(principal, device))
        .await
        .unwrap()
}

async fn is_live(client: &Client, session: &Created) -> bool {
    client.get(shop(), &session.id).await.is_ok()
}

async fn is_revoked(client: &Client, session: &Created) -> bool {
    matches!(client.get(shop(), &session.id).await, Err(Error::Revoked(_)))
}

async fn has_expired(client: &Client, session: &Created) -> bool {
    matches!(client.get(shop(), &session.id).await, Err(Error::NotFound))
}

async fn list_devices(client: &Client, principal: &str) -> Vec<String> {
    let sessions = client.list_sessions(shop(), principal).await.unwrap();
    sessions.into_iter().map(|session| session.device).collect()
}

async fn set_policy_and_wait(clients: &[&Client], policy: Policy) {
    let set = clients[0].set_policy(shop(), "", policy).await.unwrap();
    for client in clients {
        eventually("the policy is replicated", || async { client.policy(shop()).await.unwrap() == set })
            .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn session_revoked_by_limit_stays_revoked() {
    let cluster = Cluster::start("eu,us,ap", 1);
    let eu = cluster.pinned_client("eu").await;
    let us = cluster.pinned_client("us").await;
    let ap = cluster.pinned_client("ap").await;
    let at_most = |sessions_max| Policy { sessions_max: Some(sessions_max), ..Policy::default() };
    set_policy_and_wait(&[&eu, &us, &ap], at_most(2)).await;
    let mut victims = Vec::new();
    for principal in ["ada", "bob"] {
        log_in(&eu, principal, "1").await;
        victims.push(log_in(&eu, principal, "2").await);
        eventually("the session list replicates to `us`", || async {
            list_devices(&us, principal).await == ["2", "1"]
        })
        .await;
    }
    cluster.isolate("eu");
    log_in(&eu, "ada", "3").await;
    log_in(&us, "ada", "4").await;
    log_in(&us, "bob", "3").await;
    log_in(&eu, "bob", "4").await;
    cluster.heal();

    // Neither side revoked the two victims; they exceed the limit only after the sides merge. For Ada, read
    // the session. For Bob, list the sessions and revoke another one. Then raise the limit, which must not
    // revive either victim.
    eventually("logins from both sides merge and exceed the limit", || is_revoked(&ap, &victims[0])).await;
    eventually("only the newest two sessions remain", || async {
        list_devices(&ap, "bob").await == ["4", "3"]
    })
    .await;
    let newest = ap.list_sessions(shop(), "bob").await.unwrap().remove(0).session_ref;
    ap.end_session(shop(), "bob", &newest, "lost").await.unwrap();
    assert_eq!(list_devices(&ap, "bob").await, ["3"]);
    set_policy_and_wait(&[&ap, &eu, &us], at_most(9)).await;
    for client in [&ap, &eu, &us] {
        for victim in &victims {
            eventually("the evicted session stays revoked", || is_revoked(client, victim)).await;
        }
        eventually("ada's newest two sessions are live", || async {
            list_devices(client, "ada").await == ["4", "3"]
        })
        .await;
        eventually("bob's remaining session is live", || async {
            list_devices(client, "bob").await == ["3"]
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ended_sessions_do_not_count_toward_limit() {
    let cluster = SharedCluster::get();
    let eu = cluster.client("eu").await;
    let us = cluster.client("us").await;
    let reject_policy =
        Policy { sessions_max: Some(2), refuse_beyond_sessions_max: Some(true), ..Policy::default() };
    set_policy_and_wait(&[&eu, &us], reject_policy).await;
    for device in ["1", "2"] {
        let session = log_in_short_lived(&eu, "ada", device).await;
        eventually("the session replicates to `us`", || is_live(&us, &session)).await;
        eventually("the session expires", || has_expired(&us, &session)).await;
    }
    // Both logins succeed, because the two expired sessions do not count.
    for device in ["3", "4"] {
        log_in(&us, "ada", device).await;
    }
    let over_limit = us.create(shop()).changes(login_changes("ada", "5")).await.unwrap_err();
    assert_eq!(over_limit.details().unwrap().reason, "TOO_MANY_SESSIONS");
    assert_eq!(list_devices(&us, "ada").await, ["4", "3"]);

    let end_oldest = Policy { refuse_beyond_sessions_max: None, ..reject_policy };
    set_policy_and_wait(&[&us, &eu], end_oldest).await;
    let older = log_in(&us, "bob", "old").await;
    let lapsed = log_in_short_lived(&us, "bob", "lapsed").await;
    eventually("the session expires", || has_expired(&us, &lapsed)).await;
    log_in(&us, "bob", "new").await;
    assert!(is_live(&us, &older).await, "an expired session must not count toward the limit");

    let exempted = log_in(&eu, "eve", "kept").await;
    log_in(&eu, "eve", "other").await;
    eu.end_all_sessions(shop(), "eve").keep(&exempted.id).await.unwrap();
    log_in(&eu, "eve", "new").await;
    assert!(is_live(&eu, &exempted).await, "a logged-out session must not count toward the limit");
    assert_eq!(list_devices(&eu, "eve").await, ["new", "kept"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn causal_tokens_order_global_logout_across_regions() {
    let cluster = SharedCluster::get();
    let eu = cluster.client("eu").await;
    let us = cluster.client("us").await;
    for round in 0..10 {
        let principal = format!("ada-{round}");
        let exempted = log_in(&us, &principal, "kept").await;
        let ended = log_in(&us, &principal, "ended").await;
        us.get(shop(), &ended.id).after(&exempted.token).await.unwrap();
        // Both sessions were just created in `us`. The causal tokens make `eu` wait for them.
        eu.get(shop(), &ended.id).after(&ended.token).await.unwrap();
        let global_logout =
            eu.end_all_sessions(shop(), &principal).keep(&exempted.id).after(&exempted.token).await.unwrap();
        let read = us.get(shop(), &ended.id).after(&global_logout.receipt.token).await;
        assert!(matches!(read, Err(Error::Revoked(_))), "{round}: {read:?}");
        us.get(shop(), &exempted.id).after(&global_logout.receipt.token).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejected_login_does_not_revoke_existing_session() {
    let cluster = Cluster::start("eu", 1);
    let eu = cluster.client("eu").await;
    set_policy_and_wait(&[&eu], Policy { sessions_max: Some(1), ..Policy::default() }).await;
    let first = log_in(&eu, "ada", "1").await;
    let ended = eu.create(shop()).await.unwrap();
    eu.revoke(shop(), &ended.id, "logout").await.unwrap();
    let into_ended = eu.update(shop(), &ended.id, login_changes("ada", "2")).await;
    assert!(matches!(into_ended, Err(Error::Revoked(_))), "{into_ended:?}");
    let too_large = login_changes("ada", "3").set("note", vec![b'x'; 1 << 20]);
    let too_large = eu.create(shop()).changes(too_large).await;
    assert!(matches!(too_large, Err(Error::LimitExceeded(_))), "{too_large:?}");
    assert!(is_live(&eu, &first).await, "a rejected login must not evict the existing session");
    log_in(&eu, "ada", "4").await;
    assert!(is_revoked(&eu, &first).await, "a successful login must evict the existing session");
}
