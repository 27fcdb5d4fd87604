//! The full level: runs the production node and client library on turmoil.
//!
//! Each node is a host that runs `sojourn_node::run::run`, with TLS, gRPC, Raft and the engine on a simulated
//! disk. The clients of a region share one host. An additional host, which network partitions do not affect,
//! observes every node and acts as the operator.

mod board;
mod certificates;
mod clients;
mod config;
mod content;
mod faults;
mod insider;
mod node;
mod observer;
mod phases;
mod world;

use std::sync::Arc;

use crate::interpose;
use crate::plan::Plan;
use crate::record::{Outcome, Recorder, Tale};
use crate::run::RunError;

/// Runs a plan at the full level. The calling thread must not have used any randomness yet.
pub(crate) fn run(plan: &Plan, recorder: Recorder) -> Result<Outcome, RunError> {
    interpose::begin(plan.seed).map_err(RunError)?;
    let tale = Tale::new(recorder);
    let mut world = world::World::new(Arc::new(plan.clone()), tale.clone())?;
    phases::run(&mut world)?;
    tale.finish().ok_or_else(|| RunError("the event recorder was already closed".into()))
}
