use sojourn_config::RedisKeyPrefixConfig;

use super::*;

const SESSION: &[u8] = b"sess:x7Q-k_ZpL0aa-9RtY_3mNw2BvC5dEf8G";
const RECEIVED_AT_MS: u64 = 1_800_000_000_000;

fn attempt(queue: &mut Queue<()>, outcome: Result<(), Reason>, delay_ms: u64) -> bool {
    let logout = queue.take_oldest(1).pop().unwrap();
    queue.finish_attempt(logout, outcome, RECEIVED_AT_MS + delay_ms)
}

#[test]
fn full_queue_accepts_a_logout_only_after_another_has_ended() {
    let mut queue = Queue::default();
    let accepted = (0..100_000).take_while(|_| queue.add(&(), &[SESSION], RECEIVED_AT_MS)).count();
    assert!((60_000..80_000).contains(&accepted), "{accepted}");
    assert!(attempt(&mut queue, Err(Reason::TimedOut), 0));
    assert!(!queue.add(&(), &[SESSION], RECEIVED_AT_MS));

    for outcome in [Ok(()), Err(Reason::Internal)] {
        assert!(!attempt(&mut queue, outcome, 0));
        assert!(!queue.add(&(), &[SESSION, SESSION], RECEIVED_AT_MS));
        assert!(queue.add(&(), &[SESSION], RECEIVED_AT_MS));
    }
    assert_eq!(queue.take_oldest(usize::MAX).len(), accepted);
}

#[test]
fn logout_is_retried_for_ten_minutes() {
    let mut queue = Queue::default();
    queue.add(&(), &[SESSION], RECEIVED_AT_MS);
    for reason in [Reason::TimedOut, Reason::NoReplica, Reason::NotReady, Reason::Overloaded] {
        assert!(attempt(&mut queue, Err(reason), 599_999));
    }
    assert!(!attempt(&mut queue, Err(Reason::TimedOut), 600_000));
    assert!(queue.take_oldest(1).is_empty());
}

/// The times are relative to the logout.
fn is_deleted_late(name: &[u8], deleted_at_ms: Option<i64>, created_at_ms: i64) -> bool {
    let rules = KeyPrefixRules::new(&[RedisKeyPrefixConfig {
        starts_with: "shop:".into(),
        after_delete: Some(WriteAfterDeleteRule::IfSeenAbsent),
        ..RedisKeyPrefixConfig::default()
    }]);
    let time = |offset_ms| RECEIVED_AT_MS.saturating_add_signed(offset_ms);
    let deleted = deleted_at_ms.map_or(RedisKeyGeneration::NONE, |at_ms| {
        RedisKeyGeneration::NONE.next_after_key_delete(timestamp_from_wall_ms(time(at_ms)))
    });
    let key = StoredKey {
        content: Some(&KeyContent::String(b"value"[..].into())),
        generation: deleted.next_for_key_creation(time(created_at_ms)),
        created_at_ms: Some(time(created_at_ms)),
    };
    Logout { client: (), name: Bytes::copy_from_slice(name), received_at_ms: RECEIVED_AT_MS }
        .applies_to(&key, &rules)
}

#[test]
fn late_delete_spares_a_login_that_follows_another_delete() {
    assert!(is_deleted_late(b"shop:1", None, -10));
    assert!(is_deleted_late(b"shop:1", Some(-20), -10));
    assert!(!is_deleted_late(b"shop:1", Some(10), 20));
    assert!(!is_deleted_late(SESSION, Some(10), 20));
}

#[test]
fn late_delete_spares_the_next_holder_of_a_lock() {
    assert!(!is_deleted_late(b"shop:1_LOCK", None, 10));
    assert!(!is_deleted_late(b"PHPREDIS_SESSION:1p2h9tq8f0aj5e7k3m4n6r8s0u_LOCK", None, -10));
}

#[test]
fn late_delete_ends_an_expired_session_that_a_stale_request_saved() {
    assert!(is_deleted_late(SESSION, None, 10));
}
