//! Simulates the users of web applications that store their sessions over the Redis protocol.
//!
//! Each round uses a new session. A request in one region reads the session and saves it later, while a
//! request in another region logs out. After all regions have converged, no logged-out session may exist.

use std::time::Duration;

use sojourn_node::env::{Rng, SeedableRng, StdRng};

use super::redis::{Connection, express_key};
use super::{Clients, PAUSE, Stage};
use crate::record::{Happening, RedisReply};

/// The maximum time between the stale write and the logout, in milliseconds.
const APART_MS: u64 = 120;
/// The number of keys per `MGET` in the final check.
const KEYS_AT_ONCE: usize = 500;

/// Runs all browsers of the region, and finally checks that no logged-out session came back.
#[allow(clippy::disallowed_methods, reason = "tasks of a simulated host")]
pub(super) async fn play(shared: Clients) {
    for number in 0..shared.plan.shape.redis_browsers {
        tokio::spawn(browse(shared.clone(), number));
    }
    shared.board.wait_for(|stage| *stage >= Stage::Comparison).await;
    let ended = shared.board.state.lock().redis_ended.clone();
    for keys in ended.chunks(KEYS_AT_ONCE) {
        let Some(at) = back(&shared, keys).await else { continue };
        let detail = format!("{} returned {} again after it had ended", shared.region_name(), keys[at]);
        shared.tale.tell(Happening::Impossible { invariant: "I28", detail });
        return;
    }
    shared.board.state.lock().redis_checked += 1;
}

/// Returns the index of the first of `keys` that exists. Retries until the read succeeds.
async fn back(shared: &Clients, keys: &[String]) -> Option<usize> {
    loop {
        if let Some(mut store) = open(shared, shared.region).await
            && let Some(RedisReply::Array(values)) = store.ask(&format!("MGET {}", keys.join(" "))).await
            && values.len() == keys.len()
        {
            return values.iter().position(|value| *value != RedisReply::Nil);
        }
        tokio::time::sleep(PAUSE).await;
    }
}

async fn browse(shared: Clients, number: u16) {
    let seed = shared.plan.seed ^ (u64::from(number) << 8 | shared.region as u64);
    let mut rng = StdRng::seed_from_u64(seed);
    shared.board.wait_for(|stage| *stage > Stage::Start).await;
    for round in 0.. {
        if shared.board.stage() >= Stage::Heal {
            return;
        }
        let key = express_key(&format!("browser-{}-{number}-round-{round}", shared.region));
        // If a fault interrupted the round, wait and continue with a new session.
        if race(&shared, &key, &mut rng).await.is_none() {
            tokio::time::sleep(PAUSE).await;
        }
    }
}

/// Creates a session, and races its logout against a save in another region. Returns `None` if a connection,
/// the setup or the save fails.
async fn race(shared: &Clients, key: &str, rng: &mut StdRng) -> Option<()> {
    let regions = shared.plan.shape.regions.len();
    let elsewhere = (shared.region + rng.random_range(1..regions)) % regions;
    let (mut here, mut there) = (open(shared, shared.region).await?, open(shared, elsewhere).await?);
    here.ask(&format!("SET {key} {} EX 600", r#"'{"user":"ada"}'"#)).await?;
    // The save is a stale write only if the other region has loaded the session first.
    if there.ask(&format!("GET {key}")).await? == RedisReply::Nil {
        return Some(());
    }
    let mut after = || Duration::from_millis(rng.random_range(0..APART_MS));
    let (logout_after, save_after) = (after(), after());
    let logout = async {
        tokio::time::sleep(logout_after).await;
        here.ask(&format!("DEL {key}")).await
    };
    let save = async {
        tokio::time::sleep(save_after).await;
        there.ask(&format!("SET {key} {} EX 600", r#"'{"user":"ada","late":true}'"#)).await
    };
    let (ended, saved) = tokio::join!(logout, save);
    if ended == Some(RedisReply::Integer(1)) {
        shared.board.state.lock().redis_ended.push(key.to_owned());
    }
    saved.map(drop)
}

/// Opens a Redis connection to the first node of `region`.
async fn open(shared: &Clients, region: usize) -> Option<Connection> {
    let node = shared.nodes.lock().iter().find(|node| node.region == region).cloned()?;
    Connection::open(shared, &node).await
}
