//! Checks that injected bugs are compiled only into builds that request them.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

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
