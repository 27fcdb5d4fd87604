//! G7: one bad node harms nobody else.

use std::collections::BTreeSet;

use super::Invariant;
use super::i31_redis_local_first::pipelines_that_may_query_other_regions;
use crate::internal::plan::{NodeId, SimulationDetailLevel};
use crate::internal::record::{NodeState, RunEvent};
use crate::oracle::Oracle;
use crate::oracle::redis::{ClusterHealthHistory, RedisOperation};

/// How old a node's status may be when it is recorded.
const STATUS_AGE_US_MAX: u64 = 50_000;

/// Checks a region of three or more nodes, from 2 s after one of them went bad: the others are ready and serve Redis
/// and gRPC requests, and the bad node is not ready.
#[derive(Default)]
pub(crate) struct OneBadNodeInvariant {
    ready_nodes: BTreeSet<NodeId>,
    observations: Vec<Observation>,
}

struct Observation {
    node: NodeId,
    from_us: u64,
    until_us: u64,
    /// How the node failed to serve, or `None` if it reported ready.
    failure: Option<String>,
}

impl Invariant for OneBadNodeInvariant {
    fn id(&self) -> &'static str {
        "G7"
    }

    fn check_event(&mut self, at_us: u64, event: &RunEvent, oracle: &Oracle) -> Result<(), String> {
        // The core level has no in-sync sets.
        if oracle.plan().level == SimulationDetailLevel::Core {
            return Ok(());
        }
        match *event {
            RunEvent::NodeStateChanged { node, state: NodeState::Up } => {
                self.ready_nodes.insert(node);
            }
            RunEvent::NodeStateChanged { node, .. } => {
                self.ready_nodes.remove(&node);
            }
            RunEvent::NodeStateSampled { node, .. } => self.observations.push(Observation {
                node,
                from_us: at_us.saturating_sub(STATUS_AGE_US_MAX),
                until_us: at_us,
                failure: (!self.ready_nodes.contains(&node)).then(|| "was not ready".to_owned()),
            }),
            RunEvent::NodeFailedToServe { node, asked_at_us, ref failure } => {
                self.observations.push(Observation {
                    node,
                    from_us: asked_at_us,
                    until_us: at_us,
                    failure: Some(failure.clone()),
                })
            }
            _ => {}
        }
        Ok(())
    }

    fn check_end_of_run(&mut self, oracle: &Oracle) -> Result<(), String> {
        check_redis_requests(oracle)?;
        let health = oracle.cluster_health();
        self.observations.iter().try_for_each(|observation| observation.check(&health))
    }
}

impl Observation {
    fn check(&self, health: &ClusterHealthHistory) -> Result<(), String> {
        let Self { node, from_us, until_us, .. } = *self;
        let at_s = until_us as f64 / 1e6;
        match &self.failure {
            Some(failure) if health.must_serve_despite_bad_neighbor(node, from_us, until_us) => {
                Err(format!("{node} {failure} at {at_s:.3} s, although only one other node was bad"))
            }
            Some(_) => Ok(()),
            None => health.fault_forbidding_readiness(node, from_us, until_us).map_or(Ok(()), |class| {
                Err(format!(
                    "{node} still reported ready at {at_s:.3} s, despite its fault ({})",
                    class.name()
                ))
            }),
        }
    }
}

fn check_redis_requests(oracle: &Oracle) -> Result<(), String> {
    let may_wait = pipelines_that_may_query_other_regions(oracle)?;
    oracle.check_redis_keys(|history| {
        let had_to_succeed = |RedisOperation { request, sent_at, returned_at_us, .. }: &RedisOperation| {
            !may_wait.contains(&request.pipeline_first_request_id)
                && history.cluster_health.must_serve_despite_bad_neighbor(
                    request.node,
                    sent_at.at_us,
                    *returned_at_us,
                )
                && !history.cluster_health.may_lack_current_replica(
                    request.node,
                    sent_at.at_us,
                    *returned_at_us,
                )
        };
        let failed = history
            .operations
            .iter()
            .find(|operation| !operation.is_acknowledged() && had_to_succeed(operation));
        failed.map_or(Ok(()), |operation| {
            Err(format!("{operation} failed, although only one other node was bad"))
        })
    })
}
