//! G11: while all disks of a region are slow or stalled, its nodes stay ready, and reads and logouts continue.
//!
//! I3 and I5 excuse no lost write after a region's disks have stalled, filled or failed, and I17 requires service to return.

use super::Invariant;
use crate::internal::plan::{Action, CausalTokenChoice, Consistency, Durability, FaultClass};
use crate::internal::record::{NodeState, RequestRejectionReason, RequestResult, RunEvent};
use crate::oracle::{Oracle, TrackedRequest};

/// With less, sessions can be evicted, and their requests then wait for the disk.
const CACHE_BYTES_MIN: usize = 1 << 20;

#[derive(Default)]
pub(crate) struct RegionalStressInvariant {
    is_stalled: bool,
}

impl Invariant for RegionalStressInvariant {
    fn id(&self) -> &'static str {
        "G11"
    }

    fn check_event(&mut self, _: u64, event: &RunEvent, oracle: &Oracle) -> Result<(), String> {
        let plan = oracle.plan();
        match event {
            RunEvent::FaultStarted { .. } => {
                self.is_stalled = plan.has_only_regional_stress()
                    && plan.faults.iter().all(|planned| planned.fault.class() == FaultClass::SlowDisk);
            }
            RunEvent::FaultEnded { .. } => self.is_stalled = false,
            _ if !self.is_stalled => {}
            RunEvent::NodeStateChanged { node, state } if *state != NodeState::Up => {
                return Err(format!(
                    "{node} stopped serving, although all disks of a region were equally slow"
                ));
            }
            RunEvent::RequestCompleted {
                operation_index,
                is_retry,
                result:
                    RequestResult::OutcomeUnknown | RequestResult::Rejected(RequestRejectionReason::Unavailable),
            } if plan.shape.cache_bytes_max >= CACHE_BYTES_MIN
                && oracle
                    .request((*operation_index, *is_retry))
                    .is_some_and(|it| must_continue(it, oracle)) =>
            {
                return Err(format!("request {operation_index} failed, although it needs no disk"));
            }
            _ => {}
        }
        Ok(())
    }
}

fn must_continue(request: &TrackedRequest, oracle: &Oracle) -> bool {
    let planned = &request.planned_operation;
    // A tombstone is not cached.
    let may_have_ended = oracle.plan().operations.iter().any(|other| {
        other.session == planned.session && other.action == Action::Revoke && other.at_ms < planned.at_ms
    });
    matches!(planned.action, Action::Read | Action::Touch | Action::Revoke)
        && (planned.action == Action::Read || planned.durability == Durability::Buffered)
        && planned.consistency == Consistency::LocalOne
        && planned.causal_token != CausalTokenChoice::Forged
        && !may_have_ended
}
