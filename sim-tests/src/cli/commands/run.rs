//! `sojourn-sim run`: simulates many seeds in parallel.

use sojourn_sim::internal::plan::{has_admission_workload, has_redis_workload};
use sojourn_sim::internal::prose::format_count;

use crate::cli::args::RunArgs;
use crate::cli::batch::{BatchEvent, BatchStats, ProgressDisplay, run_in_parallel};
use crate::cli::error::CliError;
use crate::cli::{host, output, panics, plan_source};

const SEED_COUNT_DEFAULT: u64 = 1_000;

/// Runs one simulation for each requested seed, in parallel, and prints a summary of the results.
pub(crate) fn run(args: &RunArgs) -> Result<(), CliError> {
    let scenario = args.scenario.as_deref();
    let level = plan_source::choose_core_or_full_simulation(args.level, scenario);
    // Generate one plan first, so that an invalid scenario is one usage error instead of a failure of every
    // seed.
    plan_source::plan_from_seed(args.seed_base, level, scenario)?;
    panics::install_quiet_panic_hook();
    let total = if args.until_failure { args.seeds } else { Some(args.seeds.unwrap_or(SEED_COUNT_DEFAULT)) };
    let end = total.map_or(u64::MAX, |seeds| args.seed_base.saturating_add(seeds));
    let mut stats = BatchStats::new(level, args.scenario.clone());
    let mut progress = ProgressDisplay::new("seeds", total, args.plain);
    let work = |seed| {
        let plan = plan_source::plan_from_seed(seed, level, scenario)
            .map_err(|error| sojourn_sim::internal::SimulationAborted(error.to_string()))?;
        // The admission coverage is read from the timeline.
        sojourn_sim::internal::run(&plan, has_admission_workload(&plan)).map(|outcome| (plan, outcome))
    };
    run_in_parallel(
        args.seed_base..end,
        args.jobs.map_or_else(host::cpu_core_count, usize::from),
        work,
        |event| {
            if let BatchEvent::JobFinished(seed, result) = event
                && let Some(line) = stats.record_run(seed, &result)
            {
                progress.print_line(&line);
            }
            let elapsed = progress.elapsed();
            progress.update(stats.completed_seed_count, || stats.progress_status_line(elapsed));
            !args.until_failure || stats.failed_seeds.is_empty()
        },
    );
    let elapsed = progress.elapsed();
    drop(progress);
    output::print_lines(stats.summary_lines(elapsed));
    fail_on_failed_seeds_or_coverage_gap(args, &stats)
}

fn fail_on_failed_seeds_or_coverage_gap(args: &RunArgs, stats: &BatchStats) -> Result<(), CliError> {
    if !stats.failed_seeds.is_empty() {
        let failed = stats.failed_seeds.len();
        return Err(CliError::CheckFailed(format!(
            "{failed} of {} failed",
            format_count(stats.completed_seed_count, "seed")
        )));
    }
    if !args.require_coverage {
        return Ok(());
    }
    let missing: Vec<&str> = stats
        .fault_coverage
        .uncovered_fault_classes(stats.simulation_level)
        .map(|class| class.name())
        .collect();
    if !missing.is_empty() {
        return Err(CliError::CheckFailed(format!(
            "fault kinds that never had an effect: {}",
            missing.join(", ")
        )));
    }
    let missing: Vec<&str> = stats
        .fault_coverage
        .faults_without_acked_redis_writes(stats.simulation_level)
        .map(|class| class.name())
        .collect();
    let has_redis_clients = has_redis_workload(&plan_source::plan_from_seed(
        args.seed_base,
        stats.simulation_level,
        args.scenario.as_deref(),
    )?);
    if has_redis_clients && !missing.is_empty() {
        return Err(CliError::CheckFailed(format!(
            "no Redis write was acknowledged during these fault kinds: {}",
            missing.join(", ")
        )));
    }
    let cases = stats.admission_coverage.iter().flat_map(|coverage| coverage.run_counts());
    let missing: Vec<&str> = cases.filter(|(_, runs)| *runs == 0).map(|(case, _)| case).collect();
    if !missing.is_empty() {
        return Err(CliError::CheckFailed(format!(
            "admission cases that never occurred: {}",
            missing.join(", ")
        )));
    }
    Ok(())
}
