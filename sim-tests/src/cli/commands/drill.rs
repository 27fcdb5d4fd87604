//! `sojourn-sim drill`: simulates the cluster, workload and faults that a user describes in a TOML file.

use std::path::Path;

use sojourn_sim::drill::{Drill, Verdict};
use sojourn_sim::report::{DrillStory, drill_page};

use crate::cli::args::DrillArgs;
use crate::cli::batch::{Event, Progress, for_each};
use crate::cli::error::CliError;
use crate::cli::{host, output, panics};

/// Runs the drill once per seed, prints the verdict, and writes an HTML report if requested.
pub(crate) fn run(args: &DrillArgs) -> Result<(), CliError> {
    let drill = read(&args.file)?;
    panics::silence();
    let (mut verdict, mut done) = (Verdict::default(), 0);
    let mut progress = Progress::new("runs", Some(args.seeds), false);
    let end = args.seed_base.saturating_add(args.seeds);
    let work = |seed| {
        let plan = drill.plan(seed);
        sojourn_sim::run(&plan, true).map(|outcome| (plan, outcome))
    };
    for_each(args.seed_base..end, args.jobs.map_or_else(host::cores, usize::from), work, |event| {
        if let Event::Done(seed, result) = event {
            done += 1;
            match result {
                Ok((plan, outcome)) => verdict.add(&plan, &outcome),
                Err(error) => verdict.add_unfinished(seed, &error),
            }
        }
        progress.show(done, || drill.name().to_owned());
        true
    });
    drop(progress);
    output::line(format!("{}\n", drill.name()));
    let told = verdict.lines(&drill.plan(args.seed_base));
    output::lines(told.clone());
    if let Some(path) = &args.report {
        let story = DrillStory { name: drill.name(), verdict: &told };
        write_report(path, &args.file, &drill, verdict.failed_seed().unwrap_or(args.seed_base), &story)?;
    }
    judge(&verdict)
}

fn read(path: &Path) -> Result<Drill, CliError> {
    let text = std::fs::read_to_string(path).map_err(|error| CliError::file("cannot read", path, error))?;
    Drill::parse(&text).map_err(|error| CliError::Usage(format!("{}: {error}", path.display())))
}

fn write_report(
    path: &Path,
    file: &Path,
    drill: &Drill,
    seed: u64,
    story: &DrillStory<'_>,
) -> Result<(), CliError> {
    // Timelines are not retained across seeds, so repeat the run. It is deterministic.
    let plan = drill.plan(seed);
    let outcome = sojourn_sim::run(&plan, true).map_err(|error| CliError::Broken(error.to_string()))?;
    let replay = format!("sojourn-sim drill {} --seeds 1 --seed-base {seed}", file.display());
    super::report::keep(path, &drill_page(&plan, &outcome, &replay, story))
}

fn judge(verdict: &Verdict) -> Result<(), CliError> {
    match verdict.failed_seed() {
        Some(seed) => Err(CliError::Broken(format!("an invariant was violated, first with seed {seed}"))),
        None => Ok(()),
    }
}
