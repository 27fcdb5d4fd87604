//! `sojourn-sim plants`: checks that the simulator detects each deliberately injected bug, and reports how
//! many seeds that takes.

use crate::cli::args::InjectedBugsArgs;
use crate::cli::error::CliError;

/// Always returns an error, because this build has no injected bugs. The message explains how to build the
/// simulator with them.
#[cfg(not(feature = "planted-bugs"))]
pub(crate) fn run(_args: &InjectedBugsArgs) -> Result<(), CliError> {
    let build = "cargo run --release -p sojourn_sim --features planted-bugs --bin sojourn-sim -- plants";
    Err(CliError::Usage(format!("this build contains no injected bugs; run this instead: {build}")))
}

#[cfg(feature = "planted-bugs")]
pub(crate) use self::detection::run;

#[cfg(feature = "planted-bugs")]
mod detection {
    use std::path::Path;

    use sojourn_node::internal::model::injected_bugs::InjectedBug;
    use sojourn_sim::internal::injected_bugs::{
        BugDetection, detail_level_that_exposes_bug, find_bug, search_for_bug,
    };
    use sojourn_sim::internal::plan::{
        ALL_WORKLOADS_SCENARIO, SimulationDetailLevel, has_admission_workload,
    };
    use sojourn_sim::internal::scenarios::{self, PlanSource, Scenario};

    use super::{CliError, InjectedBugsArgs};
    use crate::cli::batch::{BatchEvent, ProgressDisplay, run_in_parallel};
    use crate::cli::output::{self, Table};
    use crate::cli::{host, panics, plan_source};

    const CORE_LOGIC_SIM_SEEDS_PER_BUG_MAX: u64 = 2_000;
    const FULL_STACK_SIM_SEEDS_PER_BUG_MAX: u64 = 60;

    /// Searches for a seed that exposes each injected bug, or only the bug named by `--only`. Prints a table
    /// of the results.
    pub(crate) fn run(args: &InjectedBugsArgs) -> Result<(), CliError> {
        let bugs = match &args.only {
            Some(name) => vec![find_bug(name)?],
            None => InjectedBug::ALL.to_vec(),
        };
        let from_file = args.plan.as_deref().map(scenario_from_file).transpose()?;
        let scenario =
            args.scenario.as_deref().map(scenarios::find_scenario).transpose()?.or(from_file.as_ref());
        panics::install_quiet_panic_hook();
        let detections = search_for_bugs_in_parallel(&bugs, scenario, args);
        let table = results_table(&bugs, &detections, args);
        output::print_lines(if args.markdown { table.render_markdown() } else { table.render() });
        let missed: Vec<&str> = bugs
            .iter()
            .zip(&detections)
            .filter(|(_, find)| find.is_none())
            .map(|(bug, _)| bug.name())
            .collect();
        if missed.is_empty() {
            return Ok(());
        }
        Err(CliError::CheckFailed(format!("injected bugs that were not detected: {}", missed.join(", "))))
    }

    fn scenario_from_file(path: &Path) -> Result<Scenario, CliError> {
        let plan = plan_source::load_plan_file(path)?;
        let json = serde_json::to_string(&plan).map_err(|error| CliError::Usage(error.to_string()))?;
        // The name decides which of a random plan's generated workloads run.
        let random_plan_name =
            if has_admission_workload(&plan) { ALL_WORKLOADS_SCENARIO } else { "redis-and-grpc" };
        let name = plan.scenario.map_or(random_plan_name, |name| name.leak());
        Ok(Scenario { name, description: "A plan file.", plan_source: PlanSource::StoredJson(json.leak()) })
    }

    fn search_for_bugs_in_parallel(
        bugs: &[InjectedBug],
        scenario: Option<&Scenario>,
        args: &InjectedBugsArgs,
    ) -> Vec<Option<BugDetection>> {
        let mut detections = vec![None; bugs.len()];
        let mut progress = ProgressDisplay::new("bugs", Some(bugs.len() as u64), false);
        let mut done = 0;
        let jobs = args.jobs.map_or_else(host::cpu_core_count, usize::from);
        let work = |index: u64| {
            let bug = bugs[index as usize];
            search_for_bug(bug, scenario, seed_limit_for_bug(bug, args))
        };
        run_in_parallel(0..bugs.len() as u64, jobs, work, |event| {
            if let BatchEvent::JobFinished(index, detection) = event {
                done += 1;
                progress.print_line(&format_search_result(bugs[index as usize], detection.as_ref()));
                detections[index as usize] = detection;
            }
            progress.update(done, || "searching".to_owned());
            true
        });
        detections
    }

    fn seed_limit_for_bug(bug: InjectedBug, args: &InjectedBugsArgs) -> u64 {
        args.seeds_max.unwrap_or(match detail_level_that_exposes_bug(bug) {
            SimulationDetailLevel::Core => CORE_LOGIC_SIM_SEEDS_PER_BUG_MAX,
            SimulationDetailLevel::FullStack => FULL_STACK_SIM_SEEDS_PER_BUG_MAX,
        })
    }

    fn format_search_result(bug: InjectedBug, detection: Option<&BugDetection>) -> String {
        let describe = |detection: &BugDetection| {
            let note = if detection.seeds_tried > 1 {
                " after a search; record it in detecting-plans.toml"
            } else {
                ""
            };
            format!(
                "detected by {} with seed {}{note}",
                detection.invariant_id, detection.seed_that_exposed_bug
            )
        };
        format!("{}: {}", bug.name(), detection.map_or_else(|| "not detected".to_owned(), describe))
    }

    fn results_table(
        bugs: &[InjectedBug],
        detections: &[Option<BugDetection>],
        args: &InjectedBugsArgs,
    ) -> Table {
        let mut table = Table::new(["bug", "description", "level", "detected by", "seeds"]);
        for (bug, detection) in bugs.iter().zip(detections) {
            let level = detail_level_that_exposes_bug(*bug).name();
            let (detected_by, seeds) = match detection {
                Some(detection) => (detection.invariant_id.clone(), detection.seeds_tried.to_string()),
                None => ("not detected".to_owned(), format!("more than {}", seed_limit_for_bug(*bug, args))),
            };
            table.add_row([
                bug.name().to_owned(),
                bug.description().to_owned(),
                level.to_owned(),
                detected_by,
                seeds,
            ]);
        }
        table
    }
}
