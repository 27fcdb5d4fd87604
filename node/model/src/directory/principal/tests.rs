use proptest::prelude::*;

use super::*;
use crate::directory::testing::apply_changes;
use crate::session::{DecodeLimits, epoch};
use crate::step::testing::dot;

const NOW_MS: u64 = 1_000_000;

/// One node's copy of a principal's record.
#[derive(Clone, Default)]
struct Replica {
    replica: u16,
    seq: u64,
    record: Option<Session>,
}

impl Replica {
    fn new(replica: u16) -> Self {
        Self { replica, ..Self::default() }
    }

    fn principal(&self) -> Principal {
        Principal::from_records(&self.record)
    }

    fn write(&mut self, changes: Changes) {
        self.seq += 1;
        apply_changes(&mut self.record, changes, dot(self.replica, self.seq), NOW_MS + self.seq);
    }

    fn merge_from(&mut self, other: &Self) {
        match (&mut self.record, &other.record) {
            (Some(local), Some(other)) => local.merge(other.clone()),
            (local @ None, other) => local.clone_from(other),
            (Some(_), None) => {}
        }
    }

    fn log_in(&mut self, number: u8, login_ms: u64, sessions_max: usize) -> AuthState {
        let auth =
            AuthState { epoch_seen: self.principal().global_logout_version_vector(), ..AuthState::default() };
        self.write(self.principal().record_login(&entry(number, login_ms), sessions_max, &[], NOW_MS));
        auth
    }

    fn log_out_everywhere(&mut self, logout: u8, kept: Option<u8>) {
        self.write(self.principal().log_out_everywhere([logout; 16], kept.map(key).as_ref()));
    }

    fn end_cause(&self, number: u8, auth: &AuthState) -> Option<SessionEndCause> {
        let ended = self.principal().session_end_cause(&key(number), auth, 0, NOW_MS);
        let ends_any = |record: &Session| {
            epoch::contains_any_logout(&record.encode(), &DecodeLimits::default()).unwrap()
        };
        assert!(
            ended.is_none() || self.record.as_ref().is_some_and(ends_any),
            "`contains_any_logout` must detect every logout"
        );
        ended
    }

    fn listed_keys(&self) -> Vec<Key> {
        self.principal().sessions_newest_first(NOW_MS).map(|entry| entry.key).collect()
    }
}

fn key(number: u8) -> Key {
    Key([number; 16])
}

fn entry(number: u8, login_ms: u64) -> SessionListEntry {
    SessionListEntry {
        login_ms,
        key: key(number),
        deadline_ms: NOW_MS + 10,
        region: "eu".into(),
        device: "phone".into(),
    }
}

#[test]
fn global_logout_ends_concurrent_logins_but_not_later_ones() {
    let mut eu = Replica::new(1);
    let mut us = Replica::new(2);
    let unseen = us.log_in(1, 1, 0);
    eu.log_out_everywhere(1, None);
    us.merge_from(&eu);
    assert_eq!(us.end_cause(1, &unseen), Some(SessionEndCause::Everywhere));
    let later = us.log_in(2, 2, 0);
    assert_eq!(us.end_cause(2, &later), None);
    eu.merge_from(&us);
    assert_eq!(eu.end_cause(1, &unseen), Some(SessionEndCause::Everywhere));
    assert_eq!(eu.end_cause(2, &later), None);
}

#[test]
fn exemption_applies_to_only_one_global_logout() {
    let mut eu = Replica::new(1);
    let mut us = Replica::new(2);
    let kept = eu.log_in(1, 1, 0);
    let other = eu.log_in(2, 2, 0);
    us.merge_from(&eu);
    eu.log_out_everywhere(1, Some(1));
    assert_eq!((eu.end_cause(1, &kept), eu.end_cause(2, &other)), (None, Some(SessionEndCause::Everywhere)));
    us.log_out_everywhere(2, None);
    eu.merge_from(&us);
    assert_eq!(
        eu.end_cause(1, &kept),
        Some(SessionEndCause::Everywhere),
        "an exemption must not apply to a concurrent logout"
    );
    let again = eu.log_in(1, 3, 0);
    eu.log_out_everywhere(3, None);
    eu.log_out_everywhere(4, Some(1));
    assert_eq!(
        eu.end_cause(1, &again),
        Some(SessionEndCause::Everywhere),
        "a later exemption must not undo an earlier logout"
    );
}

#[test]
fn ends_a_single_session_with_a_reason() {
    let mut eu = Replica::new(1);
    let auth = eu.log_in(1, 1, 0);
    eu.write(eu.principal().end_session(&key(1), "lost_phone", 0, NOW_MS));
    assert_eq!(eu.end_cause(1, &auth), Some(SessionEndCause::ByName { reason: "lost_phone".into() }));
    assert!(eu.listed_keys().is_empty());
}

#[test]
fn session_limit_evicts_the_oldest_session_permanently() {
    let mut eu = Replica::new(1);
    let oldest = eu.log_in(1, 1, 2);
    for number in 2..4 {
        eu.log_in(number, number.into(), 2);
    }
    assert_eq!(eu.listed_keys(), [key(3), key(2)]);
    let by_max = Some(SessionEndCause::ByName { reason: "sessions_max".into() });
    assert_eq!(eu.end_cause(1, &oldest), by_max);
    eu.write(eu.principal().remove_session_list_entry(&key(3), 2, NOW_MS).unwrap());
    assert_eq!(eu.end_cause(1, &oldest), by_max, "freeing a slot must not resurrect the evicted session");
    assert!(eu.principal().remove_session_list_entry(&key(3), 2, NOW_MS).is_none());
}

#[test]
fn replicas_evict_the_same_sessions_after_a_network_partition() {
    let mut eu = Replica::new(1);
    let mut us = Replica::new(2);
    let auths: Vec<AuthState> = (1..3).map(|number| eu.log_in(number, number.into(), 2)).collect();
    let other = us.log_in(3, 3, 2);
    eu.merge_from(&us);
    us.merge_from(&eu);
    for replica in [&eu, &us] {
        let ended = |number, auth| replica.principal().session_end_cause(&key(number), auth, 2, NOW_MS);
        assert_eq!(ended(1, &auths[0]), Some(SessionEndCause::BySessionsMax));
        assert_eq!((ended(2, &auths[1]), ended(3, &other)), (None, None));
    }
    us.write(us.principal().remove_session_list_entry(&key(3), 2, NOW_MS).unwrap());
    let by_max = Some(SessionEndCause::ByName { reason: "sessions_max".into() });
    assert_eq!(
        us.principal().session_end_cause(&key(1), &auths[0], 2, NOW_MS),
        by_max,
        "the evicted session must stay ended"
    );
}

/// Returns a replica that is one session over the limit after a network partition has healed, and the login
/// of its oldest session.
fn over_limit_after_network_partition() -> (Replica, AuthState) {
    let mut eu = Replica::new(1);
    let mut us = Replica::new(2);
    let victim = eu.log_in(1, 1, 2);
    eu.log_in(2, 2, 2);
    us.log_in(3, 3, 2);
    eu.merge_from(&us);
    assert_eq!(
        eu.principal().session_end_cause(&key(1), &victim, 2, NOW_MS),
        Some(SessionEndCause::BySessionsMax)
    );
    (eu, victim)
}

#[test]
fn evicted_session_stays_ended_when_a_slot_is_freed_or_the_limit_is_lifted() {
    let by_max = Some(SessionEndCause::ByName { reason: "sessions_max".into() });
    let (mut eu, victim) = over_limit_after_network_partition();
    eu.write(eu.principal().end_session(&key(3), "lost_phone", 2, NOW_MS));
    assert_eq!(eu.principal().session_end_cause(&key(1), &victim, 2, NOW_MS), by_max);
    assert_eq!(eu.listed_keys(), [key(2)]);

    let (mut eu, victim) = over_limit_after_network_partition();
    eu.write(eu.principal().evict_excess_sessions(2, NOW_MS));
    assert_eq!(eu.principal().session_end_cause(&key(1), &victim, 0, NOW_MS), by_max);
    assert!(eu.principal().evict_excess_sessions(2, NOW_MS).change_sets.is_empty(), "once");

    let (mut eu, victim) = over_limit_after_network_partition();
    eu.write(eu.principal().end_session(&key(1), "lost_phone", 2, NOW_MS));
    let by_name = Some(SessionEndCause::ByName { reason: "lost_phone".into() });
    assert_eq!(
        eu.principal().session_end_cause(&key(1), &victim, 2, NOW_MS),
        by_name,
        "the explicit reason must be reported"
    );
}

#[test]
fn evicts_inactive_sessions_before_the_oldest_one() {
    let mut eu = Replica::new(1);
    let auths: Vec<AuthState> = (1..3).map(|number| eu.log_in(number, number.into(), 2)).collect();
    eu.write(eu.principal().record_login(&entry(3, 3), 2, &[key(2)], NOW_MS));
    assert_eq!(eu.listed_keys(), [key(3), key(1)]);
    let ended = |number, auth| eu.principal().session_end_cause(&key(number), auth, 2, NOW_MS);
    assert_eq!(ended(1, &auths[0]), None);
    assert!(ended(2, &auths[1]).is_some(), "the inactive session must be evicted");
}

#[test]
fn globally_logged_out_sessions_do_not_count_toward_the_limit() {
    let mut eu = Replica::new(1);
    let mut us = Replica::new(2);
    let kept = eu.log_in(1, 1, 2);
    eu.log_in(2, 2, 2);
    us.merge_from(&eu);
    let again = us.log_in(2, 4, 2);
    eu.log_out_everywhere(1, Some(1));
    assert_eq!(eu.listed_keys(), [key(1)]);
    eu.log_in(3, 3, 2);
    assert_eq!(
        eu.principal().session_end_cause(&key(1), &kept, 2, NOW_MS),
        None,
        "logged-out sessions must not count toward the limit"
    );
    us.merge_from(&eu);
    assert_eq!(
        us.listed_keys(),
        [key(2), key(3), key(1)],
        "a concurrent login on another replica must stay listed"
    );
    assert_eq!(us.end_cause(2, &again), Some(SessionEndCause::Everywhere));
}

#[test]
fn list_omits_entries_that_expired_or_were_replaced_by_a_step_up() {
    let mut eu = Replica::new(1);
    eu.log_in(1, 1, 0);
    eu.log_in(1, 5, 0);
    assert_eq!(
        eu.principal().sessions_newest_first(NOW_MS).map(|entry| entry.login_ms).collect::<Vec<_>>(),
        [5]
    );
    assert_eq!(eu.principal().sessions_newest_first(NOW_MS + 10).count(), 0);
}

proptest! {
    #[test]
    fn a_session_is_live_only_if_its_login_follows_each_logout(
        steps in prop::collection::vec((0_usize..3, 0_u8..6, 0_usize..3), 1..40),
    ) {
        let mut replicas: Vec<Replica> = (1..4).map(Replica::new).collect();
        // The reference model: the set of logouts that each replica has seen.
        let mut seen: Vec<BTreeSet<u8>> = vec![BTreeSet::new(); 3];
        let mut logins: Vec<(u8, AuthState, BTreeSet<u8>)> = Vec::new();
        for (number, (at, what, from)) in steps.into_iter().enumerate() {
            let number = number as u8 + 1;
            match what {
                0 | 1 => {
                    let auth = replicas[at].log_in(number, number.into(), 0);
                    logins.push((number, auth, seen[at].clone()));
                }
                2 => {
                    replicas[at].log_out_everywhere(number, None);
                    seen[at].insert(number);
                }
                _ => {
                    let (other, known) = (replicas[from].clone(), seen[from].clone());
                    replicas[at].merge_from(&other);
                    seen[at].extend(known);
                }
            }
        }
        for (replica, seen) in replicas.iter().zip(&seen) {
            for (number, auth, knew) in &logins {
                let is_ended = replica.end_cause(*number, auth).is_some();
                prop_assert_eq!(is_ended, !seen.is_subset(knew), "session {} at {}", number, replica.replica);
            }
        }
    }
}

#[test]
fn detects_ended_sessions_without_decoding_the_record() {
    let ends_any = |replica: &Replica| {
        let record = replica.record.as_ref().unwrap().encode();
        epoch::contains_any_logout(&record, &DecodeLimits::default()).unwrap()
    };
    let mut local = Replica::new(1);
    local.log_in(1, 10, 0);
    local.log_in(2, 20, 0);
    assert!(!ends_any(&local));
    let mut by_name = local.clone();
    by_name.write(by_name.principal().end_session(&key(1), "logout", 0, NOW_MS));
    assert!(ends_any(&by_name));
    local.log_out_everywhere(1, None);
    assert!(ends_any(&local));
}

#[test]
fn logins_within_one_millisecond_keep_their_order() {
    let mut replica = Replica::new(1);
    for number in [9, 5, 7] {
        replica.log_in(number, replica.principal().timestamp_for_new_login_ms(NOW_MS), 2);
    }
    let listed: Vec<u8> =
        replica.principal().sessions_newest_first(NOW_MS).map(|entry| entry.key.0[0]).collect();
    assert_eq!(listed, [7, 5]);
    assert_eq!(replica.principal().timestamp_for_new_login_ms(NOW_MS + 3), NOW_MS + 3);
}
