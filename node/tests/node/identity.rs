//! Tests that tokens follow their login, and that logouts and policies end only the sessions that they should.

use serde_json::{Value, json};
use sojourn_node::env::Environment;

use crate::support::nodes::{TestCluster, wait_until};
use crate::support::oidc_provider::TestProvider;
use crate::support::shop::{Shop, login};

async fn start_single_node(extra_config: &str) -> (TestCluster, Shop) {
    let cluster = TestCluster::new(&[("eu", "eu-1")]);
    let shop = Shop::start(&cluster, Environment::real(), 0, extra_config).await;
    (cluster, shop)
}

fn token_request(id: &Value) -> Value {
    json!({ "sessionId": id, "audience": "orders" })
}

async fn is_active(shop: &mut Shop, minted: &Value) -> bool {
    shop.call("Introspect", json!({ "accessToken": minted["accessToken"] })).await["active"] == true
}

/// Creates a session of `ada` that expires after one second, and waits until it has.
async fn outlive_short_session(shop: &mut Shop) {
    let short =
        shop.call("Create", json!({ "idleTimeoutMs": 1_000, "changes": login("ada") })).await["sessionId"]
            .take();
    wait_until("the short session expires", async || shop.state(&short).await == "SESSION_NOT_FOUND").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn token_stays_inactive_after_its_user_has_left_the_session() {
    let (_cluster, mut shop) = start_single_node("").await;
    let id = shop.create(login("ada")).await;
    let first = shop.call("Mint", token_request(&id)).await;
    shop.update(&id, json!({ "setAuth": { "principal": "ada", "level": 2 } })).await;
    assert!(is_active(&mut shop, &first).await, "a step-up keeps the user");
    for user in ["bob", "", "ada"] {
        shop.update(&id, login(user)).await;
        assert!(!is_active(&mut shop, &first).await, "{user:?}");
    }
    let second = shop.call("Mint", token_request(&id)).await;
    assert!(is_active(&mut shop, &second).await);
    let session = shop.call("Get", json!({ "sessionId": id })).await["session"].take();
    assert_eq!(
        [&session["userGeneration"], &session["counters"], &session["sets"]],
        [&json!(2), &json!({}), &json!({})]
    );
    shop.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_refresh_keeps_the_id_and_reuse_is_detected_at_any_age() {
    let (_cluster, mut shop) = start_single_node("").await;
    let mut ids = vec![shop.create(json!({})).await];
    assert_eq!(shop.attempt("Refresh", token_request(&ids[0])).await["reason"], "LOGIN_NEEDED");
    shop.update(&ids[0], login("ada")).await;
    for index in 0..20 {
        ids.push(shop.call("Refresh", token_request(&ids[index])).await["sessionId"].take());
    }
    assert_eq!(shop.attempt("Refresh", token_request(&ids[1])).await["reason"], "SESSION_ROTATED");
    assert_eq!(shop.state(&ids[20]).await, "replaced_id");
    shop.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn delayed_provider_token_spares_a_later_login() {
    let provider = TestProvider::start().await;
    let (_cluster, mut shop) = start_single_node(&provider.config_toml("sso", "shop")).await;
    let issued_at_s = Environment::real().clock.wall_ms() / 1_000 - 2;
    let id = shop.create(json!({ "setAttributes": { "oidc_sub": { "text": "ada" } } })).await;
    for (claims, state) in
        [(json!({ "sub": "ada", "iat": issued_at_s }), "live"), (json!({ "sub": "ada" }), "oidc_logout")]
    {
        assert_eq!(
            shop.http.send_logout_token("sso", &provider.logout_token(claims)).await.unwrap().status(),
            200
        );
        assert_eq!(shop.state(&id).await, state);
    }
    shop.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lowered_limit_does_not_count_expired_sessions() {
    let (_cluster, mut shop) = start_single_node("").await;
    let older = shop.create(login("ada")).await;
    outlive_short_session(&mut shop).await;
    shop.set_policy(json!({ "sessionsMax": 1 })).await;
    assert_eq!(shop.state(&older).await, "live");
    shop.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tightened_idle_timeout_ends_only_unused_sessions_and_is_final() {
    let (_cluster, mut shop) = start_single_node("").await;
    let used = shop.create(json!({})).await;
    let unread = shop.create(json!({})).await;
    let unused = shop.create(json!({})).await;
    // All three are then older than the new timeout, although a touch during that time would have been skipped.
    for _ in 0..4 {
        outlive_short_session(&mut shop).await;
    }
    shop.set_policy(json!({ "idleTimeoutMs": 4_000, "tightenAtOnce": true })).await;
    wait_until("the unused session expires", async || {
        shop.call("Touch", json!({ "sessionId": used })).await;
        shop.state(&unused).await != "live"
    })
    .await;
    shop.set_policy(json!({})).await;
    for (id, state) in [(used, "live"), (unused, "SESSION_NOT_FOUND"), (unread, "SESSION_NOT_FOUND")] {
        assert_eq!(shop.state(&id).await, state);
    }
    shop.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_login_logs_out_a_session_that_exceeds_a_limit() {
    let (_cluster, mut shop) = start_single_node("").await;
    let id = shop.create(login("ada")).await;
    shop.update(&id, json!({ "setAttributes": { "cart": { "text": "x".repeat(2_000) } } })).await;
    shop.set_policy(json!({ "sessionBytesMax": 1_024 })).await;
    shop.update(&id, login("")).await;
    assert!(shop.listed("ada").await.is_empty());
    shop.stop().await;
}
