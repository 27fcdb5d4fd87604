//! Tests logins that one node accepts without knowing of a logout, or of another login, at another node.

use futures::future::join_all;
use serde_json::{Value, json};
use sojourn_node::env::Environment;

use crate::redis::redis_listen_config;
use crate::support::RedisClient;
use crate::support::nodes::{TestCluster, free_address, wait_until};
use crate::support::oidc_provider::TestProvider;
use crate::support::shop::{Shop, login};

/// Two nodes. Running only one at a time makes their writes concurrent.
struct Pair {
    cluster: TestCluster,
    provider: TestProvider,
    redis_addresses: [String; 2],
}

impl Pair {
    async fn new(second_region: &'static str) -> Self {
        Self {
            cluster: TestCluster::new(&[("eu", "first"), (second_region, "second")]),
            provider: TestProvider::start().await,
            redis_addresses: [free_address(), free_address()],
        }
    }

    async fn start(&self, index: usize) -> Shop {
        let redis = redis_listen_config(&self.redis_addresses[index]) + "namespace = 'shop'\n";
        let config = self.provider.config_toml("sso", "shop") + &redis;
        Shop::start(&self.cluster, Environment::real(), index, &config).await
    }

    async fn start_both(&self) -> (Shop, Shop) {
        let (first, second) = tokio::join!(self.start(0), self.start(1));
        converge(&first, &second).await;
        (first, second)
    }

    async fn run_redis(&self, index: usize, command: &str) -> String {
        RedisClient::connect(&self.redis_addresses[index]).await.run_inline(command).await
    }

    async fn log_out_key(&self, shop: &mut Shop, logout: &str, name: &str) {
        let request = match logout {
            "none" => return,
            "DEL" | "DEL and reuse" => {
                assert_eq!(self.run_redis(0, &format!("DEL sess:{name}")).await, "1");
                if logout != "DEL" {
                    self.log_in_to_key(name).await;
                }
                return;
            }
            "eviction" => return self.log_in_to_key(&format!("after-{name}")).await,
            "Revoke" => json!({ "sessionId": format!("sess:{name}"), "reason": "logout" }),
            "EndSession" => {
                let session_ref = shop.listed("ada").await[0]["sessionRef"].take();
                json!({ "principal": "ada", "sessionRef": session_ref, "reason": "logout" })
            }
            "EndAllSessions" => json!({ "principal": "ada" }),
            _ => json!({}),
        };
        shop.call(logout, request).await;
    }

    async fn log_in_to_key(&self, name: &str) {
        assert_eq!(
            self.run_redis(0, &format!(r#"SET sess:{name} '{{"cookie":{{}},"userId":"ada"}}' EX 600"#)).await,
            "OK"
        );
    }
}

async fn converge(first: &Shop, second: &Shop) {
    wait_until("the nodes agree", async || {
        let (a, b) = (first.node.status().await.unwrap(), second.node.status().await.unwrap());
        let is_stable = [&a, &b]
            .iter()
            .all(|it| it.next_layout_version == 0 && it.peers.iter().any(|peer| peer.connected));
        is_stable && a.digests == b.digests
    })
    .await;
}

async fn stop_both(first: Shop, second: Shop) {
    converge(&first, &second).await;
    tokio::join!(first.stop(), second.stop());
}

#[tokio::test(flavor = "multi_thread")]
async fn renamed_key_does_not_escape_a_concurrent_logout() {
    let logouts =
        ["DEL", "DEL and reuse", "Revoke", "EndSession", "eviction", "EndAllSessions", "EndNamespace"];
    join_all(logouts.into_iter().chain(["none"]).map(check_rename_during_logout)).await;
}

async fn check_rename_during_logout(logout: &str) {
    let pair = Pair::new("us").await;
    let (mut eu, us) = pair.start_both().await;
    // One key has its first name, and the other one has been renamed before.
    let names = ["the-name-of-the-first-session", "the-name-of-the-second-session"];
    eu.set_policy(json!({ "sessionsMax": 2 })).await;
    pair.log_in_to_key(names[0]).await;
    pair.log_in_to_key("original").await;
    assert_eq!(pair.run_redis(0, &format!("RENAME sess:original sess:{}", names[1])).await, "OK");
    converge(&eu, &us).await;
    us.stop().await;
    for name in names {
        pair.log_out_key(&mut eu, logout, name).await;
    }
    eu.set_policy(json!({ "sessionsMax": 100 })).await;
    eu.stop().await;
    let us = pair.start(1).await;
    for (index, name) in names.into_iter().enumerate() {
        for command in [
            format!("RENAME sess:{name} sess:between{index}"),
            format!("RENAME sess:between{index} sess:new{index}"),
            format!(r#"SET sess:new{index} '{{"cookie":{{}},"userId":"ada","visits":1}}' EX 600"#),
        ] {
            assert_eq!(pair.run_redis(1, &command).await, "OK");
        }
    }
    let eu = pair.start(0).await;
    converge(&eu, &us).await;
    let expected = if logout == "none" { "2" } else { "0" };
    for index in 0..2 {
        assert_eq!(pair.run_redis(index, "EXISTS sess:new0 sess:new1").await, expected, "{logout}");
    }
    stop_both(eu, us).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn renamed_key_survives_earlier_logouts_and_evicts_no_other_session() {
    let pair = Pair::new("eu").await;
    let (mut first, second) = pair.start_both().await;
    first.set_policy(json!({ "sessionsMax": 2 })).await;
    pair.log_in_to_key("the-name-of-the-session-0").await;
    assert_eq!(pair.run_redis(0, "DEL sess:the-name-of-the-session-0").await, "1");
    pair.log_in_to_key("the-name-of-the-session-0").await;
    let keep = json!({ "principal": "ada", "keepSessionId": "sess:the-name-of-the-session-0" });
    first.call("EndAllSessions", keep).await;
    pair.log_in_to_key("other").await;
    // Each name has a random owner, so some of the commits are forwarded.
    for number in 1..16 {
        converge(&first, &second).await;
        let [old, new] = [number - 1, number].map(|it| format!("sess:the-name-of-the-session-{it}"));
        assert_eq!(pair.run_redis(0, &format!("RENAME {old} {new}")).await, "OK");
        assert_eq!(pair.run_redis(0, &format!("DEL {old}")).await, "0");
        assert_eq!(pair.run_redis(1, &format!("EXISTS sess:other {new}")).await, "2");
    }
    stop_both(first, second).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn login_that_follows_a_global_logout_in_its_region_is_valid() {
    let pair = Pair::new("eu").await;
    let (mut first, mut second) = pair.start_both().await;
    let mut confirmed_count = 0;
    for _ in 0..20 {
        let logout = first.call("EndAllSessions", json!({ "principal": "ada" })).await;
        let id = second.create(login("ada")).await;
        converge(&first, &second).await;
        // The wait is bounded, so a busy machine may miss some confirmations.
        if logout["receipt"]["regions"][0]["applied"] == true {
            confirmed_count += 1;
            assert_eq!(second.state(&id).await, "live");
        }
    }
    assert!(confirmed_count > 0);
    stop_both(first, second).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn provider_logout_of_either_concurrent_login_ends_the_session() {
    async fn log_in(shop: &mut Shop, id: &Value, provider_session: &str) -> Value {
        let mut changes = login("ada");
        changes["setAttributes"] = json!({ "oidc_sid": { "text": provider_session } });
        shop.call("Rotate", json!({ "sessionId": id, "changes": changes })).await["sessionId"].take()
    }
    let pair = Pair::new("us").await;
    let (mut eu, us) = pair.start_both().await;
    let id = eu.create(json!({})).await;
    converge(&eu, &us).await;
    us.stop().await;
    let earlier = log_in(&mut eu, &id, "earlier").await;
    let token =
        eu.call("Mint", json!({ "sessionId": earlier, "audience": "orders" })).await["accessToken"].take();
    eu.stop().await;
    let mut us = pair.start(1).await;
    let verdict = us.attempt("Introspect", json!({ "accessToken": token })).await;
    assert_eq!(verdict["reason"], "READ_CONSISTENCY_NOT_REACHED", "only the other region knows the login");
    let later = log_in(&mut us, &id, "later").await;
    let mut eu = pair.start(0).await;
    converge(&eu, &us).await;
    assert_eq!([eu.state(&earlier).await, eu.state(&later).await], ["live"; 2]);
    eu.http.send_logout_token("sso", &pair.provider.logout_token(json!({ "sid": "earlier" }))).await.unwrap();
    assert_eq!(eu.state(&earlier).await, "oidc_logout");
    stop_both(eu, us).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_logins_beyond_a_rejecting_limit_end_the_newest() {
    let pair = Pair::new("us").await;
    let (mut eu, us) = pair.start_both().await;
    eu.set_policy(json!({ "sessionsMax": 2, "refuseBeyondSessionsMax": true })).await;
    let existing = eu.create(login("ada")).await;
    converge(&eu, &us).await;
    us.stop().await;
    let second = eu.create(login("ada")).await;
    eu.stop().await;
    let mut us = pair.start(1).await;
    let third = us.create(login("ada")).await;
    let eu = pair.start(0).await;
    converge(&eu, &us).await;
    assert_eq!(
        [us.state(&existing).await, us.state(&second).await, us.state(&third).await],
        ["live", "live", "sessions_max"]
    );
    stop_both(eu, us).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn refresh_that_races_the_removal_of_its_login_leaves_a_valid_id() {
    let pair = Pair::new("eu").await;
    let (mut first, mut second) = pair.start_both().await;
    for _ in 0..200 {
        let id = first.create(login("ada")).await;
        let (_, refreshed) = tokio::join!(
            first.attempt("Update", json!({ "sessionId": id, "changes": login("") })),
            second.attempt(
                "Refresh",
                json!({ "sessionId": id, "audience": "orders", "idempotencyKey": "a2V5" })
            ),
        );
        assert_eq!(second.state(refreshed.get("sessionId").unwrap_or(&id)).await, "live");
    }
    stop_both(first, second).await;
}
