//! Arguments of commands that run many seeds.

use std::path::PathBuf;

use clap::Args;

use super::SimulationDetailArg;

/// The arguments of the `run` command, which simulates many seeds and checks the invariants.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  sojourn-sim run --seeds 1000 --require-coverage      Also check fault coverage
  sojourn-sim run --level full --seeds 100 --jobs 2
  sojourn-sim run --scenario swizzle-clog --seeds 500
  sojourn-sim run --until-failure --seed-base 1000000  Run until a seed fails

Each failing seed is printed with the command that replays it. A panic in the
simulated code also counts as a failure.")]
pub(crate) struct RunArgs {
    /// Number of seeds to run [default: 1000, or unlimited with --until-failure].
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) seeds: Option<u64>,
    /// Random seed of the first simulation run; later runs use the following numbers.
    #[arg(long, default_value_t = 0, value_name = "SEED")]
    pub(crate) seed_base: u64,
    /// Whether to simulate only the nodes' core logic (`core`) or whole nodes and clients (`full`) [default:
    /// core, unless the scenario specifies otherwise].
    #[arg(long, value_enum)]
    pub(crate) level: Option<SimulationDetailArg>,
    /// Run this scenario. By default, each seed generates a random cluster, workload and faults.
    #[arg(long, value_name = "NAME")]
    pub(crate) scenario: Option<String>,
    /// Stop at the first failing seed.
    #[arg(long)]
    pub(crate) until_failure: bool,
    /// Number of seeds to run in parallel [default: number of CPU cores].
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub(crate) jobs: Option<u16>,
    /// Also fail unless every kind of fault had an effect at least once. With Redis clients, also require an
    /// acknowledged Redis write during every kind of fault. Random full-level plans must also cover every case of
    /// adoption and restore.
    #[arg(long)]
    pub(crate) require_coverage: bool,
    /// Print progress as plain lines instead of a progress bar.
    #[arg(long)]
    pub(crate) plain: bool,
}

/// The arguments of the `drill` command, which simulates an outage that a TOML file describes.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  sojourn-sim drill sim-tests/drills/region-outage.toml
  sojourn-sim drill my-outage.toml --seeds 20 --report outage.html

The file defines the cluster, the workload and the faults. The seed varies the
individual requests and message latencies. See docs/operate/drills.md for all
settings and fault kinds.")]
pub(crate) struct OutageDrillArgs {
    /// TOML file that describes the outage to simulate.
    #[arg(value_name = "FILE.toml")]
    pub(crate) file: PathBuf,
    /// Number of runs, each with a different seed.
    #[arg(long, default_value_t = 3, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..=100_000))]
    pub(crate) seeds: u64,
    /// The first seed.
    #[arg(long, default_value_t = 0, value_name = "SEED")]
    pub(crate) seed_base: u64,
    /// Write an HTML report of the first failed run, or of the first run if none failed.
    #[arg(long, value_name = "FILE.html")]
    pub(crate) report: Option<PathBuf>,
    /// Number of runs to execute in parallel [default: number of CPU cores].
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub(crate) jobs: Option<u16>,
}

/// The arguments of the `plants` command, which checks that the simulator detects deliberately injected bugs.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  sojourn-sim plants
  sojourn-sim plants --only acknowledge-before-sync
  sojourn-sim plants --scenario logout-race --seeds-max 20
  sojourn-sim plants --markdown

A plant is a deliberately injected bug. For each one, this command checks that
its recorded plan fails with the bug and passes without it, and tries other
seeds if it does not. See docs/internals/simulator.md.

This command requires a build with the `planted-bugs` feature:
  cargo run --release -p sojourn_sim --features planted-bugs --bin sojourn-sim -- plants")]
#[cfg_attr(not(feature = "planted-bugs"), allow(dead_code, reason = "read only by builds with planted bugs"))]
pub(crate) struct InjectedBugsArgs {
    /// Check only this injected bug.
    #[arg(long, value_name = "NAME")]
    pub(crate) only: Option<String>,
    /// Use this scenario. By default, each bug is tested with its recorded plan.
    #[arg(long, value_name = "NAME")]
    pub(crate) scenario: Option<String>,
    /// Use the plan in this file, with different seeds.
    #[arg(long, value_name = "FILE.json", conflicts_with = "scenario")]
    pub(crate) plan: Option<PathBuf>,
    /// Maximum number of seeds to try per bug [default: 2000 when simulating only the core logic, 60 when
    /// simulating whole nodes].
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) seeds_max: Option<u64>,
    /// Print the results as a Markdown table.
    #[arg(long)]
    pub(crate) markdown: bool,
    /// Number of bugs to check in parallel [default: number of CPU cores].
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub(crate) jobs: Option<u16>,
}
