//! I33: every partition keeps its quorum when one of three availability zones fails.

use super::Invariant;
use crate::internal::plan::{Consistency, Fault};
use crate::internal::record::{RequestResult, RunEvent};
use crate::oracle::Oracle;

/// Checks that `LocalQuorum` writes reach their quorum while one availability zone is down.
///
/// The check applies only if the zone loss is the run's only fault, because any other fault could disable a
/// second replica.
pub(crate) struct ZoneFailureQuorumInvariant;

impl Invariant for ZoneFailureQuorumInvariant {
    fn id(&self) -> &'static str {
        "I33"
    }

    fn check_event(&mut self, _: u64, event: &RunEvent, oracle: &Oracle) -> Result<(), String> {
        let RunEvent::RequestCompleted {
            operation_index,
            is_retry,
            result: RequestResult::AppliedButUnconfirmed { node },
        } = event
        else {
            return Ok(());
        };
        let plan = oracle.plan();
        let has_three_zones = |region: usize| {
            plan.shape.regions.get(region).is_some_and(|region| region.initial_node_count >= 3)
        };
        let is_checkable = matches!(&plan.faults[..], [only] if matches!(only.fault, Fault::ZoneLoss { .. }))
            && plan.shape.replicas_per_region >= 3
            && oracle.cluster_history().region_of_node(*node).is_some_and(has_three_zones);
        match oracle.request((*operation_index, *is_retry)) {
            Some(request)
                if is_checkable && request.planned_operation.consistency == Consistency::LocalQuorum =>
            {
                Err(format!(
                    "{node} could not reach a quorum for request {operation_index}, although only one zone was down"
                ))
            }
            _ => Ok(()),
        }
    }
}
