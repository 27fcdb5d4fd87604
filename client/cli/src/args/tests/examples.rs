//! Checks that the example commands in the help and the documentation parse.

use clap::{ArgMatches, Command, CommandFactory};

use crate::args::Cli;

#[test]
fn every_command_has_valid_help_examples() {
    let mut checked = Vec::new();
    check_help_examples(&Cli::command(), &[], &mut checked);
    for leaf in ["demo", "link cut", "session receipt", "principal end", "policy set", "namespace key"] {
        assert!(checked.iter().any(|path| path == leaf), "{leaf} was not checked: {checked:?}");
    }
}

#[test]
fn documented_commands_parse() {
    let checked = sojourn_docs::check_commands(&Cli::command()).unwrap_or_else(|error| panic!("{error}"));
    assert!(checked > 50, "only {checked} commands were found");
}

fn check_help_examples(command: &Command, path: &[&str], checked: &mut Vec<String>) {
    let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    let examples: Vec<&str> = help.lines().filter_map(extract_example).collect();
    let name = path.join(" ");
    assert!(
        !examples.is_empty() && help.contains("Example"),
        "the help for {name:?} must include an example"
    );
    for example in examples {
        let matches = Cli::command().try_get_matches_from(split_shell_words(example));
        let matches =
            matches.unwrap_or_else(|error| panic!("invalid example for {name:?}: {example}\n{error}"));
        let example_path = subcommand_path(&matches);
        assert!(example_path.starts_with(path), "{example:?} must not appear in the help for {name:?}");
    }
    for subcommand in command.get_subcommands().filter(|subcommand| !subcommand.is_hide_set()) {
        check_help_examples(subcommand, &[path, &[subcommand.get_name()]].concat(), checked);
    }
    checked.push(name);
}

/// Extracts the `sojourn` command from a line of help text. Strips shell pipes, redirections and any trailing
/// explanation.
fn extract_example(line: &str) -> Option<&str> {
    let line = line.strip_prefix("  ").filter(|line| !line.starts_with(' '))?;
    let line = line.rsplit_once("| sojourn ").map_or(line, |(before, _)| &line[before.len() + 2..]);
    let ends = ["  ", " | ", " > "].into_iter().filter_map(|end| line.find(end));
    Some(&line[..ends.min().unwrap_or(line.len())]).filter(|line| line.starts_with("sojourn "))
}

/// Splits an example into arguments as a shell would. Assumes that quoted text contains no spaces.
fn split_shell_words(example: &str) -> impl Iterator<Item = String> {
    example.split_whitespace().map(|word| word.replace('\'', ""))
}

fn subcommand_path(mut matches: &ArgMatches) -> Vec<&str> {
    let mut path = Vec::new();
    while let Some((name, sub_matches)) = matches.subcommand() {
        path.push(name);
        matches = sub_matches;
    }
    path
}
