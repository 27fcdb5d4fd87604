//! Generates the CLI reference from the help, and checks that the page is current.

use std::fmt::Write;

use clap::{Arg, Command};
use sojourn_toolkit::args::access::CLUSTER_SELECTION_HEADING;

use crate::args::build_cli_parser;
use crate::args::help::COMMANDS_BY_HELP_HEADING;

const REFERENCE_PAGE_PATH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/cli.md");
const GENERATED_SECTION_MARKER: &str = "<!-- Generated from the help. To update: UPDATE_DOCS=1 cargo test --workspace --bin sojourn reference -->\n";

#[test]
fn the_cli_reference_matches_the_help() {
    let page = std::fs::read_to_string(REFERENCE_PAGE_PATH).unwrap();
    let (introduction, _) = page.split_once(GENERATED_SECTION_MARKER).unwrap();
    let current = format!("{introduction}{GENERATED_SECTION_MARKER}{}", generate_reference());
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(REFERENCE_PAGE_PATH, current).unwrap();
    } else {
        assert!(page == current, "docs/reference/cli.md is out of date: {GENERATED_SECTION_MARKER}");
    }
}

fn generate_reference() -> String {
    let mut root = build_cli_parser().disable_help_subcommand(true);
    root.build();
    let mut text = "\n## Commands\n\n| Task | Commands |\n|---|---|\n".to_owned();
    for (heading, names) in COMMANDS_BY_HELP_HEADING {
        let links: Vec<String> = names.iter().map(|name| format!("[{name}](#sojourn-{name})")).collect();
        writeln!(text, "| {heading} | {} |", links.join(", ")).unwrap();
    }
    text.push_str("| Server | [sojournd](#sojournd) |\n");
    for name in COMMANDS_BY_HELP_HEADING.iter().flat_map(|(_, names)| *names) {
        write_command_section(
            &mut text,
            root.find_subcommand(name).unwrap(),
            &root,
            &format!("sojourn {name}"),
        );
    }
    let mut server = sojourn_node::daemon::command();
    server.build();
    write_command_section(&mut text, &server, &root, "sojournd");
    text
}

fn write_command_section(text: &mut String, command: &Command, parent: &Command, path: &str) {
    let level = if path.split(' ').count() > 2 { "###" } else { "##" };
    let about = command.get_long_about().or(command.get_about()).unwrap().to_string();
    writeln!(text, "\n{level} {path}\n\n{}.", about.trim_end_matches('.')).unwrap();
    if !command.has_subcommands() {
        writeln!(text, "\n```text\n{}\n```", command.clone().render_usage()).unwrap();
    }

    // Inherited options are described where they are defined.
    let is_inherited =
        |arg: &Arg| arg.is_global_set() && parent.get_arguments().any(|it| it.get_id() == arg.get_id());
    let is_common = |arg: &Arg| {
        arg.get_help_heading() == Some(CLUSTER_SELECTION_HEADING)
            || ["help", "version"].contains(&arg.get_id().as_str())
    };
    let documented_args =
        command.get_arguments().filter(|arg| !arg.is_hide_set() && !is_inherited(arg) && !is_common(arg));
    let rows: String = documented_args
        .map(|arg| format!("| `{}` | {} |\n", format_arg_name(arg), format_arg_description(arg)))
        .collect();
    if !rows.is_empty() {
        write!(text, "\n| Argument | Description |\n|---|---|\n{rows}").unwrap();
    }
    if let Some(examples) = command.get_after_help() {
        writeln!(text, "\n```text\n{examples}\n```").unwrap();
    }
    for subcommand in command.get_subcommands().filter(|it| !it.is_hide_set() && it.get_name() != "help") {
        write_command_section(text, subcommand, command, &format!("{path} {}", subcommand.get_name()));
    }
}

/// Formats an argument's name for the table. Strips the brackets of a positional argument, because the usage
/// line already shows whether it is optional.
fn format_arg_name(arg: &Arg) -> String {
    let name = arg.to_string();
    if arg.is_positional() { name.replace(['<', '>', '[', ']'], "") } else { name }
}

fn format_arg_description(arg: &Arg) -> String {
    let help = arg.get_long_help().or(arg.get_help()).unwrap().to_string();
    let mut text = format!("{}.", help.trim_end_matches('.'));
    if arg.get_action().takes_values() {
        let defaults: Vec<_> = arg.get_default_values().iter().map(|value| value.to_string_lossy()).collect();
        if !defaults.is_empty() && !arg.is_hide_default_value_set() {
            write!(text, " Default: `{}`.", defaults.join(",")).unwrap();
        }
        for value in arg.get_possible_values().iter().filter(|value| !value.is_hide_set()) {
            let help = value.get_help().map(|help| format!(": {help}")).unwrap_or_default();
            write!(text, "<br>`{}`{help}", value.get_name()).unwrap();
        }
    }
    text.replace('\n', " ").replace('|', "\\|")
}
