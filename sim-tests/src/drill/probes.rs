//! Logout probes: sessions that are logged out and then presented again in every region, like a stolen
//! cookie.
//!
//! The regular workload rarely does that, so it cannot measure how long a logout takes to reach other
//! regions.

use super::file::DrillFile;
use crate::plan::{Action, ClusterShape, IdChoice, PlannedFault, PlannedOperation, SessionId, TokenChoice};

/// The maximum number of faults that get logout probes, which bounds the size of a plan.
const PROBED_FAULTS_MAX: usize = 16;
/// How long before its logout a session is created, so that it has time to replicate to every region.
const CREATION_LEAD_MS: u64 = 2_000;
/// How long after the start of a fault the logout is sent.
const LOGOUT_DELAY_MS: u64 = 100;
/// How long probing continues after a fault ends, or after the logout if there is no fault.
const PROBE_TAIL_MS: u64 = 10_000;
/// The delay before the first probe. The interval then doubles until it reaches `STEADY_INTERVAL_MS`.
const FIRST_INTERVAL_MS: u64 = 20;
const STEADY_INTERVAL_MS: u64 = 250;
/// The approximate maximum number of probes per session and region. During a long fault, the interval grows
/// instead.
const PROBES_MAX: u64 = 200;

/// Returns whether `client` sends logout probes. A drill has one such client per region, numbered after the
/// workload's clients.
pub(crate) fn is_probe_client(shape: &ClusterShape, client: u16) -> bool {
    usize::from(client) + shape.regions.len() >= usize::from(shape.clients)
}

/// Plans a logout in every region at the start of the run and of each fault, and the probes that follow each
/// logout. Adds the clients and sessions that they need to `shape`.
pub(super) fn generate_probes(
    file: &DrillFile,
    faults: &[PlannedFault],
    shape: &mut ClusterShape,
) -> Vec<PlannedOperation> {
    // Probes have their own clients, because a client sends one request at a time and users must not wait for them.
    let clients = shape.clients..shape.clients + shape.regions.len() as u16;
    shape.clients = clients.end;
    let lead_ms = CREATION_LEAD_MS.min(shape.idle_timeout_ms / 2);
    let faults = faults.iter().take(PROBED_FAULTS_MAX);
    let windows = faults.map(|fault| (fault.at_ms + LOGOUT_DELAY_MS, fault.lasts_ms));

    let mut operations = Vec::new();
    for (logout_ms, fault_ms) in [(lead_ms, 0)].into_iter().chain(windows) {
        let probes = probe_schedule(logout_ms, fault_ms + PROBE_TAIL_MS, shape.idle_timeout_ms);
        for logout_client in clients.clone() {
            let session = SessionId(shape.sessions);
            shape.sessions += 1;
            let operation = |at_ms, client, action| PlannedOperation {
                at_ms,
                client,
                session,
                action,
                consistency: file.workload.consistency,
                durability: file.workload.durability,
                // Send no causal token: it would include the logout, and so hide the exposure that the probe
                // measures.
                token: TokenChoice::None,
                shows: IdChoice::Newest,
                repeated: false,
                timeout_ms: file.workload.call_timeout.0,
            };
            operations.push(operation(logout_ms.saturating_sub(lead_ms), logout_client, Action::Create));
            operations.push(PlannedOperation {
                token: TokenChoice::Own,
                ..operation(logout_ms, logout_client, Action::Revoke)
            });
            for &(at_ms, action) in &probes {
                operations.extend(clients.clone().map(|client| operation(at_ms, client, action)));
            }
        }
    }
    operations.retain(|operation| operation.at_ms < file.lasts.0);
    operations
}

/// Returns the times and actions with which each region presents a session after its logout. Some probes are
/// touches, which keep the session from expiring, as a thief would.
fn probe_schedule(logout_ms: u64, duration_ms: u64, idle_timeout_ms: u64) -> Vec<(u64, Action)> {
    let interval_ms_max = STEADY_INTERVAL_MS.max(duration_ms / PROBES_MAX);
    let mut probes = Vec::new();
    let mut last_touch_ms = 0;
    let mut since_logout_ms = FIRST_INTERVAL_MS;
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
