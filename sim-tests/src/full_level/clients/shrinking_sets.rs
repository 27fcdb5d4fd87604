//! Empties the shards of a sorted set, and adds to it in another region at about the time at which they are detached.

use std::ops::Range;
use std::time::Duration;

use sojourn_node::env::{Rng, SeedableRng, StdRng};

use super::browsers::connect_to_region;
use super::{ClientContext, SimulationPhase};
use crate::full_level::blackboard::ExpectedRedisReply;

/// The root takes the first 128 of these, and keeps them. Every later member therefore goes to a shard.
const INITIAL_MEMBERS: Range<usize> = 0..200;
const REMOVED_MEMBERS: Range<usize> = 128..200;
const LATE_MEMBERS: Range<usize> = 200..230;
/// Every replica has the removals by then.
const REPLICATION_WAIT: Duration = Duration::from_secs(3);
/// The quiet period of a shard, plus a few round trips between the regions.
const DETACHMENT_DELAY_MS: Range<u64> = 20_200..20_900;

pub(super) async fn empty_and_refill_set(context: ClientContext, number: u16) -> Option<()> {
    let region = context.region_index;
    let mut rng = StdRng::seed_from_u64(context.plan.seed ^ (u64::from(number) << 8 | region as u64));
    context.shared_state.wait_for_phase(|phase| *phase > SimulationPhase::Startup).await;
    let key = format!("tags-{region}-{number}");
    let mut local = connect_to_region(&context, region).await?;
    let mut remote = connect_to_region(&context, 1 - region).await?;
    let add = |members: Range<usize>| {
        format!("ZADD {key}{}", members.map(|member| format!(" 0 {member}")).collect::<String>())
    };
    for members in [INITIAL_MEMBERS.start..REMOVED_MEMBERS.start, REMOVED_MEMBERS] {
        local.execute(&add(members)).await?;
    }
    // Each of these reads only one shard, so only the `ZCARD` starts the cleanup.
    for member in REMOVED_MEMBERS {
        local.execute(&format!("ZREM {key} {member}")).await?;
    }
    tokio::time::sleep(REPLICATION_WAIT).await;
    local.execute(&format!("ZCARD {key}")).await?;
    tokio::time::sleep(Duration::from_millis(rng.random_range(DETACHMENT_DELAY_MS))).await;
    remote.execute(&add(LATE_MEMBERS)).await?;
    let count = (INITIAL_MEMBERS.len() - REMOVED_MEMBERS.len() + LATE_MEMBERS.len()) as i64;
    let expected = ExpectedRedisReply { invariant: "G6", command: format!("ZCARD {key}"), count };
    context.shared_state.progress.lock().expected_redis_replies.push(expected);
    Some(())
}
