//! `sojourn-sim drill`: simulates the cluster, workload and faults that a user describes in a TOML file.

use std::path::Path;

use sojourn_sim::internal::drill::{ChaosDrill, DrillResults};
use sojourn_sim::internal::report::{DrillSummary, render_drill_page};

use crate::cli::args::OutageDrillArgs;
use crate::cli::batch::{BatchEvent, ProgressDisplay, run_in_parallel};
use crate::cli::error::CliError;
use crate::cli::{host, output, panics};

/// Simulates the outage that a drill file describes, once per seed. Prints the combined results, and writes
/// an HTML report if requested.
pub(crate) fn run(args: &OutageDrillArgs) -> Result<(), CliError> {
    let drill = load_drill(&args.file)?;
    panics::install_quiet_panic_hook();
    let mut verdict = DrillResults::default();
    let mut done = 0;
    let mut progress = ProgressDisplay::new("runs", Some(args.seeds), false);
    let end = args.seed_base.saturating_add(args.seeds);
    let work = |seed| {
        let plan = drill.plan_for_seed(seed);
        sojourn_sim::internal::run(&plan, true).map(|outcome| (plan, outcome))
    };
    run_in_parallel(
        args.seed_base..end,
        args.jobs.map_or_else(host::cpu_core_count, usize::from),
        work,
        |event| {
            if let BatchEvent::JobFinished(seed, result) = event {
                done += 1;
                match result {
                    Ok((plan, outcome)) => verdict.record_run(&plan, &outcome),
                    Err(error) => verdict.record_unfinished_run(seed, &error),
                }
            }
            progress.update(done, || drill.name().to_owned());
            true
        },
    );
    drop(progress);
    output::print_line(format!("{}\n", drill.name()));
    let verdict_lines = verdict.summary_lines(&drill.plan_for_seed(args.seed_base));
    output::print_lines(verdict_lines.clone());
    if let Some(path) = &args.report {
        let summary = DrillSummary { name: drill.name(), result_summary_lines: &verdict_lines };
        write_report(
            path,
            &args.file,
            &drill,
            verdict.first_failed_seed().unwrap_or(args.seed_base),
            &summary,
        )?;
    }
    fail_on_violation(&verdict)
}

fn load_drill(path: &Path) -> Result<ChaosDrill, CliError> {
    let text = std::fs::read_to_string(path)
        .map_err(|error| CliError::from_file_error("cannot read", path, error))?;
    ChaosDrill::parse(&text).map_err(|error| CliError::Usage(format!("{}: {error}", path.display())))
}

fn write_report(
    path: &Path,
    file: &Path,
    drill: &ChaosDrill,
    seed: u64,
    summary: &DrillSummary<'_>,
) -> Result<(), CliError> {
    // Timelines are not retained across seeds, so repeat the run. It is deterministic.
    let plan = drill.plan_for_seed(seed);
    let outcome =
        sojourn_sim::internal::run(&plan, true).map_err(|error| CliError::CheckFailed(error.to_string()))?;
    let replay = format!("sojourn-sim drill {} --seeds 1 --seed-base {seed}", file.display());
    super::report::save_html_page(path, &render_drill_page(&plan, &outcome, &replay, summary))
}

fn fail_on_violation(verdict: &DrillResults) -> Result<(), CliError> {
    match verdict.first_failed_seed() {
        Some(seed) => {
            Err(CliError::CheckFailed(format!("an invariant was violated, first with seed {seed}")))
        }
        None => Ok(()),
    }
}
