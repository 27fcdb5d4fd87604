use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use proptest::prelude::*;
use sojourn_service::internal::{ExpiryChange, ExpiryUpdate};

use super::DatabaseAndKeyName;
use super::expiry_queue::{ExpiryQueue, KEYS_PER_STEP_MAX, TRACKED_KEYS_MAX};
use super::queue_copies::{QueueCopies, TAKEOVER_DELAY};

fn key(number: usize) -> DatabaseAndKeyName {
    (0, Bytes::from(number.to_string()))
}

fn first_update(copy_id: u64, changes: Vec<ExpiryChange>) -> ExpiryUpdate {
    ExpiryUpdate { copy_id, is_first: true, is_last: false, changes }
}

fn additions(numbers: std::ops::Range<usize>) -> Vec<ExpiryChange> {
    numbers.map(key).map(|(database, name)| ExpiryChange { database, name, at_ms: Some(1) }).collect()
}

fn take_over(copies: &mut QueueCopies, now: Duration) -> BTreeMap<DatabaseAndKeyName, u64> {
    std::iter::repeat_with(|| copies.take_abandoned_keys(now))
        .take_while(|keys| !keys.is_empty())
        .flatten()
        .collect()
}

#[test]
fn each_key_is_due_at_its_latest_expiry_time_until_it_is_checked() {
    let mut queue = ExpiryQueue::default();
    for (number, at_ms) in [(1, 10), (2, 20), (1, 30), (3, 5)] {
        queue.track(key(number), at_ms);
    }
    queue.untrack(&key(3));
    assert_eq!(queue.due_keys(19, usize::MAX), []);
    assert_eq!(queue.due_keys(30, usize::MAX), [(20, key(2)), (30, key(1))]);
    queue.track(key(2), 40);
    queue.finish_check(key(2), 20, None);
    queue.finish_check(key(1), 30, None);
    assert_eq!(
        queue.due_keys(99, usize::MAX),
        [(40, key(2))],
        "a TTL that is set during the check stays tracked"
    );
}

#[test]
fn standby_takes_over_after_silence_or_the_last_update() {
    let mut copies = QueueCopies::default();
    let next = |copy_id, is_last| ExpiryUpdate { copy_id, is_last, ..ExpiryUpdate::default() };
    assert!(!copies.apply(next(1, false), Duration::ZERO), "the standby has restarted");
    assert!(copies.apply(first_update(1, additions(0..1)), Duration::ZERO));
    assert!(copies.apply(first_update(2, additions(1..2)), Duration::ZERO));
    assert!(copies.apply(next(1, false), TAKEOVER_DELAY / 2));
    assert!(!copies.apply(next(2, false), TAKEOVER_DELAY));
    assert_eq!(take_over(&mut copies, TAKEOVER_DELAY), [(key(1), 1)].into());
    assert!(copies.apply(next(1, true), TAKEOVER_DELAY));
    assert_eq!(take_over(&mut copies, TAKEOVER_DELAY), [(key(0), 1)].into());
}

#[test]
fn copies_share_one_limit_which_a_takeover_frees() {
    let mut copies = QueueCopies::default();
    copies.apply(first_update(1, additions(0..TRACKED_KEYS_MAX - 1)), Duration::ZERO);
    copies.apply(first_update(2, additions(TRACKED_KEYS_MAX..TRACKED_KEYS_MAX + 2)), Duration::ZERO);
    assert_eq!(take_over(&mut copies, TAKEOVER_DELAY).len(), TRACKED_KEYS_MAX);
    copies.apply(first_update(3, additions(0..2)), Duration::ZERO);
    assert_eq!(take_over(&mut copies, TAKEOVER_DELAY).len(), 2);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    /// The queue needs several updates, so keys change on both sides of the first pass.
    #[test]
    fn current_copy_has_every_key_and_checks_none_too_late(
        rounds in prop::collection::vec(
            prop::collection::vec((0..4 * KEYS_PER_STEP_MAX, prop::option::of(0..100_u64)), 0..500),
            1..6,
        ),
    ) {
        let mut queue = ExpiryQueue::default();
        let mut copies = QueueCopies::default();
        (0..3 * KEYS_PER_STEP_MAX).for_each(|number| queue.track(key(number), 50));
        queue.start_copy();
        let mut send = |queue: &mut ExpiryQueue| {
            let changes = queue.take_changes();
            !changes.is_empty() && copies.apply(first_update(1, changes), Duration::ZERO)
        };
        for changes in rounds {
            send(&mut queue);
            for (number, at_ms) in changes {
                match at_ms {
                    Some(at_ms) => queue.track(key(number), at_ms),
                    None => queue.untrack(&key(number)),
                }
            }
        }
        while send(&mut queue) {}
        let copied = take_over(&mut copies, TAKEOVER_DELAY);
        let tracked = queue.due_keys(u64::MAX, usize::MAX);
        prop_assert_eq!(copied.len(), tracked.len());
        for (at_ms, key) in tracked {
            prop_assert!(copied[&key] <= at_ms);
        }
    }
}
