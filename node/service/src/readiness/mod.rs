//! Decides whether the node is ready.
//!
//! The [`ReadinessMonitor`] observes the node and publishes a [`Verdict`]. Health probes, systemd, `PING`,
//! Sentinel, the status and the metrics report that verdict, and the node admits requests by it.

mod monitor;
mod problem;
#[cfg(test)]
mod tests;
mod verdict;

pub use monitor::ReadinessMonitor;
pub use problem::fault_label;
pub use verdict::{RegionView, Verdict};
