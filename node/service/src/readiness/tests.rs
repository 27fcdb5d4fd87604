use std::time::Duration;

use sojourn_model::session::ReplicaId;
use sojourn_proto::cluster::v1::NodeFault;

use super::problem::Problem;
use super::verdict::{
    FREEZE_DURATION_MIN, OUT_OF_SYNC_GRACE_PERIOD, Observation, ReadinessEvaluator, Verdict,
};

fn excluded() -> Observation {
    Observation { sync_problem: Some(Problem::Excluded(NodeFault::Slow)), ..Observation::default() }
}

fn first_verdict(observation: Observation) -> Verdict {
    ReadinessEvaluator::default().evaluate(observation, Duration::ZERO)
}

#[test]
fn starting_node_is_not_ready_until_it_is_admitted_and_accepts_requests() {
    let waiting = first_verdict(excluded());
    assert!(!waiting.is_ready() && !waiting.accepts_requests());
    assert!(waiting.may_own_partitions && waiting.local_fault.is_none(), "it could never be admitted");

    let admitted = first_verdict(Observation { is_rejecting_requests: true, ..Observation::default() });
    assert!(!admitted.is_ready() && admitted.accepts_requests());
}

#[test]
fn ready_node_tolerates_each_brief_exclusion() {
    let mut evaluator = ReadinessEvaluator::default();
    let half = OUT_OF_SYNC_GRACE_PERIOD / 2;
    for start in [0, 3] {
        assert!(evaluator.evaluate(Observation::default(), half * start).is_ready());
        assert!(evaluator.evaluate(excluded(), half * (start + 1)).is_ready());
        assert!(evaluator.evaluate(excluded(), half * (start + 2)).is_ready());
    }
    let verdict = evaluator.evaluate(excluded(), half * 6);
    assert_eq!(verdict.reasons(), ["the node is excluded from its region's in-sync set (slow)"]);
    assert!(verdict.disconnects_clients());
}

#[test]
fn node_that_was_frozen_gets_no_grace_period() {
    let mut evaluator = ReadinessEvaluator::default();
    assert!(evaluator.evaluate(Observation::default(), Duration::ZERO).is_ready());
    assert!(!evaluator.evaluate(excluded(), FREEZE_DURATION_MIN).is_ready());
}

#[test]
fn stalled_disk_is_reported_but_leaves_the_node_ready() {
    let stalled = first_verdict(Observation { is_disk_stalled: true, ..Observation::default() });
    assert!(stalled.is_disk_stalled);
    assert!(stalled.is_ready() && stalled.may_own_partitions);
}

#[test]
fn node_with_failed_disk_keeps_its_clients_only_if_it_is_alone() {
    let failed = || vec![Problem::DiskFailed("full".to_owned())];
    let mut verdict = first_verdict(Observation { local_problems: failed(), ..Observation::default() });
    assert!(!verdict.is_ready() && verdict.accepts_requests() && !verdict.disconnects_clients());
    verdict.region.in_sync_peers.insert(ReplicaId(2));
    assert!(verdict.disconnects_clients());
    assert!(!first_verdict(Observation { local_problems: failed(), ..excluded() }).accepts_requests());
}

#[test]
fn failed_audit_log_moves_clients_only_if_half_of_the_region_can_take_them() {
    for (peers, is_ready) in [
        (vec![], true),
        (vec![false], false),
        (vec![false, false], false),
        (vec![false, true], true),
        (vec![true, true], true),
    ] {
        let verdict =
            first_verdict(Observation { audit_failures_of_peers: Some(peers), ..Observation::default() });
        assert_eq!(verdict.is_ready(), is_ready);
        assert!(verdict.accepts_requests() && verdict.may_own_partitions && verdict.local_fault.is_none());
    }
}
