//! Checks which Redis sessions a global logout ends if their content does not name the user.
//!
//! Each round has new users and keys, and sends each command to a random node. It states the outcome only once all
//! of the requests that require it have been acknowledged. Every region checks the outcomes after converging.

use std::time::Duration;

use sojourn_client::Client;
use sojourn_node::env::{Rng, SeedableRng, StdRng};
use xxhash_rust::xxh3::xxh3_128;

use super::redis::{RedisConnection, express_session_key};
use super::{ClientContext, RETRY_INTERVAL, SimulationPhase};
use crate::full_level::blackboard::ExpectedRedisReply;
use crate::internal::record::{RedisReply, RunEvent};

const NAMESPACE: &str = "redis";
/// Several times the latency between regions, so that racing requests arrive in any order.
const RACE_WINDOW_MS: u64 = 400;
const SECURITY_CONTEXT: &str = "sessionAttr:SPRING_SECURITY_CONTEXT";
const SPRING_INDEX: &str = "spring:session:sessions:index:PRINCIPAL_NAME_INDEX_NAME";

pub(super) async fn run_web_user(context: ClientContext, number: u16) {
    let seed = u64::from(number) << 8 | context.region_index as u64;
    let client = context.connect_client(0, 0x10_0000 | seed).await;
    let mut rng = StdRng::seed_from_u64(context.plan.seed ^ seed << 32);
    context.shared_state.wait_for_phase(|phase| *phase > SimulationPhase::Startup).await;
    for index in 0.. {
        if context.shared_state.phase() >= SimulationPhase::Heal {
            return;
        }
        let name = format!("user-{}-{number}-{index}", context.region_index);
        let mut round = Round { context: &context, client: &client, rng: &mut rng, name };
        let outcome = match index % 3 {
            0 => round.log_out_last_user().await,
            1 => round.log_out_replaced_user().await,
            _ => round.log_out_indexed_user().await,
        };
        if outcome.is_none() {
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
}

/// Returns whether this region gives every expected reply, and records a violation otherwise.
pub(super) async fn check_outcomes(context: &ClientContext) -> bool {
    let outcomes = context.shared_state.progress.lock().expected_redis_replies.clone();
    let node = context.nodes.lock().iter().find(|node| node.region_index == context.region_index).cloned();
    let Some(node) = node else { return false };
    let mut connection = None;
    for ExpectedRedisReply { invariant, command, count } in outcomes {
        let reply = loop {
            if let Some(open) = &mut connection
                && let Some(reply) = RedisConnection::execute(open, &command).await
            {
                break reply;
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
            connection = RedisConnection::open(context, &node).await;
        };
        if reply != RedisReply::Integer(count) {
            let detail = format!("{} answered `{command}` with {reply:?} instead of {count}", node.name);
            context.recorder.record(RunEvent::ViolationDetected { invariant, detail });
            return false;
        }
    }
    true
}

/// Its steps return `None` if a request fails, or if a write has not replicated in time.
struct Round<'a> {
    context: &'a ClientContext,
    client: &'a Client,
    rng: &'a mut StdRng,
    /// The user who is logged out.
    name: String,
}

impl Round<'_> {
    /// The user leaves the key and is logged out, while a request that has read the login saves or renames it.
    async fn log_out_last_user(&mut self) -> Option<()> {
        let key = express_session_key(&self.name);
        let new_key = express_session_key(&format!("{}-renamed", self.name));
        let login = express_session(&self.name, "first");
        let mut local = self.connect_to_random_node().await?;
        let mut stale = self.connect_to_random_node().await?;
        local.execute(&format!("SET {key} '{login}' EX 600")).await?;
        self.wait_for_value(&mut stale, &key, &login).await?;
        let next = match self.rng.random_range(0..3) {
            0 => express_session(&self.name, "second"),
            _ => r#"{"cookie":{"originalMaxAge":null}}"#.to_owned(),
        };
        let stale_write = match self.rng.random_range(0..3) {
            0 => format!("RENAME {key} {new_key}"),
            _ => format!("SET {key} '{login}' EX 600"),
        };
        let leave = format!("SET {key} '{next}' EX 600");
        let [leave_delay, logout_delay, stale_delay] = [(); 3].map(|()| self.random_delay());
        let (_, logout, _) = tokio::join!(
            after(leave_delay, local.execute(&leave)),
            after(logout_delay, self.log_out()),
            after(stale_delay, stale.execute(&stale_write)),
        );
        logout?;
        self.expect("G2", format!("EXISTS {key} {new_key}"), 0);
        Some(())
    }

    /// Another user logs in to the key. Once every node has that login, the first user's logout must spare it.
    async fn log_out_replaced_user(&mut self) -> Option<()> {
        let key = express_session_key(&self.name);
        let login = express_session(&format!("{}-successor", self.name), "second");
        let mut local = self.connect_to_random_node().await?;
        local.execute(&format!("SET {key} '{}' EX 600", express_session(&self.name, "first"))).await?;
        if self.rng.random_range(0..2) == 0 {
            local.execute(&format!("SET {key} '{{\"cookie\":{{\"originalMaxAge\":null}}}}' EX 600")).await?;
        }
        local.execute(&format!("SET {key} '{login}' EX 600")).await?;
        let nodes = self.context.nodes.lock().clone();
        for node in nodes {
            self.wait_for_value(&mut RedisConnection::open(self.context, &node).await?, &key, &login).await?;
        }
        self.log_out().await?;
        self.expect("G4", format!("EXISTS {key}"), 1);
        Some(())
    }

    /// Only Spring's index names the user. Another user's session has that name in its content, and must remain.
    async fn log_out_indexed_user(&mut self) -> Option<()> {
        let mut local = self.connect_to_random_node().await?;
        let mut stale = self.connect_to_random_node().await?;
        let key = log_in_to_spring(&mut local, &self.name, "display name").await?;
        let namesake = log_in_to_spring(&mut local, &format!("{}-namesake", self.name), &self.name).await?;
        self.wait_for_reply(&mut stale, &format!("EXISTS {key}"), &RedisReply::Integer(1)).await?;
        let save = format!("HMSET {key} lastAccessedTime 3 maxInactiveInterval 1800");
        let [logout_delay, stale_delay] = [(); 2].map(|()| self.random_delay());
        let (logout, _) =
            tokio::join!(after(logout_delay, self.log_out()), after(stale_delay, stale.execute(&save)));
        logout?;
        self.expect("G2", format!("HEXISTS {key} {SECURITY_CONTEXT}"), 0);
        self.expect("G4", format!("HEXISTS {namesake} {SECURITY_CONTEXT}"), 1);
        Some(())
    }

    async fn log_out(&self) -> Option<()> {
        self.client.end_all_sessions(NAMESPACE, &self.name).await.ok().map(drop)
    }

    fn expect(&self, invariant: &'static str, command: String, count: i64) {
        let expected = ExpectedRedisReply { invariant, command, count };
        self.context.shared_state.progress.lock().expected_redis_replies.push(expected);
    }

    fn random_delay(&mut self) -> Duration {
        Duration::from_millis(self.rng.random_range(0..RACE_WINDOW_MS))
    }

    async fn connect_to_random_node(&mut self) -> Option<RedisConnection> {
        let nodes = self.context.nodes.lock().clone();
        // The regions differ in size, and should be chosen equally often.
        let region = self.rng.random_range(0..self.context.plan.shape.regions.len());
        let nodes: Vec<_> = nodes.iter().filter(|node| node.region_index == region).collect();
        RedisConnection::open(self.context, nodes[self.rng.random_range(0..nodes.len())]).await
    }

    async fn wait_for_value(&self, connection: &mut RedisConnection, key: &str, value: &str) -> Option<()> {
        self.wait_for_reply(connection, &format!("GET {key}"), &RedisReply::Text(value.to_owned())).await
    }

    async fn wait_for_reply(
        &self,
        connection: &mut RedisConnection,
        command: &str,
        expected: &RedisReply,
    ) -> Option<()> {
        if connection.execute(command).await? == *expected {
            return Some(());
        }
        (after(RETRY_INTERVAL, connection.execute(command)).await? == *expected).then_some(())
    }
}

async fn after<T>(delay: Duration, request: impl Future<Output = T>) -> T {
    tokio::time::sleep(delay).await;
    request.await
}

/// `login` distinguishes the user's logins at an OpenID provider.
fn express_session(user: &str, login: &str) -> String {
    format!(r#"{{"cookie":{{"originalMaxAge":null}},"user":"{user}","oidc_sid":"{user}-{login}"}}"#)
}

/// Pipelines the commands of Spring's reactive indexed repository, and returns the session's key.
async fn log_in_to_spring(connection: &mut RedisConnection, user: &str, username: &str) -> Option<String> {
    let hex = format!("{:032x}", xxh3_128(user.as_bytes()));
    let id = [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-");
    let key = format!("spring:session:sessions:{id}");
    let context =
        format!(r#"{{"authentication":{{"principal":{{"@class":"shop.User","username":"{username}"}}}}}}"#);
    let metadata = "creationTime 1 lastAccessedTime 2 maxInactiveInterval 1800";
    let save = format!("HMSET {key} {metadata} {SECURITY_CONTEXT} '{context}'");
    let add_to_index = format!("SADD {SPRING_INDEX}:{user} {id}");
    connection.execute_pipeline(&[&save, &format!("EXPIRE {key} 2100"), &add_to_index]).await?;
    Some(key)
}
