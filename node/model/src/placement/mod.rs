//! Assigns partitions to the active nodes of each region by weighted rendezvous hashing (Thaler and
//! Ravishankar, 1998; weights by Schindelhauer and Schomaker, 2005).
//!
//! This module is pure: it uses no clock, randomness or I/O.

mod layout;
mod moves;
mod rendezvous;
mod transition;

pub use layout::{Layout, LayoutNode, NextLayout};
pub use moves::{PartitionMove, lowest_replica_count_by_region};
pub use transition::{RegionReplicas, majority};

#[doc(hidden)]
pub use crate::compat::placement::*;
