//! Checks that injected bugs are compiled only into builds that request them, and that each has a recorded plan.

use std::path::Path;

#[test]
fn no_manifest_enables_injected_bugs() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let read = |directory: &str| std::fs::read_to_string(root.join(directory).join("Cargo.toml")).unwrap();
    let workspace: toml::Table = read(".").parse().unwrap();
    let members = workspace["workspace"]["members"].as_array().unwrap();
    let mut mentions = Vec::new();
    for directory in members.iter().map(|member| member.as_str().unwrap()).chain(["."]) {
        let manifest = read(directory);
        let lines =
            manifest.lines().filter(|line| line.contains("planted-bugs") || line.contains("injected-bugs"));
        mentions.extend(lines.map(|line| format!("{directory}: {line}")));
    }
    // The feature itself, and the two crates that forward it. None of them is a default.
    let allowed = [
        "node/model: injected-bugs = []",
        "node: planted-bugs = [\"sojourn_model/injected-bugs\"]",
        "sim-tests: planted-bugs = [\"sojourn_node/planted-bugs\"]",
    ];
    assert_eq!(mentions, allowed);
}

#[test]
fn every_injected_bug_has_a_recorded_plan() {
    // This build has no `InjectedBug`, so take the names from the rows of its table: `Variant "name" "description",`.
    let rows = include_str!("../../../node/model/src/bug_injection.rs")
        .lines()
        .filter(|line| line.ends_with(".\","));
    let mut bugs: Vec<&str> = rows.map(|row| row.split('"').nth(1).unwrap()).collect();
    bugs.sort_unstable();
    let plans: toml::Table = include_str!("../../detecting-plans.toml").parse().unwrap();
    assert_eq!(plans.keys().collect::<Vec<_>>(), bugs);
    for scenario in plans.values().filter_map(|plan| plan.get("scenario")) {
        sojourn_sim::internal::scenarios::find_scenario(scenario.as_str().unwrap()).unwrap();
    }
}
