//! Arguments of commands that run one plan.

use std::path::PathBuf;

use clap::Args;

use super::SimulationDetailArg;

/// Selects the simulation plan (cluster, workload and faults) to run.
#[derive(Args, Clone, Debug)]
pub(crate) struct PlanArgs {
    /// The seed that generates the plan.
    #[arg(required_unless_present = "plan", conflicts_with = "plan")]
    pub(crate) seed: Option<u64>,
    /// How much of Sojourn to simulate [default: core, or the level of the saved plan or scenario].
    #[arg(long, value_enum)]
    pub(crate) level: Option<SimulationDetailArg>,
    /// Generate the plan from this scenario.
    #[arg(long, value_name = "NAME", conflicts_with = "plan")]
    pub(crate) scenario: Option<String>,
    /// Load a saved plan instead of generating one from a seed.
    #[arg(long, value_name = "FILE.json")]
    pub(crate) plan: Option<PathBuf>,
    /// Generate the plan of this version, or fail if this build cannot. Each version generates a different
    /// plan from the same seed.
    #[arg(long, value_name = "VERSION")]
    pub(crate) plan_version: Option<u32>,
}

/// The arguments of the `replay` command, which runs one seed or saved plan again.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  sojourn-sim replay 42                                 Print the plan and the result
  sojourn-sim replay 42 --verbose | less                Also print every event
  sojourn-sim replay 42 --level full --plan-version 7   Replay a failure from `run`
  sojourn-sim replay 7 --scenario disk-full
  sojourn-sim replay --plan small.json                  Replay a plan from `shrink`

The trace hash covers every event, so two runs with the same hash were identical.")]
pub(crate) struct ReplayArgs {
    #[command(flatten)]
    pub(crate) plan: PlanArgs,
    /// Print every event: requests, responses, faults and state changes.
    #[arg(long)]
    pub(crate) verbose: bool,
    /// Print the nodes' logs to standard error, for example `--logs sojourn_node=debug`. Full level only.
    #[arg(long, value_name = "FILTER")]
    pub(crate) logs: Option<tracing_subscriber::filter::Targets>,
}

/// The arguments of the `shrink` command, which reduces a failing simulation plan to a smaller one.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  sojourn-sim shrink 42
  sojourn-sim shrink 42 --level full --tries 200 -o small.json
  sojourn-sim shrink --plan small.json -o smaller.json

Shrinking removes faults, requests, nodes and settings for as long as the same
invariant is still violated. Run the result with `replay --plan`.")]
pub(crate) struct ShrinkArgs {
    #[command(flatten)]
    pub(crate) plan: PlanArgs,
    /// Output file for the reduced plan [default: plan-SEED.json].
    #[arg(short, long = "out", value_name = "FILE.json")]
    pub(crate) out: Option<PathBuf>,
    /// Maximum number of simulations to run while searching for a smaller failing plan.
    #[arg(long, default_value_t = 5_000, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) tries: u64,
}

/// Selects the simulation that `sojourn-sim report` runs, and the file to which it writes the HTML report.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  sojourn-sim report 42
  sojourn-sim report 42 --level full -o outage.html
  sojourn-sim report --plan small.json

The report is a single self-contained file that also works offline.")]
pub(crate) struct ReportArgs {
    #[command(flatten)]
    pub(crate) plan: PlanArgs,
    /// Output file for the report.
    #[arg(short, long = "out", default_value = "report.html", value_name = "FILE.html")]
    pub(crate) out: PathBuf,
}

/// The arguments of `sojourn-sim hash`, which prints a hash of a simulation's event trace.
#[derive(Args, Debug)]
pub(crate) struct TraceHashArgs {
    #[command(flatten)]
    pub(crate) plan: PlanArgs,
}
