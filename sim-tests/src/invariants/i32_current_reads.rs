//! I32: five seconds after a revocation, no ready node in the same region serves the session, provided that
//! the region's nodes are connected.

use super::Invariant;
use crate::oracle::{Call, Oracle};
use crate::plan::{Action, Level, NodeId, SessionId};
use crate::record::{Answer, Happening, Shown};

/// The time within which a revocation must take effect in its region, in microseconds, as stated in
/// `docs/operate/recovery.md`.
const BOUND_US: u64 = 5_000_000;

/// Checks that a node does not serve a session that was revoked in its region over five seconds earlier, even
/// after an outage, pause or restore.
///
/// The check requires that local links were healthy during those five seconds, and that the revoking node
/// kept running and still had the revocation. Nodes with clock or disk faults are exempt, because those
/// faults delay writes by design.
pub(crate) struct CurrentReads;

impl Invariant for CurrentReads {
    fn id(&self) -> &'static str {
        "I32"
    }

    fn check(&mut self, at_us: u64, happening: &Happening, oracle: &Oracle) -> Result<(), String> {
        match happening {
            Happening::Answered {
                operation,
                again,
                answer: Answer::Read { node, shown: Shown::Live(_) },
            } => {
                let Some(call) = oracle.call((*operation, *again)) else { return Ok(()) };
                served(*node, call.planned.session, (call.invoked_us, at_us), oracle)
            }
            // A core-level probe reads the engine directly, so it does not count as a served request.
            Happening::Probed { node, session, shown: Shown::Live(_), .. }
                if oracle.plan().level == Level::Full =>
            {
                served(*node, *session, (oracle.probed_us_min(at_us), at_us), oracle)
            }
            _ => Ok(()),
        }
    }
}

fn served(
    node: NodeId,
    session: SessionId,
    (asked_us, at_us): (u64, u64),
    oracle: &Oracle,
) -> Result<(), String> {
    let nodes = oracle.nodes();
    let from_us = asked_us.saturating_sub(BOUND_US);
    let is_sound =
        |node| !nodes.has_clock_trouble(node, 0, at_us) && !nodes.has_disk_trouble(node, from_us, at_us);
    let binding = |call: &Call| {
        let (by, acknowledged_us) = call.acknowledged().filter(|_| call.planned.action == Action::Revoke)?;
        let binds = acknowledged_us < from_us
            && nodes.region(by).is_some_and(|region| nodes.region(node) == Some(region))
            && nodes.are_regions_connected(from_us, at_us)
            && nodes.has_run_since(by, from_us)
            && nodes.keeps(by, call.custody(), (call.invoked_us, acknowledged_us), at_us)
            && is_sound(by)
            && is_sound(node);
        binds.then_some((by, acknowledged_us))
    };
    match oracle.calls(session).find_map(binding) {
        Some((by, acknowledged_us)) => Err(format!(
            "{node} served {session}, but {by} in the same region had acknowledged its revocation {} ms \
             earlier",
            (asked_us - acknowledged_us) / 1_000
        )),
        None => Ok(()),
    }
}
