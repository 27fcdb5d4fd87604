//! Tests for the layout of the `--help` output.

use std::collections::BTreeSet;

use clap::FromArgMatches;

use crate::args::help::COMMANDS_BY_HELP_HEADING;
use crate::args::{Cli, build_cli_parser};

fn render_help(path: &str) -> String {
    let words = ["sojourn"].into_iter().chain(path.split_whitespace()).chain(["--help"]);
    build_cli_parser().try_get_matches_from(words).unwrap_err().to_string()
}

#[test]
fn help_lists_each_command_once_within_80_columns() {
    let command = build_cli_parser();
    let visible = command.get_subcommands().filter(|it| !it.is_hide_set()).map(clap::Command::get_name);
    let mut grouped: Vec<&str> =
        COMMANDS_BY_HELP_HEADING.iter().flat_map(|(_, names)| names.iter().copied()).collect();
    grouped.sort_unstable();
    assert_eq!(grouped, Vec::from_iter(visible.collect::<BTreeSet<_>>()));

    let help = render_help("");
    let (commands, _) = help.split_once("Options:").unwrap();
    assert!(commands.contains("Monitoring:\n  status "), "{help}");
    assert!(commands.lines().all(|line| line.chars().count() <= 80), "{help}");
}

#[test]
fn cluster_flags_are_shown_where_they_apply_and_accepted_everywhere() {
    let shown = |path| ["--data <", "--endpoints <"].map(|flag| render_help(path).contains(flag));
    assert_eq!(shown("session get"), [true, true]);
    assert_eq!(shown("node drain"), [true, true]);
    assert_eq!(shown("link cut"), [true, false]);
    assert_eq!(shown("context add"), [false, true]);
    for offline in ["size", "audit verify", "namespace key", "context list"] {
        assert_eq!(shown(offline), [false, false], "{offline}");
    }
    for line in
        ["sojourn --data there link list", "sojourn link list --data there", "sojourn demo --data there"]
    {
        let cli = Cli::from_arg_matches(&build_cli_parser().get_matches_from(line.split(' '))).unwrap();
        assert_eq!(cli.cluster_selection.data.unwrap().to_str(), Some("there"), "{line}");
    }
}
