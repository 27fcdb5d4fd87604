//! Simulates the users of web applications that store their sessions over the Redis protocol.
//!
//! Each round uses a new session. A request in one region reads the session and saves it later, while a
//! request in another region logs out. After all regions have converged, no logged-out session may exist.

use std::time::Duration;

use sojourn_node::env::{Rng, SeedableRng, StdRng};

use super::redis::{RedisConnection, express_session_key};
use super::{ClientContext, RETRY_INTERVAL, SimulationPhase, marked_saves, redis_logins, shrinking_sets};
use crate::internal::record::{RedisReply, RunEvent};
use crate::internal::scenarios::marked_saves::SCENARIO as SAVES_SCENARIO;
use crate::internal::scenarios::redis_growth::SHRINKING_SETS;
use crate::internal::scenarios::redis_logins::SCENARIO as LOGINS_SCENARIO;

/// The maximum time between a logout and the session save that races with it, in milliseconds.
const LOGOUT_RACE_WINDOW_MS: u64 = 120;
/// The maximum number of keys per `MGET` when checking that logged-out sessions no longer exist.
const KEYS_PER_MGET_MAX: usize = 500;

/// Runs the region's simulated web users, whose logouts race with session saves over the Redis protocol. At
/// the end of the run, checks that no logged-out session exists.
#[allow(clippy::disallowed_methods, reason = "tasks of a simulated host")]
pub(super) async fn run_browsers(context: ClientContext) {
    for number in 0..context.plan.shape.redis_web_users_per_region {
        if context.plan.scenario.as_deref() == Some(LOGINS_SCENARIO.name) {
            tokio::spawn(redis_logins::run_web_user(context.clone(), number));
        } else if context.plan.scenario.as_deref() == Some(SHRINKING_SETS.name) {
            tokio::spawn(shrinking_sets::empty_and_refill_set(context.clone(), number));
        } else if context.plan.scenario.as_deref() == Some(SAVES_SCENARIO.name) {
            tokio::spawn(marked_saves::run_visitor(context.clone(), number));
        } else {
            tokio::spawn(run_browser(context.clone(), number));
        }
    }
    context.shared_state.wait_for_phase(|stage| *stage >= SimulationPhase::ReplicaComparison).await;
    let deleted_keys = context.shared_state.progress.lock().logged_out_redis_keys.clone();
    for keys in deleted_keys.chunks(KEYS_PER_MGET_MAX) {
        let Some(index) = find_existing_key(&context, keys).await else { continue };
        let detail = format!("{} returned {} again after it had ended", context.region_name(), keys[index]);
        context.recorder.record(RunEvent::ViolationDetected { invariant: "I28", detail });
        return;
    }
    if redis_logins::check_outcomes(&context).await {
        context.shared_state.progress.lock().regions_done_with_redis_logout_check += 1;
    }
}

/// Returns the index of the first key in `keys` that exists in this region, or `None` if none exists. Retries
/// until the `MGET` succeeds.
async fn find_existing_key(context: &ClientContext, keys: &[String]) -> Option<usize> {
    loop {
        if let Some(mut store) = connect_to_region(context, context.region_index).await
            && let Some(RedisReply::Array(values)) = store.execute(&format!("MGET {}", keys.join(" "))).await
            && values.len() == keys.len()
        {
            return values.iter().position(|value| *value != RedisReply::Nil);
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

async fn run_browser(context: ClientContext, number: u16) {
    let seed = context.plan.seed ^ (u64::from(number) << 8 | context.region_index as u64);
    let mut rng = StdRng::seed_from_u64(seed);
    context.shared_state.wait_for_phase(|stage| *stage > SimulationPhase::Startup).await;
    for round in 0.. {
        if context.shared_state.phase() >= SimulationPhase::Heal {
            return;
        }
        let key = express_session_key(&format!("browser-{}-{number}-round-{round}", context.region_index));
        // If a fault interrupted the round, wait and continue with a new session.
        if race_logout_against_save(&context, &key, &mut rng).await.is_none() {
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
}

/// Creates a Redis session, and then deletes it in this region while a client in another region saves it.
/// Returns `None` if connecting, creating, reading or saving fails.
async fn race_logout_against_save(context: &ClientContext, key: &str, rng: &mut StdRng) -> Option<()> {
    let regions = context.plan.shape.regions.len();
    let remote_region = (context.region_index + rng.random_range(1..regions)) % regions;
    let mut local = connect_to_region(context, context.region_index).await?;
    let mut remote = connect_to_region(context, remote_region).await?;
    local.execute(&format!("SET {key} {} EX 600", r#"'{"user":"ada"}'"#)).await?;
    // The save is a stale write only if the other region has loaded the session first.
    if remote.execute(&format!("GET {key}")).await? == RedisReply::Nil {
        return Some(());
    }
    let mut random_delay = || Duration::from_millis(rng.random_range(0..LOGOUT_RACE_WINDOW_MS));
    let logout_after = random_delay();
    let save_after = random_delay();
    let logout = async {
        tokio::time::sleep(logout_after).await;
        local.execute(&format!("DEL {key}")).await
    };
    let save = async {
        tokio::time::sleep(save_after).await;
        remote.execute(&format!("SET {key} {} EX 600", r#"'{"user":"ada","late":true}'"#)).await
    };
    let (logout_reply, save_reply) = tokio::join!(logout, save);
    if logout_reply == Some(RedisReply::Integer(1)) {
        context.shared_state.progress.lock().logged_out_redis_keys.push(key.to_owned());
    }
    save_reply.map(drop)
}

/// Opens a Redis connection to the first node of `region`.
pub(super) async fn connect_to_region(context: &ClientContext, region: usize) -> Option<RedisConnection> {
    let node = context.nodes.lock().iter().find(|node| node.region_index == region).cloned()?;
    RedisConnection::open(context, &node).await
}
