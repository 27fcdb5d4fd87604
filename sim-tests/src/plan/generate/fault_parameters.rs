//! Generates a single fault of a given class, with random parameters.

use std::convert::Infallible;
use std::ops::RangeInclusive;

use super::super::{Fault, FaultClass, FaultParameterSource, NetworkPartitionMode, NodeId, SimClusterConfig};
use super::rng::PlanRng;

const HOUR_MS: u64 = 3_600_000;

pub(super) fn generate_fault(rng: &mut PlanRng, class: FaultClass, shape: &SimClusterConfig) -> Fault {
    let Ok(fault) = Fault::from_class_and_parameters(class, &mut RandomFaultParameters { rng, shape });
    fault
}

/// A source of random fault parameters that are valid for a given cluster.
struct RandomFaultParameters<'a> {
    rng: &'a mut PlanRng,
    shape: &'a SimClusterConfig,
}

impl RandomFaultParameters<'_> {
    fn all_nodes(&self) -> impl Iterator<Item = NodeId> + use<> {
        (0..self.shape.initial_node_count()).map(NodeId)
    }

    fn sample_log_uniform(&mut self, range: &RangeInclusive<u64>) -> u64 {
        self.rng.sample_log_uniform(*range.start(), *range.end())
    }
}

impl FaultParameterSource for RandomFaultParameters<'_> {
    type Error = Infallible;

    fn region(&mut self) -> Result<u16, Infallible> {
        Ok(self.rng.sample_uniform(0, self.shape.regions.len() as u64 - 1) as u16)
    }

    fn partition_mode(&mut self) -> Result<NetworkPartitionMode, Infallible> {
        Ok(if self.rng.gen_bool_with_percent_chance(70) {
            NetworkPartitionMode::Drop
        } else {
            NetworkPartitionMode::Hold
        })
    }

    fn target_node(&mut self, _: &'static str) -> Result<NodeId, Infallible> {
        Ok(NodeId(self.rng.sample_uniform(0, u64::from(self.shape.initial_node_count()) - 1) as u16))
    }

    fn peer_node(&mut self, _: &'static str, from: NodeId) -> Result<NodeId, Infallible> {
        let nodes = self.shape.initial_node_count();
        // A nonzero distance that is less than the node count never selects `from` itself.
        let distance = self.rng.sample_uniform(1, u64::from(nodes) - 1) as u16;
        Ok(NodeId((from.0 + distance) % nodes))
    }

    /// Picks the nodes on one side of a network partition at random. Each side gets at least one node.
    fn one_side_of_network_partition(
        &mut self,
        _: &'static str,
        bridge: Option<NodeId>,
    ) -> Result<Vec<NodeId>, Infallible> {
        let others: Vec<NodeId> = self.all_nodes().filter(|node| Some(*node) != bridge).collect();
        let mut side: Vec<NodeId> =
            others.iter().copied().filter(|_| self.rng.gen_bool_with_percent_chance(50)).collect();
        if side.len() == others.len() {
            side.pop();
        }
        if side.is_empty() {
            side.extend(self.rng.pick(&others));
        }
        Ok(side)
    }

    fn nodes(&mut self, field: &'static str) -> Result<Vec<NodeId>, Infallible> {
        if self.rng.gen_bool_with_percent_chance(40) {
            Ok(self.all_nodes().collect())
        } else {
            self.one_side_of_network_partition(field, None)
        }
    }

    fn affected_messages_permille(&mut self, random_range: RangeInclusive<u64>) -> Result<u16, Infallible> {
        Ok(self.sample_log_uniform(&random_range) as u16)
    }

    fn added_latency_ms(
        &mut self,
        _: &'static str,
        random_range: RangeInclusive<u64>,
    ) -> Result<u64, Infallible> {
        Ok(self.sample_log_uniform(&random_range))
    }

    fn bool_parameter(&mut self, _: &'static str) -> Result<bool, Infallible> {
        Ok(self.rng.gen_bool_with_percent_chance(50))
    }

    fn drift_ppm(&mut self) -> Result<i32, Infallible> {
        // Usually drift slowly enough that the clock stays within the permitted offset for a while.
        let ppm_max = if self.rng.gen_bool_with_percent_chance(80) { 20_000 } else { 200_000 };
        let ppm = self.rng.sample_log_uniform(500, ppm_max) as i32;
        Ok(if self.rng.gen_bool_with_percent_chance(50) { ppm } else { -ppm })
    }

    fn clock_step_ms(&mut self) -> Result<i64, Infallible> {
        let by_ms = self.rng.sample_log_uniform(50, 6 * HOUR_MS) as i64;
        Ok(if self.rng.gen_bool_with_percent_chance(50) { by_ms } else { -by_ms })
    }

    fn clock_rewind_ms(&mut self) -> Result<u64, Infallible> {
        // In half of the cases, keep the step near the permitted offset, so that peers may still accept the
        // clock.
        let step_ms_max = if self.rng.gen_bool_with_percent_chance(50) {
            2 * self.shape.clock_offset_ms_max
        } else {
            6 * HOUR_MS
        };
        Ok(self.rng.sample_log_uniform(50, step_ms_max.max(100)))
    }
}
