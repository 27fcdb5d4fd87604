//! Tests which records a lapse makes collectable early, and that no copy of such a record is live by then.

use proptest::prelude::*;

use super::*;
use crate::command::{Changes, Command, Create, NewRedisKeyProperties, TtlChange, Update};
use crate::session::retention::RETENTION_AFTER_LAST_USE_MS;
use crate::session::{SessionLimits, SessionValidity};
use crate::step::testing::{dot, run_step};

const START_MS: u64 = 1_800_000_000_000;
const HOUR_MS: u64 = 3_600_000;

/// One replica's writes to a record.
#[derive(Default)]
struct Timeline {
    /// Every state so far, each of which a backup could have.
    copies: Vec<Session>,
    elapsed_ms: u64,
}

impl Timeline {
    fn now_ms(&self) -> u64 {
        START_MS + self.elapsed_ms
    }

    fn state(&self) -> &Session {
        self.copies.last().unwrap()
    }

    fn run(&mut self, command: &Command) {
        let limits = SessionLimits {
            idle_timeout_ms_max: UNLIMITED_TIMEOUT_MS,
            absolute_timeout_ms_max: UNLIMITED_TIMEOUT_MS,
            ..SessionLimits::default()
        };
        let dot = dot(1, self.copies.len() as u64 + 1);
        self.copies.push(run_step(self.copies.last().cloned(), command, dot, self.now_ms(), &limits).state);
    }

    /// Sets a Redis key's TTL, and creates the key if it is not live.
    fn set_ttl(&mut self, ttl_ms: Option<u64>, is_finalized: bool) {
        let now_ms = self.now_ms();
        let stored = self.copies.last();
        let action = match stored.map(|it| it.liveness(now_ms)) {
            Some(SessionValidity::Live) => RedisKeyAction::Update,
            _ => RedisKeyAction::CreateOrReplace(NewRedisKeyProperties {
                namespace: "redis".into(),
                creation_cause: RedisKeyCreationCause::WriteToAbsentKey,
                idle_timeout_ms: ttl_ms.unwrap_or(UNLIMITED_TIMEOUT_MS),
                absolute_timeout_ms: UNLIMITED_TIMEOUT_MS,
                redis_after_delete_rule_code: 0,
            }),
        };
        let mut write = RedisKeyWrite {
            action,
            observed_generation: stored.map(|it| it.birth.redis_key_generation).unwrap_or_default(),
            now_ms,
            changes: Changes::default(),
            ttl_change: ttl_ms.map_or(TtlChange::Persist, TtlChange::Set),
        };
        if is_finalized {
            date_key_creation(&mut write);
        }
        self.run(&Command::WriteRedisKey(write));
    }

    /// Lets the record expire, and returns for how long it is then retained.
    fn lapse(&mut self) -> u64 {
        self.elapsed_ms = self.elapsed_ms.max(self.state().expires_at_ms() - START_MS);
        self.run(&Command::Lapse { last_seen_ms: self.state().body().unwrap().last_seen_ms });
        self.state().retained_until_ms().saturating_sub(self.now_ms())
    }
}

fn native_session() -> Timeline {
    let mut timeline = Timeline::default();
    timeline.run(&Command::Create(Create {
        namespace: "web".into(),
        idle_timeout_ms: HOUR_MS,
        absolute_timeout_ms: 30 * DAY_MS,
        changes: Changes::default(),
    }));
    timeline
}

#[test]
fn idle_session_stays_for_a_day_unless_its_timeout_was_changed() {
    assert_eq!(native_session().lapse(), DAY_MS);
    let mut changed = native_session();
    changed.run(&Command::Update(Update { idle_timeout_ms: Some(HOUR_MS / 2), ..Update::default() }));
    assert!(changed.lapse() > 29 * DAY_MS);
}

#[test]
fn expired_key_stays_for_a_day_unless_it_was_shortened_or_predates_the_upgrade() {
    let retention_ms = |writes: &[(u64, Option<u64>)], is_finalized| {
        let mut timeline = Timeline::default();
        for (delay_ms, ttl_ms) in writes {
            timeline.elapsed_ms += delay_ms;
            timeline.set_ttl(*ttl_ms, is_finalized);
        }
        timeline.lapse()
    };
    let refreshed = [(0, Some(HOUR_MS)), (HOUR_MS / 2, Some(HOUR_MS))];
    assert_eq!(retention_ms(&refreshed, true), DAY_MS);
    assert_eq!(retention_ms(&[(0, None), (5, Some(HOUR_MS))], true), DAY_MS, "HSET, then EXPIRE");
    let long_ms = RETENTION_AFTER_LAST_USE_MS - HOUR_MS;
    assert_eq!(retention_ms(&refreshed, false), long_ms);
    assert_eq!(retention_ms(&[(0, Some(9 * DAY_MS)), (5, Some(HOUR_MS))], true), long_ms);
    assert_eq!(retention_ms(&[(0, None), (HOUR_MS, Some(HOUR_MS))], true), long_ms);
}

proptest! {
    #[test]
    fn collected_key_has_no_live_copy_and_loses_to_its_successor(
        writes in prop::collection::vec((2 * FIRST_TTL_DELAY_MS_MAX..2 * DAY_MS, 1..3 * DAY_MS, any::<bool>()), 1..8),
        unfinalized_writes in 0..2_usize,
    ) {
        let mut timeline = Timeline::default();
        for (index, (delay_ms, ttl_ms, may_lapse)) in writes.into_iter().enumerate() {
            let due_ms = timeline.elapsed_ms + delay_ms;
            if may_lapse && timeline.copies.last().is_some_and(|it| it.expires_at_ms() < START_MS + due_ms) {
                timeline.lapse();
            }
            timeline.elapsed_ms = due_ms;
            timeline.set_ttl(Some(ttl_ms), index >= unfinalized_writes);
        }
        timeline.lapse();
        let collected_ms = timeline.state().retained_until_ms();
        prop_assert!(timeline.copies.iter().all(|copy| copy.liveness(collected_ms) != SessionValidity::Live));
        let mut successor = Timeline { copies: Vec::new(), elapsed_ms: collected_ms - START_MS };
        successor.set_ttl(Some(HOUR_MS), true);
        prop_assert!(successor.state().birth.redis_key_generation > timeline.state().birth.redis_key_generation);
    }
}
