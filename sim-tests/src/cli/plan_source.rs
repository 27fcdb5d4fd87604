//! Loads or generates the plan that the command-line arguments select, and formats the commands that replay a
//! plan.

use std::path::Path;

use sojourn_sim::internal::plan::{
    PLAN_VERSION, PLAN_VERSION_WITHOUT_ADMISSION, Plan, SimulationDetailLevel, generate_simulation_plan,
};
use sojourn_sim::internal::{plan_validation, scenarios};

use super::args::{self, PlanArgs};
use super::error::CliError;

/// Returns the simulation plan that the arguments select. It is read from the `--plan` file, or else
/// generated from the seed.
pub(crate) fn plan_from_args(args: &PlanArgs) -> Result<Plan, CliError> {
    let version = args.plan_version.unwrap_or(PLAN_VERSION);
    if version != PLAN_VERSION_WITHOUT_ADMISSION {
        ensure_plan_version_matches(version, "the seed is for")?;
    }
    if let Some(path) = &args.plan {
        let plan = load_plan_file(path)?;
        let level = args.level.map_or(plan.level, SimulationDetailLevel::from);
        return Ok(Plan { level, ..plan });
    }
    let scenario = args.scenario.as_deref();
    plan_from_seed(
        args.seed.unwrap_or_default(),
        choose_core_or_full_simulation(args.level, scenario),
        scenario,
    )
    .map(|plan| Plan { version, ..plan })
}

/// Decides whether to simulate only the core logic or whole nodes. Uses the `--level` flag if it is given,
/// then the scenario's default, and otherwise `SimulationDetailArg::Core`.
pub(crate) fn choose_core_or_full_simulation(
    requested: Option<args::SimulationDetailArg>,
    scenario: Option<&str>,
) -> SimulationDetailLevel {
    let default_for_scenario =
        || scenario.map_or(SimulationDetailLevel::Core, scenarios::default_simulation_detail_level);
    requested.map_or_else(default_for_scenario, SimulationDetailLevel::from)
}

/// Generates the simulation plan for a seed. The plan follows the named scenario, or is random if `scenario`
/// is `None`.
pub(crate) fn plan_from_seed(
    seed: u64,
    level: SimulationDetailLevel,
    scenario: Option<&str>,
) -> Result<Plan, CliError> {
    let Some(name) = scenario else { return Ok(generate_simulation_plan(seed, level)) };
    scenarios::find_scenario(name)?
        .plan_for_seed(seed, level)
        .map_err(|error| CliError::Usage(error.to_string()))
}

/// The oldest supported version of plan files. A file lists its operations, so it outlives its generator.
const PLAN_FILE_VERSION_MIN: u32 = 4;

pub(crate) fn load_plan_file(path: &Path) -> Result<Plan, CliError> {
    let text = std::fs::read_to_string(path)
        .map_err(|error| CliError::from_file_error("cannot read", path, error))?;
    let invalid_plan =
        |detail: String| CliError::Usage(format!("{} is not a valid plan: {detail}", path.display()));
    let plan: Plan = serde_json::from_str(&text).map_err(|error| invalid_plan(error.to_string()))?;
    if !(PLAN_FILE_VERSION_MIN..PLAN_VERSION).contains(&plan.version) {
        ensure_plan_version_matches(plan.version, "the plan file has")?;
    }
    plan_validation::validate_plan(&plan).map_err(|error| invalid_plan(error.to_string()))?;
    Ok(plan)
}

fn ensure_plan_version_matches(version: u32, message_prefix: &str) -> Result<(), CliError> {
    if version == PLAN_VERSION {
        return Ok(());
    }
    Err(CliError::Usage(format!(
        "{message_prefix} plan version {version}, but this build has plan version {PLAN_VERSION} and would not \
         reproduce the run; build the commit that produced it"
    )))
}

/// Returns the `sojourn-sim replay` command line that repeats the run selected by `args`.
pub(crate) fn replay_command_for_args(args: &PlanArgs, plan: &Plan) -> String {
    match &args.plan {
        Some(path) => format_replay_command_for_file(path, args.level.map(SimulationDetailLevel::from)),
        None => replay_command_for_seed(plan.seed, plan.level, args.scenario.as_deref(), plan.version),
    }
}

/// Returns the `sojourn-sim replay` command line for the plan file at `path`. `level` selects whether to
/// simulate only the core logic or whole nodes. If it is `None`, the file's setting applies.
pub(crate) fn format_replay_command_for_file(path: &Path, level: Option<SimulationDetailLevel>) -> String {
    let level = level.map(|level| format!(" --level {}", level.name())).unwrap_or_default();
    format!("sojourn-sim replay --plan {}{level}", path.display())
}

/// Returns the `sojourn-sim replay` command line that repeats the run with this seed.
pub(crate) fn replay_command_for_seed(
    seed: u64,
    level: SimulationDetailLevel,
    scenario: Option<&str>,
    version: u32,
) -> String {
    let level = level.name();
    let scenario = scenario.map(|name| format!(" --scenario {name}")).unwrap_or_default();
    format!("sojourn-sim replay {seed} --level {level}{scenario} --plan-version {version}")
}

#[cfg(test)]
mod tests {
    use sojourn_sim::internal::plan::has_admission_workload;

    use super::*;

    #[test]
    fn replay_command_includes_level_scenario_and_plan_version() {
        let command =
            replay_command_for_seed(7, SimulationDetailLevel::FullStack, Some("disk-full"), PLAN_VERSION);
        assert_eq!(
            command,
            format!("sojourn-sim replay 7 --level full --scenario disk-full --plan-version {PLAN_VERSION}")
        );
    }

    fn parse_args(words: &[&str]) -> PlanArgs {
        #[derive(clap::Parser)]
        struct Command {
            #[command(flatten)]
            plan: PlanArgs,
        }
        let words = std::iter::once(&"sojourn-sim").chain(words);
        <Command as clap::Parser>::try_parse_from(words).unwrap().plan
    }

    #[test]
    fn version_6_generates_the_same_plan_without_admission() {
        let current = plan_from_args(&parse_args(&["3", "--level", "full"])).unwrap();
        let args = parse_args(&["3", "--level", "full", "--plan-version", "6"]);
        let earlier = plan_from_args(&args).unwrap();
        assert!(has_admission_workload(&current) && !has_admission_workload(&earlier));
        assert!(replay_command_for_args(&args, &earlier).ends_with("--plan-version 6"));
        assert_eq!(earlier, Plan { version: 6, ..current });
    }

    #[test]
    fn replay_command_matches_original_arguments() {
        let replay_for = |words: &[&str]| {
            let args = parse_args(words);
            let plan = args.plan.is_none().then(|| plan_from_args(&args).unwrap());
            replay_command_for_args(
                &args,
                &plan.unwrap_or_else(|| generate_simulation_plan(1, SimulationDetailLevel::Core)),
            )
        };
        let command = replay_for(&["3", "--scenario", "disk-full"]);
        assert_eq!(
            command,
            replay_command_for_seed(3, SimulationDetailLevel::Core, Some("disk-full"), PLAN_VERSION)
        );
        let command = replay_for(&["3", "--scenario", "raft-of-a-lost-disk"]);
        assert_eq!(
            command,
            replay_command_for_seed(
                3,
                SimulationDetailLevel::FullStack,
                Some("raft-of-a-lost-disk"),
                PLAN_VERSION
            ),
            "the replay must use the level that the scenario ran at"
        );
        assert_eq!(replay_for(&["--plan", "small.json"]), "sojourn-sim replay --plan small.json");
        let command = replay_for(&["--plan", "small.json", "--level", "full"]);
        assert_eq!(command, "sojourn-sim replay --plan small.json --level full");
    }
}
