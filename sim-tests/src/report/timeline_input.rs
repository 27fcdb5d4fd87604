//! The data from which the timeline is drawn.

use super::faults::FaultHistory;
use super::node_regions::NodeToRegionMap;
use super::requests::SentRequest;
use super::violation_subjects::EntitiesInViolation;
use crate::internal::plan::Plan;
use crate::internal::prose::ClusterNames;
use crate::internal::record::RunOutcome;

/// The data from which the timeline is drawn.
pub(super) struct TimelineInput<'a> {
    pub(super) plan: &'a Plan,
    pub(super) outcome: &'a RunOutcome,
    pub(super) cluster_names: &'a ClusterNames,
    pub(super) node_regions: &'a NodeToRegionMap,
    pub(super) mentioned_in_violation_message: &'a EntitiesInViolation,
    pub(super) fault_histories: &'a [FaultHistory<'a>],
    pub(super) requests: &'a [SentRequest<'a>],
}
