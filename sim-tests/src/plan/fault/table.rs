//! The table of faults: what each is called, what it does, and which particulars it has.
//!
//! Plans that a seed draws and drills that people write both go by this table.

use serde::{Deserialize, Serialize};

use super::{Cut, Particulars};
use crate::plan::NodeId;

/// Makes [`Fault`] and [`FaultClass`] of the table below, in which a row is
/// `Class "name in plans and drills" "name in tables" { particulars };`.
/// After each particular stands the method of [`Particulars`] that gives it.
macro_rules! faults {
    ($(
        $(#[$meaning:meta])*
        $class:ident $kind:literal $name:literal
        $({ $(
            $(#[$meaning_of_field:meta])*
            $field:ident: $type:ty = $give:ident($($argument:expr),*)
        ),* $(,)? })?;
    )*) => {
        /// One fault. Nodes and regions are places in the plan. A fault that no longer
        /// applies when its time comes (the node is down already) does nothing.
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        pub enum Fault {
            $(
                $(#[$meaning])*
                #[serde(rename = $kind)]
                $class $({ $( $(#[$meaning_of_field])* $field: $type ),* })?
            ),*
        }

        /// A fault without its particulars; coverage is counted by it.
        ///
        /// The order decides what a seed draws and what a trace hashes to: a new class goes to the end.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub enum FaultClass {
            $( $(#[$meaning])* #[serde(rename = $kind)] $class ),*
        }

        impl FaultClass {
            /// All classes.
            pub const ALL: &[Self] = &[$(Self::$class),*];

            /// Its name in tables.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self { $(Self::$class => $name),* }
            }

            /// Its name in plans and drills.
            pub(crate) fn kind(self) -> &'static str {
                match self { $(Self::$class => $kind),* }
            }
        }

        impl Fault {
            /// Its class.
            #[must_use]
            pub fn class(&self) -> FaultClass {
                match self { $(Self::$class { .. } => FaultClass::$class),* }
            }

            /// The fault of a class, with particulars as they are given.
            pub(crate) fn of_class<P: Particulars>(class: FaultClass, given: &mut P) -> Result<Self, P::Error> {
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
    /// A region sees no other region.
    RegionCut "region_cut" "region cut" {
        /// Which.
        region: u16 = region(),
        /// What happens to messages.
        cut: Cut = cut(),
    };
    /// Nodes on different sides do not see each other. Nodes not named are on the right.
    Partition "partition" "partition" {
        /// One side.
        left: Vec<NodeId> = side("left", None),
        /// What happens to messages.
        cut: Cut = cut(),
    };
    /// Messages from one node to another are lost; the other way they pass.
    OneWay "one_way" "one-way cut" {
        /// The sender.
        from: NodeId = node("from"),
        /// The receiver.
        to: NodeId = peer("to", from),
    };
    /// Two halves that only one node sees both of.
    Bridge "bridge" "bridge partition" {
        /// That node.
        node: NodeId = node("node"),
        /// One half, without that node.
        left: Vec<NodeId> = side("left", Some(node)),
    };
    /// Messages from one node to another wait.
    Clog "clog" "clogged link" {
        /// The sender.
        from: NodeId = node("from"),
        /// The receiver.
        to: NodeId = peer("to", from),
    };
    /// Messages are lost, on all links.
    Loss "loss" "loss" {
        /// So many of a thousand.
        permille: u16 = permille(5..=250),
    };
    /// Messages come twice, the second time later.
    Duplicate "duplicate" "duplicates" {
        /// So many of a thousand.
        permille: u16 = permille(10..=300),
    };
    /// Messages overtake each other.
    Reorder "reorder" "reordering" {
        /// So many of a thousand.
        permille: u16 = permille(10..=500),
    };
    /// All links between regions are slower.
    Delay "delay" "delay" {
        /// By so many milliseconds each way.
        extra_ms: u64 = slower_ms("200ms", 20..=1_000),
    };
    /// The connections between two nodes break, once.
    Reset "reset" "connection reset" {
        /// One node.
        a: NodeId = node("from"),
        /// The other node.
        b: NodeId = peer("to", a),
    };
    /// A node loses power and starts again when the fault ends. What was not synced is lost.
    PowerLoss "power_loss" "power loss" {
        /// Which.
        node: NodeId = node("node"),
        /// Some of what was not synced is on the disk all the same.
        torn: bool = flag("torn"),
    };
    /// A region loses power, and starts again with its disks when the fault ends.
    RegionPowerLoss "region_power_loss" "region power loss" {
        /// Which.
        region: u16 = region(),
    };
    /// A node does nothing for a while, then goes on as if nothing had been.
    Pause "pause" "pause" {
        /// Which.
        node: NodeId = node("node"),
    };
    /// A node is away until the others' logs no longer reach back to it. Its clients' writes go on elsewhere.
    LongOutage "long_outage" "long outage" {
        /// Which.
        node: NodeId = node("node"),
    };
    /// A region is lost with its disks; new nodes of other names take its place when the fault ends.
    RegionLost "region_lost" "region lost" {
        /// Which.
        region: u16 = region(),
    };
    /// A node's wall clock runs fast or slow.
    ClockDrift "clock_drift" "clock drift" {
        /// Which.
        node: NodeId = node("node"),
        /// By so many parts per million.
        ppm: i32 = drift_ppm(),
    };
    /// A node's wall clock jumps, and back when the fault ends.
    ClockStep "clock_step" "clock step" {
        /// Which.
        node: NodeId = node("node"),
        /// By so many milliseconds.
        by_ms: i64 = clock_step_ms(),
    };
    /// A node restarts with its clock set back.
    BootClockBack "boot_clock_back" "clock back at boot" {
        /// Which.
        node: NodeId = node("node"),
        /// By so many milliseconds.
        by_ms: u64 = clock_back_ms(),
    };
    /// A node's next sync fails. It is restarted when the fault ends.
    FailedSync "failed_sync" "failed sync" {
        /// Which.
        node: NodeId = node("node"),
    };
    /// A node's disk takes no more. It is restarted with room when the fault ends.
    DiskFull "disk_full" "disk full" {
        /// Which.
        node: NodeId = node("node"),
    };
    /// All reads and writes of a node's disk fail. It is restarted when the fault ends.
    DiskError "disk_error" "disk error" {
        /// Which.
        node: NodeId = node("node"),
    };
    /// A node's disk is slow.
    SlowDisk "slow_disk" "slow disk" {
        /// Which.
        node: NodeId = node("node"),
        /// Each call takes so many milliseconds longer.
        by_ms: u64 = slower_ms("50ms", 2..=500),
    };
    /// A node loses power, and one bit of a session record flips before it starts again.
    BitFlip "bit_flip" "bit flip" {
        /// Which.
        node: NodeId = node("node"),
    };
    /// A node joins; it stays.
    AddNode "add_node" "node added" {
        /// In which region.
        region: u16 = region(),
    };
    /// A node is removed for good.
    RemoveNode "remove_node" "node removed" {
        /// Which.
        node: NodeId = node("node"),
    };
    /// A node is drained, and takes part again when the fault ends.
    DrainNode "drain_node" "node drained" {
        /// Which.
        node: NodeId = node("node"),
    };
    /// A node is drained, and removed for good once all that it had is elsewhere.
    RetireNode "retire_node" "node drained and removed" {
        /// Which.
        node: NodeId = node("node"),
    };
    /// A node is lost with its disk and removed; one with an empty disk takes its name and
    /// place when the fault ends.
    ReplaceNode "replace_node" "node replaced" {
        /// Which.
        node: NodeId = node("node"),
    };
    /// A removed node's disk starts again under its old name.
    RemovedNodeReturns "removed_node_returns" "removed node returns" {
        /// Which; removed first if it is not.
        node: NodeId = node("node"),
    };
    /// A node loses its disk and starts empty under its old name.
    WipedNode "wiped_node" "wiped node" {
        /// Which.
        node: NodeId = node("node"),
    };
    /// A second node starts with a copy of another's disk.
    ClonedDisk "cloned_disk" "cloned disk" {
        /// Whose disk.
        node: NodeId = node("node"),
    };
    /// A node starts again from a copy of its disk made when the fault began. Raft's log
    /// and vote stay as they are.
    BackupRestored "backup_restored" "backup restored" {
        /// Which.
        node: NodeId = node("node"),
    };
    /// A peer sends entries that are malformed, too large, or lie about who made them.
    Poison "poison" "poison" {
        /// Through which node's link.
        node: NodeId = node("node"),
    };
    /// Every node of the cluster is restarted in order, one after the other.
    RollingRestart "rolling_restart" "rolling restart";
    /// A client sends calls at many times the usual rate.
    Overload "overload" "overload" {
        /// To the nodes of this region.
        region: u16 = region(),
    };
    /// A node with another cluster key wants to join.
    WrongKey "wrong_key" "wrong key" {
        /// In which region.
        region: u16 = region(),
    };
    /// Nodes are stopped in order, and come back at other addresses when the fault ends.
    NodesMoved "nodes_moved" "nodes moved" {
        /// Which.
        nodes: Vec<NodeId> = nodes("nodes"),
    };
    /// All nodes of an availability zone lose power. A plan with this fault has three zones in each region.
    ZoneLoss "zone_loss" "zone loss" {
        /// One node of the zone.
        node: NodeId = node("node"),
    };
    /// A node starts again from a snapshot of its whole disk, Raft's log and vote included, made when the fault began.
    OldSnapshot "old_snapshot" "old snapshot" {
        /// Which.
        node: NodeId = node("node"),
    };
    /// A backup is made when the fault begins, and restored into the running cluster when it ends.
    Restore "restore" "restore" {
        /// Through the nodes of this region.
        region: u16 = region(),
    };
}
