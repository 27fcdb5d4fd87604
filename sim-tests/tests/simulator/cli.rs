//! Tests of the `sojourn-sim` binary. Invalid input must produce a clear error and the usage exit code.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use sojourn_sim::internal::plan::{PLAN_VERSION, Plan, SimulationDetailLevel, generate_simulation_plan};

fn run_simulator(args: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_sojourn-sim")).args(args).output().unwrap()
}

/// Runs the simulator, asserts that it exits with a usage error, and returns its standard error.
fn expect_usage_error(args: &[&str]) -> String {
    let output = run_simulator(args);
    let stderr_text = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(2), "{args:?}: {stderr_text}");
    assert!(output.stdout.is_empty(), "{args:?} printed a result");
    stderr_text
}

fn write_file(directory: &Path, name: &str, text: &str) -> PathBuf {
    let path = directory.join(name);
    std::fs::write(&path, text).unwrap();
    path
}

#[test]
fn unknown_scenario_error_suggests_similar_names() {
    for command in [&["run", "--scenario", "region-cutt"][..], &["replay", "1", "--scenario", "region-cutt"]]
    {
        let message = expect_usage_error(command);
        assert!(
            message.contains("unknown scenario \"region-cutt\"")
                && message.contains("did you mean region-cut"),
            "{message}"
        );
    }
    let message = expect_usage_error(&["run", "--scenario", "xyz"]);
    assert!(message.contains("expected one of: region-cut, bridge-partition"), "{message}");
}

#[test]
fn rejects_seed_from_other_plan_version() {
    let other = (PLAN_VERSION + 1).to_string();
    for command in ["replay", "shrink", "report"] {
        let message = expect_usage_error(&[command, "7", "--plan-version", &other]);
        let requested = format!("plan version {other}");
        let supported = format!("plan version {PLAN_VERSION}");
        assert!(message.contains(&requested) && message.contains(&supported), "{message}");
    }
}

#[test]
fn rejects_invalid_plan_files() {
    let directory = tempfile::tempdir().unwrap();
    let error_for = |text: &str| {
        let path = write_file(directory.path(), "plan.json", text);
        expect_usage_error(&["replay", "--plan", path.to_str().unwrap()])
    };
    assert!(error_for("{").contains("is not a valid plan"));
    let mut plan = generate_simulation_plan(1, SimulationDetailLevel::Core);
    plan.version += 1;
    let message = error_for(&serde_json::to_string(&plan).unwrap());
    assert!(message.contains(&format!("plan version {}", PLAN_VERSION + 1)), "{message}");
    // A file lists its operations, so one from an earlier generator still runs.
    plan.version = 4;
    plan.operations[0].client_index = plan.shape.client_count;
    let message = error_for(&serde_json::to_string(&plan).unwrap());
    assert!(message.contains("operation 0"), "{message}");
    let message = expect_usage_error(&["replay", "--plan", "no-such-file.json"]);
    assert!(message.contains("cannot read no-such-file.json"), "{message}");
}

#[test]
fn report_of_failing_run_is_written_and_exits_with_1() {
    let directory = tempfile::tempdir().unwrap();
    let page = directory.path().join("page.html");
    let exit_code = |plan: &Plan| {
        let plan = write_file(directory.path(), "plan.json", &serde_json::to_string(plan).unwrap());
        let plan = plan.to_str().unwrap();
        let page = page.to_str().unwrap();
        run_simulator(&["report", "--plan", plan, "-o", page]).status.code()
    };
    assert_eq!(exit_code(&generate_simulation_plan(24, SimulationDetailLevel::Core)), Some(0));
    // Most plans cannot converge instantly, so a limit of 0 ms violates I17.
    let fails = |seed| {
        exit_code(&Plan { converge_ms_max: 0, ..generate_simulation_plan(seed, SimulationDetailLevel::Core) })
            == Some(1)
    };
    assert!((24..48).any(fails));
    assert!(std::fs::read_to_string(&page).unwrap().contains("I17 violated"));
}

#[test]
fn unknown_level_error_lists_valid_levels() {
    let message = expect_usage_error(&["run", "--level", "half"]);
    assert!(message.contains("half") && message.contains("core") && message.contains("full"), "{message}");
}

#[test]
fn rejects_zero_seeds() {
    assert!(expect_usage_error(&["run", "--seeds", "0"]).contains("--seeds"));
    assert!(expect_usage_error(&["drill", "x.toml", "--seeds", "0"]).contains("--seeds"));
}

#[test]
fn rejects_invalid_drill_with_line_number() {
    let directory = tempfile::tempdir().unwrap();
    let error_for = |text: &str| {
        let path = write_file(directory.path(), "drill.toml", text);
        expect_usage_error(&["drill", path.to_str().unwrap()])
    };
    let message = error_for("[[region]]\nname = \"eu\"\nnodes = ");
    assert!(message.contains("drill.toml: line 3"), "{message}");
    let region = "[[region]]\nname = \"eu\"\nnodes = 2\n";
    let message = error_for(&format!("{region}[[fault]]\nat = \"5s\"\nkind = \"fire\"\nnode = \"eu-1\"\n"));
    assert!(
        message.contains("line 6") && message.contains("power_loss") && message.contains("rolling_restart"),
        "{message}"
    );
    let message =
        error_for(&format!("{region}[[fault]]\nat = \"5s\"\nkind = \"region_cut\"\nregion = \"us\"\n"));
    assert!(message.contains("line 7") && message.contains("one of: eu"), "{message}");
    assert!(expect_usage_error(&["drill", "no-such.toml"]).contains("cannot read no-such.toml"));
}

#[test]
fn scenarios_are_listed() {
    let output = run_simulator(&["scenarios"]);
    let listing = String::from_utf8(output.stdout).unwrap();
    for scenario in sojourn_sim::internal::scenarios::all_scenarios() {
        assert!(listing.contains(scenario.name) && listing.contains(scenario.description), "{listing}");
    }
}

#[cfg(not(feature = "planted-bugs"))]
#[test]
fn build_without_injected_bugs_prints_build_instructions() {
    let message = expect_usage_error(&["plants"]);
    assert!(message.contains("--features planted-bugs"), "{message}");
}

#[test]
fn replay_prints_plan_and_trace_hash() {
    let output = run_simulator(&["replay", "3", "--scenario", "disk-full"]);
    let printed = String::from_utf8(output.stdout).unwrap();
    assert!(printed.contains("Seed 3, core level, scenario disk-full"), "{printed}");
    assert!(printed.contains("the disk of eu-") && printed.contains("trace hash"), "{printed}");
}
