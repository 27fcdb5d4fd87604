//! The arguments of every command.

mod batch;
mod plan;

use clap::{Parser, Subcommand, ValueEnum};

pub(crate) use self::batch::{InjectedBugsArgs, OutageDrillArgs, RunArgs};
pub(crate) use self::plan::{PlanArgs, ReplayArgs, ReportArgs, ShrinkArgs, TraceHashArgs};

/// The simulated nodes do not learn the commit, because the size of their messages would change the runs.
fn version_and_commit() -> &'static str {
    sojourn_node::internal::describe_build(env!("CARGO_PKG_VERSION"), sojourn_commit::commit!()).leak()
}

/// Deterministic simulator: runs Sojourn clusters in one process, injects faults and checks invariants.
#[derive(Debug, Parser)]
#[command(name = "sojourn-sim", version = version_and_commit(), about, after_help = EXAMPLES, propagate_version = true)]
pub(crate) struct Cli {
    /// The command to run.
    #[command(subcommand)]
    pub(crate) command: Command,
}

const EXAMPLES: &str = "\
Examples:
  sojourn-sim run                                  Run 1,000 seeds at the core level
  sojourn-sim run --level full --seeds 20          Simulate whole nodes and clients
  sojourn-sim replay 42 --verbose                  Replay a seed and print every event
  sojourn-sim run --scenario region-cut            Run one scenario with many seeds
  sojourn-sim shrink 42 -o small.json              Minimize a failing plan
  sojourn-sim report 42 -o 42.html                 Write an HTML timeline
  sojourn-sim drill sim-tests/drills/region-outage.toml

A seed determines a plan: the cluster, the workload and the faults. The same seed
produces the same run on every machine.

Exit codes: 0 passed, 1 an invariant was violated or a check failed, 2 usage error.";

/// The command to run.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run many seeds and check the invariants.
    Run(RunArgs),
    /// Replay one seed or saved plan, and print the plan and the result.
    Replay(ReplayArgs),
    /// List the named scenarios.
    Scenarios,
    /// Reduce a failing plan to a smaller one that violates the same invariant.
    Shrink(ShrinkArgs),
    /// Write an HTML report with the timeline of one run.
    Report(ReportArgs),
    /// Run a chaos drill: your own cluster, workload and faults, described in a TOML file.
    Drill(OutageDrillArgs),
    /// Check that the simulator detects deliberately injected bugs.
    Plants(InjectedBugsArgs),
    /// Print a hash of all events in one run (the trace hash).
    #[command(hide = true)]
    Hash(TraceHashArgs),
}

/// How much of Sojourn is simulated.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub(crate) enum SimulationDetailArg {
    /// Storage, replication and membership logic, without gRPC, Raft or the client library (fast).
    Core,
    /// Whole nodes and the client library.
    Full,
}

impl From<SimulationDetailArg> for sojourn_sim::internal::plan::SimulationDetailLevel {
    fn from(level: SimulationDetailArg) -> Self {
        match level {
            SimulationDetailArg::Core => Self::Core,
            SimulationDetailArg::Full => Self::FullStack,
        }
    }
}

#[cfg(test)]
mod tests;
