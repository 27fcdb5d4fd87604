//! The trait that supplies a fault's parameters, either randomly or from a drill, which is a TOML file that
//! describes an outage.

use std::ops::RangeInclusive;

use super::NetworkPartitionMode;
use crate::internal::plan::NodeId;

/// Supplies the parameters of one fault, either at random or from a TOML file that describes an outage (a
/// drill). The methods are called in the order in which the `faults!` table lists the parameters.
///
/// In the methods, `field` is the parameter's name in the file. `random_range` limits random values, but not
/// values from a file.
pub(crate) trait FaultParameterSource {
    /// The error that is returned for a missing or invalid parameter.
    type Error;

    /// Returns the index of the region that the fault targets.
    fn region(&mut self) -> Result<u16, Self::Error>;

    fn partition_mode(&mut self) -> Result<NetworkPartitionMode, Self::Error>;

    /// Returns the node that the fault targets. `field` is the name of this parameter in a TOML outage
    /// description.
    fn target_node(&mut self, field: &'static str) -> Result<NodeId, Self::Error>;

    /// Returns the node at the other end of a link that starts at `from`.
    fn peer_node(&mut self, field: &'static str, from: NodeId) -> Result<NodeId, Self::Error>;

    /// Returns the nodes on one side of a network partition. The optional `bridge` node stays reachable from
    /// both sides, and is never in the result.
    fn one_side_of_network_partition(
        &mut self,
        field: &'static str,
        bridge: Option<NodeId>,
    ) -> Result<Vec<NodeId>, Self::Error>;

    /// Returns the nodes that the fault targets. The list may contain every node of the cluster.
    fn nodes(&mut self, field: &'static str) -> Result<Vec<NodeId>, Self::Error>;

    /// Returns how many of every 1,000 messages the fault affects.
    fn affected_messages_permille(&mut self, random_range: RangeInclusive<u64>) -> Result<u16, Self::Error>;

    /// Returns the latency that the fault adds, in milliseconds. `example` is a valid value, for the error
    /// message if the parameter is missing.
    fn added_latency_ms(
        &mut self,
        example: &'static str,
        random_range: RangeInclusive<u64>,
    ) -> Result<u64, Self::Error>;

    /// Returns the value of a boolean parameter.
    fn bool_parameter(&mut self, field: &'static str) -> Result<bool, Self::Error>;

    /// Returns a clock's drift in parts per million. A negative value makes the clock run slow.
    fn drift_ppm(&mut self) -> Result<i32, Self::Error>;

    /// Returns the size of a clock jump in milliseconds. A negative value moves the clock backward.
    fn clock_step_ms(&mut self) -> Result<i64, Self::Error>;

    /// Returns how far a clock is set back, in milliseconds.
    fn clock_rewind_ms(&mut self) -> Result<u64, Self::Error>;
}
