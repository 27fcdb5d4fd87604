use std::time::Duration;

use proptest::prelude::*;
use prost::Message;
use sojourn_model::session::{Dot, Key, Origin, ReplicaId};

use super::table::{AppliedWrite, ClaimTable};
use super::verdict::{Repeatability, Report, Verdict, WitnessedClaim, decide};
use super::wire::{self, ClaimAction, ClaimMessage};

const WRITE: AppliedWrite = AppliedWrite { dot: Some(dot(2)) };

const fn origin(replica: u16) -> Origin {
    Origin { replica: ReplicaId(replica), incarnation: 1 }
}

const fn dot(replica: u16) -> Dot {
    Dot { origin: origin(replica), seq: 7 }
}

fn empty_report(reporter: Origin) -> Report {
    Report { reporter, applied: None, has_own_claim: false, witnessed_claims: Vec::new() }
}

/// Returns node 3's report of a claim by node 2.
fn witness_report(has_later_write: bool) -> Report {
    let witnessed_claims = vec![WitnessedClaim { holder: origin(2), has_later_write }];
    Report { witnessed_claims, ..empty_report(origin(3)) }
}

fn decide_at_node_1(peer_reports: &[Report], repeatability: Repeatability) -> Verdict {
    let own = Report { has_own_claim: true, ..empty_report(origin(1)) };
    decide(origin(1), &[peer_reports, &[own]].concat(), repeatability)
}

#[test]
fn holder_overrides_witnesses_unless_it_has_restarted() {
    let holder = || empty_report(origin(2));
    for (report, verdict) in [
        (holder(), Verdict::Granted),
        (Report { has_own_claim: true, ..holder() }, Verdict::Contended),
        (Report { has_own_claim: true, applied: Some(WRITE), ..holder() }, Verdict::Applied(WRITE)),
        (empty_report(Origin { incarnation: 2, ..origin(2) }), Verdict::InDoubt),
    ] {
        assert_eq!(decide_at_node_1(&[witness_report(true), report], Repeatability::Never), verdict);
    }
}

#[test]
fn claim_of_a_failed_node_blocks_only_writes_that_could_take_effect_twice() {
    for (repeatability, has_later_write, verdict) in [
        (Repeatability::Never, false, Verdict::InDoubt),
        (Repeatability::UnlessReplicated, false, Verdict::Granted),
        (Repeatability::UnlessReplicated, true, Verdict::InDoubt),
        (Repeatability::Always, true, Verdict::Granted),
    ] {
        assert_eq!(decide_at_node_1(&[witness_report(has_later_write)], repeatability), verdict);
    }
}

#[test]
fn table_limits_everything_but_own_claims_by_count_and_age() {
    let mut table = ClaimTable::new(2, Duration::from_secs(10));
    for number in 0..3_u8 {
        let now = Duration::from_secs(number.into());
        assert!(table.try_add_own_claim(number.into()));
        table.add_peer_claim((10 + number).into(), dot(2), now);
        table.record_applied((20 + number).into(), WRITE, now);
    }
    let known = |table: &ClaimTable| (0..30).filter(|hash| table.knows(*hash)).collect::<Vec<_>>();
    assert_eq!(known(&table), [0, 1, 2, 11, 12, 21, 22]);
    table.trim(Duration::from_secs(12));
    assert_eq!(known(&table), [0, 1, 2, 12, 22]);
    assert!(!table.try_add_own_claim(0));
}

#[test]
fn release_removes_only_the_claim_of_its_sender() {
    let mut table = ClaimTable::new(8, Duration::MAX);
    for replica in [2, 3, 3] {
        table.add_peer_claim(1, dot(replica), Duration::ZERO);
    }
    table.remove_peer_claim(1, origin(2));
    assert_eq!(table.peer_claims(1).collect::<Vec<_>>(), [dot(3)]);
}

proptest! {
    #[test]
    fn fuzz_messages_round_trip_and_corrupt_ones_never_panic(index: usize, byte: u8, has_dot: bool) {
        let corrupt = |mut bytes: Vec<u8>| {
            let index = index % bytes.len();
            bytes[index] = byte;
            bytes::Bytes::from(bytes)
        };
        let write = AppliedWrite { dot: has_dot.then_some(dot(2)) };
        for action in [ClaimAction::Claim { earliest_seq: 3 }, ClaimAction::Applied(write), ClaimAction::Release] {
            let message = ClaimMessage { key: Key([1; 16]), request_hash: 2, sender: origin(2), action };
            let encoded = wire::encode_message(message);
            prop_assert_eq!(wire::decode_message(&encoded), Some(message));
            wire::decode_message(&Message::decode(corrupt(encoded.encode_to_vec())).unwrap_or_default());
        }
        let report = Report { applied: Some(write), has_own_claim: true, ..witness_report(true) };
        let encoded = wire::encode_report(1, &report);
        prop_assert_eq!(wire::decode_report(&encoded), Some(report));
        wire::decode_report(&Message::decode(corrupt(encoded.encode_to_vec())).unwrap_or_default());
    }
}
