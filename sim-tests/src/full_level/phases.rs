//! The phases of a full-level run: start, chaos, heal, liveness and comparison.
//!
//! A clock fault can leave deferred writes that are hours ahead. Such a run skips the last two phases, and is
//! counted separately.

use std::collections::BTreeMap;

use super::blackboard::{NodeStatusReport, SimulationPhase};
use super::faults::{FaultScheduler, backdate_clocks, pass_absence, pass_weeks};
use super::world::SimulatedWorld;
use crate::internal::plan::{has_admission_workload, has_redis_workload};
use crate::internal::record::{NodeState, RecordedSimulationPhase, RunEvent};
use crate::run_error::SimulationAborted;

/// How long the initial nodes may take to join, and the clients to connect.
const STARTUP_TIMEOUT_MS: u64 = 120_000;
/// How long clients may take to finish their in-flight requests after all faults have ended.
const CLIENT_FINISH_TIMEOUT_MS: u64 = 90_000;
/// How long the cluster may take, once fault injection stops, to finish all restarts and membership changes.
const RECOVERY_AFTER_FAULTS_TIMEOUT_MS: u64 = 120_000;
const LIVENESS_PHASE_TIMEOUT_MS: u64 = 60_000;
const REPLICA_COMPARISON_TIMEOUT_MS: u64 = 60_000;
/// How long the simulation keeps running after its last phase, so that the change feed can deliver its
/// remaining events. This is longer than the client library's retry delay of two seconds.
const CHANGE_FEED_DRAIN_WAIT_MS: u64 = 4_000;

/// Runs a whole simulation: starts the cluster, injects faults, waits for recovery, checks that new requests
/// succeed, and compares the replicas. Stops at the first invariant violation.
pub(super) fn run_all_phases(world: &mut SimulatedWorld) -> Result<(), SimulationAborted> {
    backdate_clocks(world);
    // Each region has one additional client, for the liveness phase.
    let expected_clients = usize::from(world.plan.shape.client_count) + world.plan.shape.regions.len();
    let has_started = step_until(world, STARTUP_TIMEOUT_MS, |world| {
        let nodes = world.nodes();
        let state = world.shared_state.progress.lock();
        nodes.iter().all(|node| node.state() == NodeState::Up)
            && state.active_member_count == nodes.len()
            && state.connected_client_count == expected_clients
            && state.has_synced_redis_database == has_redis_workload(&world.plan)
            && state.connected_feed_client_count == world.plan.shape.regions.len()
    })?;
    if !has_started {
        return Err(SimulationAborted(format!("the cluster did not start: {}", describe_cluster(world))));
    }
    pass_weeks(world)?;
    pass_absence(world)?;
    run_chaos_and_heal_phases(world)?;
    if !world.recorder.has_violation() {
        verify_recovery(world)?;
    }
    Ok(())
}

fn run_chaos_and_heal_phases(world: &mut SimulatedWorld) -> Result<(), SimulationAborted> {
    let started_at_us = world.now_us();
    world.recorder.record(RunEvent::PhaseStarted(RecordedSimulationPhase::Chaos));
    world.shared_state.phase.send_replace(SimulationPhase::FaultInjection { started_at_us });
    let mut faults = FaultScheduler::new(&world.plan);
    let chaos_end_us = started_at_us + world.plan.chaos_duration_ms * 1_000;
    while world.now_us() < chaos_end_us && !world.recorder.has_violation() {
        faults.advance_faults(world, started_at_us)?;
        world.step()?;
    }
    world.recorder.record(RunEvent::PhaseStarted(RecordedSimulationPhase::Heal));
    world.shared_state.phase.send_replace(SimulationPhase::Heal);
    faults.end_all_faults(world);
    let heal_deadline_us = world.now_us() + RECOVERY_AFTER_FAULTS_TIMEOUT_MS * 1_000;
    while !(world.recorder.has_violation() || faults.have_all_faults_ended() && are_all_members_ready(world))
    {
        if world.now_us() > heal_deadline_us {
            return record_violation(world, "I17", "nodes did not all come back");
        }
        faults.advance_faults(world, started_at_us)?;
        world.step()?;
    }
    Ok(())
}

/// Checks that the cluster has recovered from the faults. The clients must finish, the replicas must
/// converge, new requests must succeed, and every session must be readable on each of its replicas.
fn verify_recovery(world: &mut SimulatedWorld) -> Result<(), SimulationAborted> {
    let clients = usize::from(world.plan.shape.client_count);
    step_until(world, CLIENT_FINISH_TIMEOUT_MS, |world| {
        world.shared_state.progress.lock().finished_client_count == clients
    })?;
    let redis_regions = if has_redis_workload(&world.plan) { world.plan.shape.regions.len() } else { 0 };
    step_until(world, CLIENT_FINISH_TIMEOUT_MS, |world| {
        world.shared_state.progress.lock().regions_done_with_redis_workload == redis_regions
    })?;
    let healed_us = world.now_us();
    let converge_ms_max = world.plan.converge_ms_max;
    if !step_until(world, converge_ms_max, |world| have_replicas_converged(world, healed_us, false))? {
        // Deferred writes can have timestamps hours ahead, so such a run cannot converge in time. It ends
        // without a violation.
        if has_writes_deferred_by_clock_skew(world) {
            world.recorder.record(RunEvent::EndedEarlyWithDeferredWrites);
            return Ok(());
        }
        return record_violation(world, "I17", "replicas are not equal in time");
    }
    world.recorder.record(RunEvent::PhaseStarted(RecordedSimulationPhase::LivenessCheck));
    world.shared_state.phase.send_replace(SimulationPhase::LivenessCheck);
    let regions = world.plan.shape.regions.len();
    if !step_until(world, LIVENESS_PHASE_TIMEOUT_MS, |world| {
        let state = world.shared_state.progress.lock();
        state.regions_done_with_liveness_check == regions
            && (!has_admission_workload(&world.plan) || state.regions_done_with_admission == regions)
    })? {
        return record_violation(world, "I17", "new requests got no response");
    }
    let liveness_done_us = world.now_us();
    if !step_until(world, converge_ms_max, |world| have_replicas_converged(world, liveness_done_us, true))? {
        return record_violation(world, "I17", "replicas are not equal in time after fresh operations");
    }
    world.recorder.record(RunEvent::PhaseStarted(RecordedSimulationPhase::ReplicaComparison));
    world.shared_state.phase.send_replace(SimulationPhase::ReplicaComparison);
    if !step_until(world, REPLICA_COMPARISON_TIMEOUT_MS, has_read_all_sessions_on_all_members)? {
        let unread = world.shared_state.progress.lock().sessions_left_to_verify_by_node.clone();
        return record_violation(
            world,
            "I17",
            &format!("not every node could be read (sessions left: {unread:?})"),
        );
    }
    let has_browsers = world.plan.shape.redis_web_users_per_region > 0;
    let are_checked = |world: &SimulatedWorld| {
        let state = world.shared_state.progress.lock();
        (!has_browsers || state.regions_done_with_redis_logout_check == regions)
            && state.regions_done_with_final_redis_reads == redis_regions
    };
    if !step_until(world, REPLICA_COMPARISON_TIMEOUT_MS, are_checked)? {
        return record_violation(world, "I17", "Redis clients got no response");
    }
    // The reads may have found corrupt records. Their repair changes the digests briefly, so wait for
    // convergence again.
    let compared_us = world.now_us();
    if !step_until(world, converge_ms_max, |world| have_replicas_converged(world, compared_us, false))? {
        return record_violation(world, "I17", "replicas are not equal in time after every session was read");
    }
    // A tombstone can make the records equal while earlier log entries are still missing. The feed waits for those, so
    // it has as long as the replicas have to converge.
    for _ in 0..(converge_ms_max / CHANGE_FEED_DRAIN_WAIT_MS).max(1) {
        step_until(world, CHANGE_FEED_DRAIN_WAIT_MS, |_| false)?;
        if world.recorder.are_change_feeds_complete()
            && world.shared_state.progress.lock().state_table_difference.is_none()
        {
            break;
        }
    }
    // Background work may have written meanwhile. The final samples must not be from both sides of such a write.
    if !step_until(world, converge_ms_max, |world| have_replicas_converged(world, compared_us, false))? {
        return record_violation(world, "I17", "replicas are not equal in time after the feeds were read");
    }
    let difference = world.shared_state.progress.lock().state_table_difference.take();
    match difference.filter(|_| !world.recorder.has_violation()) {
        Some(difference) => {
            record_violation(world, "I25", &format!("the table of live sessions is wrong: {difference}"))
        }
        None => Ok(()),
    }
}

/// Advances the simulation until `condition` is true or an invariant is violated. Returns `false` if
/// `timeout_ms` of simulated time passes first.
fn step_until(
    world: &mut SimulatedWorld,
    timeout_ms: u64,
    condition: impl Fn(&SimulatedWorld) -> bool,
) -> Result<bool, SimulationAborted> {
    let deadline_us = world.now_us() + timeout_ms * 1_000;
    while !condition(world) {
        if world.now_us() > deadline_us {
            return Ok(false);
        }
        if world.recorder.has_violation() {
            return Ok(true);
        }
        world.step()?;
    }
    Ok(true)
}

fn are_all_members_ready(world: &SimulatedWorld) -> bool {
    world.member_nodes().iter().all(|node| node.state() == NodeState::Up)
}

/// Returns whether all cluster members are ready, and all replicas of each partition have the same digest.
/// Only status reports received after `since_us` count.
///
/// If `require_records` is true, at least one member must also store a record. Pass `false` if all sessions
/// may have expired.
fn have_replicas_converged(world: &SimulatedWorld, since_us: u64, require_records: bool) -> bool {
    let members = world.member_nodes();
    let state = world.shared_state.progress.lock();
    let reports: Option<Vec<&NodeStatusReport>> =
        members.iter().map(|node| state.status_reports_by_node.get(&node.id)).collect();
    let Some(reports) = reports else { return false };
    let mut digests: BTreeMap<u16, u128> = BTreeMap::new();
    let equal = |(partition, digest): (&u16, &u128)| *digests.entry(*partition).or_insert(*digest) == *digest;
    are_all_members_ready(world)
        && reports.iter().all(|report| report.is_ready && report.received_at_us > since_us)
        && reports.iter().flat_map(|report| &report.digests_by_partition).all(equal)
        && (!require_records || reports.iter().any(|report| report.record_count > 0))
}

/// Returns whether every session has been read on every cluster member. These reads are used at the end of
/// the simulation to verify that the replicas are identical.
fn has_read_all_sessions_on_all_members(world: &SimulatedWorld) -> bool {
    let members = world.member_nodes();
    let state = world.shared_state.progress.lock();
    members.iter().all(|node| state.has_read_all_sessions_on_node(node.id))
}

/// Returns whether any member is holding back replicated writes because their timestamps are too far ahead of
/// its clock.
fn has_writes_deferred_by_clock_skew(world: &SimulatedWorld) -> bool {
    let members = world.member_nodes();
    let state = world.shared_state.progress.lock();
    let mut reports = members.iter().filter_map(|node| state.status_reports_by_node.get(&node.id));
    reports.any(|report| report.future_dated_write_bytes > 0)
}

fn record_violation(
    world: &SimulatedWorld,
    invariant: &'static str,
    summary: &str,
) -> Result<(), SimulationAborted> {
    let detail = format!("{summary}: {}", describe_cluster(world));
    world.recorder.record(RunEvent::ViolationDetected { invariant, detail });
    Ok(())
}

/// Describes the nodes' states, the diverged partitions and the rejected membership changes, for error
/// messages.
fn describe_cluster(world: &SimulatedWorld) -> String {
    let state = world.shared_state.progress.lock();
    let mut by_digests: BTreeMap<(u16, u128), Vec<&str>> = BTreeMap::new();
    let nodes = world.nodes();
    let mut node_descriptions = Vec::new();
    for node in &nodes {
        node_descriptions.push(format!("{} {:?} {:?}", node.name, node.state(), node.process_state()));
        for (partition, digest) in state
            .status_reports_by_node
            .get(&node.id)
            .into_iter()
            .flat_map(|report| &report.digests_by_partition)
        {
            by_digests.entry((*partition, *digest)).or_default().push(&node.name);
        }
    }
    let mut unequal: BTreeMap<u16, Vec<Vec<&str>>> = BTreeMap::new();
    for ((partition, _), names) in by_digests {
        unequal.entry(partition).or_default().push(names);
    }
    unequal.retain(|_, groups| groups.len() > 1);
    format!(
        "{}; partitions that differ: {unequal:?}; rejected changes: {:?}",
        node_descriptions.join(", "),
        state.membership_change_rejections
    )
}
