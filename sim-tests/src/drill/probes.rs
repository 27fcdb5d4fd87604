//! Measures how long a logout takes to reach other regions. Dedicated sessions are logged out and then used
//! again in every region, like a stolen cookie. Each such request is a logout probe.
//!
//! The regular workload rarely uses a session after its logout, so it cannot provide this measurement.

use super::file::ChaosDrillFile;
use crate::internal::plan::{
    Action, CausalTokenChoice, PlannedFault, PlannedOperation, SessionId, SessionIdChoice, SimClusterConfig,
};

/// The maximum number of faults during which a drill tests how long a logout takes to reach all regions. Each
/// test adds many requests, so this limit bounds the size of the simulation plan.
const FAULTS_TO_TEST_LOGOUT_DURING_MAX: usize = 16;
/// How long a test session exists before it is logged out. This gives the session time to replicate to every
/// region.
const SESSION_AGE_AT_LOGOUT_MS: u64 = 2_000;
/// How long after the start of a fault the test session is logged out.
const LOGOUT_DELAY_AFTER_FAULT_START_MS: u64 = 100;
/// How long clients keep checking whether a logged-out test session is still accepted, in milliseconds. The
/// time counts from the end of the fault, or from the logout if there is no fault.
const KEEP_CHECKING_LOGOUT_AFTER_FAULT_MS: u64 = 10_000;
/// The delay between a logout and the first probe, which is a request that checks whether the session is
/// still accepted. The interval between probes then doubles until it reaches
/// `PROBE_BACKOFF_CAP_MS`.
const FIRST_PROBE_DELAY_AFTER_LOGOUT_MS: u64 = 20;
const PROBE_BACKOFF_CAP_MS: u64 = 250;
/// Roughly how many requests each region may send to test whether a logged-out session is still accepted.
/// During a long fault, the requests are sent less often to stay within this limit.
const PROBES_PER_SESSION_AND_REGION_MAX: u64 = 200;

/// Returns whether `client` is dedicated to testing if logged-out sessions are still accepted. There is one
/// such client per region, numbered after the workload's clients.
pub(crate) fn is_logout_probe_client(shape: &SimClusterConfig, client: u16) -> bool {
    usize::from(client) + shape.regions.len() >= usize::from(shape.client_count)
}

/// Generates the requests that measure how long a logout takes to reach all regions. At the start of the run
/// and of each fault, each region logs out a test session. Clients in all regions then repeatedly check
/// whether that session is still accepted. Adds these clients and sessions to `shape`.
pub(super) fn generate_logout_propagation_checks(
    file: &ChaosDrillFile,
    faults: &[PlannedFault],
    shape: &mut SimClusterConfig,
) -> Vec<PlannedOperation> {
    // Probes have their own clients, because a client sends one request at a time and users must not wait for them.
    let clients = shape.client_count..shape.client_count + shape.regions.len() as u16;
    shape.client_count = clients.end;
    let lead_ms = SESSION_AGE_AT_LOGOUT_MS.min(shape.idle_timeout_ms / 2);
    let faults = faults.iter().take(FAULTS_TO_TEST_LOGOUT_DURING_MAX);
    let windows = faults.map(|fault| (fault.start_at_ms + LOGOUT_DELAY_AFTER_FAULT_START_MS, fault.lasts_ms));

    let mut operations = Vec::new();
    for (logout_ms, fault_ms) in [(lead_ms, 0)].into_iter().chain(windows) {
        let probes = schedule_requests_after_logout(
            logout_ms,
            fault_ms + KEEP_CHECKING_LOGOUT_AFTER_FAULT_MS,
            shape.idle_timeout_ms,
        );
        for logout_client in clients.clone() {
            let session = SessionId(shape.session_count);
            shape.session_count += 1;
            let operation = |at_ms, client_index, action| PlannedOperation {
                at_ms,
                client_index,
                session,
                action,
                consistency: file.workload.consistency,
                durability: file.workload.durability,
                // Send no causal token: it would include the logout, and so hide the exposure that the probe
                // measures.
                causal_token: CausalTokenChoice::None,
                session_id_choice: SessionIdChoice::Newest,
                is_sent_twice: false,
                timeout_ms: file.workload.call_timeout.0,
            };
            operations.push(operation(logout_ms.saturating_sub(lead_ms), logout_client, Action::Create));
            operations.push(PlannedOperation {
                causal_token: CausalTokenChoice::NewestFromThisClient,
                ..operation(logout_ms, logout_client, Action::Revoke)
            });
            for &(at_ms, action) in &probes {
                operations.extend(clients.clone().map(|client_index| operation(at_ms, client_index, action)));
            }
        }
    }
    operations.retain(|operation| operation.at_ms < file.workload_duration.0);
    operations
}

/// Returns the time and action of each request that checks whether a logged-out session is still accepted.
/// Most requests are reads. Some extend the session's idle timeout, as an attacker with a stolen cookie
/// would.
fn schedule_requests_after_logout(
    logout_ms: u64,
    duration_ms: u64,
    idle_timeout_ms: u64,
) -> Vec<(u64, Action)> {
    let interval_ms_max = PROBE_BACKOFF_CAP_MS.max(duration_ms / PROBES_PER_SESSION_AND_REGION_MAX);
    let mut probes = Vec::new();
    let mut last_touch_ms = 0;
    let mut since_logout_ms = FIRST_PROBE_DELAY_AFTER_LOGOUT_MS;
    while since_logout_ms < duration_ms {
        let is_touch_due = since_logout_ms - last_touch_ms >= idle_timeout_ms / 4;
        if is_touch_due {
            last_touch_ms = since_logout_ms;
        }
        probes.push((logout_ms + since_logout_ms, if is_touch_due { Action::Touch } else { Action::Read }));
        since_logout_ms += since_logout_ms.min(interval_ms_max);
    }
    probes
}
