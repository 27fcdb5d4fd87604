//! The fault table, which defines the name, effect and parameters of every fault class.
//!
//! Both random plans and drills (outages described in TOML files) use this table.

use serde::{Deserialize, Serialize};

use super::{FaultParameterSource, NetworkPartitionMode};
use crate::internal::plan::NodeId;

/// Generates the [`Fault`] and [`FaultClass`] enums from a table with one row per kind of fault.
///
/// Each row has the form `Variant "serialized name" "display name" { parameters };`. Each parameter is
/// followed by the [`FaultParameterSource`] method that supplies its value.
macro_rules! faults {
    ($(
        $(#[$meaning:meta])*
        $class:ident $kind:literal $name:literal
        $({ $(
            $(#[$meaning_of_field:meta])*
            $field:ident: $type:ty = $give:ident($($argument:expr),*)
        ),* $(,)? })?;
    )*) => {
        /// A fault and its parameters. Nodes and regions are identified by their indexes in the plan.
        ///
        /// A fault does nothing if it no longer applies at its start time, for example because the node is
        /// already down.
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        pub enum Fault {
            $(
                $(#[$meaning])*
                #[serde(rename = $kind)]
                $class $({ $( $(#[$meaning_of_field])* $field: $type ),* })?
            ),*
        }

        /// The kind of a fault, without its parameters. Run summaries report which classes were injected and
        /// had an effect.
        ///
        /// Add new classes at the end, because reordering them changes the plan and the trace hash that a
        /// seed produces.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub enum FaultClass {
            $( $(#[$meaning])* #[serde(rename = $kind)] $class ),*
        }

        impl FaultClass {
            /// All fault classes, in declaration order.
            pub const ALL: &[Self] = &[$(Self::$class),*];

            /// Returns the class's display name, which is used in summary tables.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self { $(Self::$class => $name),* }
            }

            /// Returns the class's name as it is written in JSON plans and TOML drill files, such as
            /// `power_loss`.
            pub(crate) fn kind(self) -> &'static str {
                match self { $(Self::$class => $kind),* }
            }
        }

        impl Fault {
            /// Returns the class of this fault.
            #[must_use]
            pub fn class(&self) -> FaultClass {
                match self { $(Self::$class { .. } => FaultClass::$class),* }
            }

            /// Builds a fault of the given class, and takes its parameters from the given source.
            pub(crate) fn from_class_and_parameters<P: FaultParameterSource>(class: FaultClass, given: &mut P) -> Result<Self, P::Error> {
                Ok(match class {
                    $(FaultClass::$class => {
                        $( $( let $field = given.$give($($argument),*)?; )* )?
                        Self::$class $({ $($field),* })?
                    })*
                })
            }
        }
    };
}

faults! {
    /// A network partition isolates one region from all others.
    RegionCut "region_cut" "region cut" {
        /// The index of the isolated region.
        region: u16 = region(),
        /// Whether messages to and from the isolated region are dropped or queued.
        cut: NetworkPartitionMode = partition_mode(),
    };
    /// A network partition splits the nodes into two sides that cannot reach each other.
    Partition "partition" "partition" {
        /// The nodes on one side of the network partition. All other nodes are on the other side.
        left: Vec<NodeId> = one_side_of_network_partition("left", None),
        /// Whether messages between the two sides are dropped or queued.
        cut: NetworkPartitionMode = partition_mode(),
    };
    /// Messages from one node to another are dropped, while the opposite direction still works.
    OneWay "one_way" "one-way cut" {
        /// The node whose messages are dropped.
        from: NodeId = target_node("from"),
        /// The node that does not receive the messages.
        to: NodeId = peer_node("to", from),
    };
    /// A network partition splits the nodes into two sides, and only one bridge node can reach both.
    Bridge "bridge" "bridge partition" {
        /// The bridge node, which can reach both sides.
        node: NodeId = target_node("node"),
        /// The nodes on one side of the network partition, excluding the bridge node, which can reach both
        /// sides.
        left: Vec<NodeId> = one_side_of_network_partition("left", Some(node)),
    };
    /// Messages from one node to another are queued until the fault ends.
    Clog "clog" "clogged link" {
        /// The sending node, whose messages to `to` are held back until the fault ends.
        from: NodeId = target_node("from"),
        /// The node that receives the messages late.
        to: NodeId = peer_node("to", from),
    };
    /// Messages are randomly dropped on all links.
    Loss "loss" "loss" {
        /// The number of messages that are dropped per 1,000.
        permille: u16 = affected_messages_permille(5..=250),
    };
    /// Messages are randomly delivered twice, and the copy arrives later.
    Duplicate "duplicate" "duplicates" {
        /// The number of messages that are duplicated per 1,000.
        permille: u16 = affected_messages_permille(10..=300),
    };
    /// Messages are randomly delivered out of order.
    Reorder "reorder" "reordering" {
        /// The number of messages that are reordered per 1,000.
        permille: u16 = affected_messages_permille(10..=500),
    };
    /// All links between regions have higher latency.
    Delay "delay" "delay" {
        /// The added one-way latency, in milliseconds.
        extra_ms: u64 = added_latency_ms("200ms", 20..=1_000),
    };
    /// The connections between two nodes are reset once.
    Reset "reset" "connection reset" {
        /// The node at one end of the connections.
        a: NodeId = target_node("from"),
        /// The node at the other end of the connections.
        b: NodeId = peer_node("to", a),
    };
    /// A node loses power and its unsynced writes. It restarts when the fault ends.
    PowerLoss "power_loss" "power loss" {
        /// The node that loses power.
        node: NodeId = target_node("node"),
        /// Whether some of the unsynced data still reaches the disk, as in a torn write.
        torn: bool = bool_parameter("torn"),
    };
    /// All nodes of a region lose power. They restart with their disks when the fault ends.
    RegionPowerLoss "region_power_loss" "region power loss" {
        /// The index of the region that loses power.
        region: u16 = region(),
    };
    /// A node's process is suspended, and resumes with its state intact when the fault ends.
    Pause "pause" "pause" {
        /// The node that is suspended.
        node: NodeId = target_node("node"),
    };
    /// A node is down until the writes that it missed are no longer in its peers' logs. Its clients continue
    /// to write through other nodes.
    LongOutage "long_outage" "long outage" {
        /// The node that is down.
        node: NodeId = target_node("node"),
    };
    /// A region is destroyed together with its disks. New nodes with different names replace it when the
    /// fault ends.
    RegionLost "region_lost" "region lost" {
        /// The index of the region that is destroyed.
        region: u16 = region(),
    };
    /// A node's wall clock runs fast or slow.
    ClockDrift "clock_drift" "clock drift" {
        /// The node whose clock drifts.
        node: NodeId = target_node("node"),
        /// The drift in parts per million. A negative value makes the clock run slow.
        ppm: i32 = drift_ppm(),
    };
    /// A node's wall clock jumps, and jumps back when the fault ends.
    ClockStep "clock_step" "clock step" {
        /// The node whose clock jumps.
        node: NodeId = target_node("node"),
        /// The size of the jump in milliseconds. A negative value moves the clock backward.
        by_ms: i64 = clock_step_ms(),
    };
    /// A node restarts with its clock set back.
    BootClockBack "boot_clock_back" "clock back at boot" {
        /// The node that restarts.
        node: NodeId = target_node("node"),
        /// How far the clock is set back, in milliseconds.
        by_ms: u64 = clock_rewind_ms(),
    };
    /// A node's next fsync fails. The node is restarted when the fault ends.
    FailedSync "failed_sync" "failed sync" {
        /// The node whose fsync fails.
        node: NodeId = target_node("node"),
    };
    /// A node's disk is full. The node is restarted with free space when the fault ends.
    DiskFull "disk_full" "disk full" {
        /// The node whose disk is full.
        node: NodeId = target_node("node"),
    };
    /// All reads and writes on a node's disk fail. The node is restarted when the fault ends.
    DiskError "disk_error" "disk error" {
        /// The node whose disk fails.
        node: NodeId = target_node("node"),
    };
    /// A node's disk is slow.
    SlowDisk "slow_disk" "slow disk" {
        /// The node whose disk is slow.
        node: NodeId = target_node("node"),
        /// The latency that is added to each disk operation, in milliseconds.
        by_ms: u64 = added_latency_ms("50ms", 2..=500),
    };
    /// A node loses power, and one bit of a stored session record flips before the node restarts.
    BitFlip "bit_flip" "bit flip" {
        /// The node whose record is corrupted.
        node: NodeId = target_node("node"),
    };
    /// A new node joins the cluster, and remains after the fault ends.
    AddNode "add_node" "node added" {
        /// The index of the region that the node joins.
        region: u16 = region(),
    };
    /// A node is permanently removed from the cluster.
    RemoveNode "remove_node" "node removed" {
        /// The node to remove.
        node: NodeId = target_node("node"),
    };
    /// A node is drained, which moves all of its partitions to other nodes. It becomes active again when the
    /// fault ends.
    DrainNode "drain_node" "node drained" {
        /// The node to drain.
        node: NodeId = target_node("node"),
    };
    /// A node is drained, and is permanently removed once it has handed over all of its data.
    RetireNode "retire_node" "node drained and removed" {
        /// The node to drain and remove.
        node: NodeId = target_node("node"),
    };
    /// A node is lost together with its disk, and is removed. When the fault ends, a node with the same name
    /// and an empty disk replaces it.
    ReplaceNode "replace_node" "node replaced" {
        /// The node to replace.
        node: NodeId = target_node("node"),
    };
    /// A removed node restarts with its old disk and name.
    RemovedNodeReturns "removed_node_returns" "removed node returns" {
        /// The removed node that restarts. If it is still a cluster member, the fault removes it first.
        node: NodeId = target_node("node"),
    };
    /// A node loses its disk, and restarts with an empty disk under its old name.
    WipedNode "wiped_node" "wiped node" {
        /// The node whose disk is wiped.
        node: NodeId = target_node("node"),
    };
    /// An additional node starts with a copy of an existing node's disk.
    ClonedDisk "cloned_disk" "cloned disk" {
        /// The node whose disk is copied.
        node: NodeId = target_node("node"),
    };
    /// A node restarts from a backup of its disk that was taken when the fault started. Its Raft log and vote
    /// are not rolled back.
    BackupRestored "backup_restored" "backup restored" {
        /// The node that is restored from the backup.
        node: NodeId = target_node("node"),
    };
    /// A peer sends replication log entries that are malformed, are too large, or name the wrong node as
    /// their writer.
    Poison "poison" "poison" {
        /// The node to which a faulty peer sends invalid replication log entries.
        node: NodeId = target_node("node"),
    };
    /// All nodes are restarted gracefully, one at a time.
    RollingRestart "rolling_restart" "rolling restart";
    /// A client sends requests at many times the usual rate.
    Overload "overload" "overload" {
        /// The index of the region whose nodes receive the load.
        region: u16 = region(),
    };
    /// A node that has another cluster's secret key tries to join.
    WrongKey "wrong_key" "wrong key" {
        /// The index of the region that the node tries to join.
        region: u16 = region(),
    };
    /// Nodes are shut down gracefully, and restart at different addresses when the fault ends.
    NodesMoved "nodes_moved" "nodes moved" {
        /// The nodes that change their addresses.
        nodes: Vec<NodeId> = nodes("nodes"),
    };
    /// All nodes of an availability zone lose power. If a plan contains this fault, each region is divided
    /// into three zones.
    ZoneLoss "zone_loss" "zone loss" {
        /// Identifies the availability zone that loses power, by naming any one of its nodes.
        node: NodeId = target_node("node"),
    };
    /// A node restarts from a snapshot of its whole disk that was taken when the fault started. The snapshot
    /// includes its Raft log and vote.
    OldSnapshot "old_snapshot" "old snapshot" {
        /// The node that is restored from the snapshot.
        node: NodeId = target_node("node"),
    };
    /// A backup is taken when the fault starts, and restored into the running cluster when the fault ends.
    Restore "restore" "restore" {
        /// The index of the region whose nodes serve the backup and the restore.
        region: u16 = region(),
    };
    /// All traffic between one node and its peers is delayed. Its clients are not affected.
    SlowLink "slow_link" "slow link" {
        /// The node whose peer traffic is delayed.
        node: NodeId = target_node("node"),
        /// The added one-way latency, in milliseconds.
        by_ms: u64 = added_latency_ms("350ms", 20..=1_000),
    };
    /// The connections that peers open to a node hang. Those that the node or its clients open still work.
    BlockedPort "blocked_port" "blocked peer port" {
        /// The node that its peers cannot connect to.
        node: NodeId = target_node("node"),
    };
    /// A node was switched off 120 days before the workload starts, which is longer than tombstones are normally
    /// kept. It restarts when the fault ends.
    LongAbsence "long_absence" "long absence" {
        /// The node that is absent.
        node: NodeId = target_node("node"),
    };
    /// The cluster, signing and disk keys are rotated. Nodes that restart after the second step also get another ID key.
    KeyRotation "key_rotation" "key rotation";
}
