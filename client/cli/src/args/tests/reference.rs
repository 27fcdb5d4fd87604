//! Generates the CLI reference from the help, and checks that the page is current.

use std::collections::BTreeMap;
use std::fmt::Write;

use clap::{Arg, Command};
use sojourn_toolkit::args::access::CLUSTER_SELECTION_HEADING;

use crate::args::build_cli_parser;
use crate::args::help::COMMANDS_BY_HELP_HEADING;

const REFERENCE_PAGE_PATH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/cli.md");
const GENERATED_SECTION_MARKER: &str = "<!-- Generated from the help. To update: UPDATE_DOCS=1 cargo test --workspace --bin sojourn reference -->\n";

/// An option that is identical in at least this many commands is described once, under "Shared options".
const SHARED_OPTION_USES_MIN: usize = 5;

/// A command, with the arguments that its section of the page covers.
struct Section {
    path: String,
    command: Command,
    arguments: Vec<Argument>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Argument {
    name: String,
    description: String,
}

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
    let mut sections = Vec::new();
    for name in COMMANDS_BY_HELP_HEADING.iter().flat_map(|(_, names)| *names) {
        let command = root.find_subcommand(name).unwrap();
        collect_sections(&mut sections, command, &root, &format!("sojourn {name}"));
    }
    let mut server = sojourn_node::daemon::command();
    server.build();
    collect_sections(&mut sections, &server, &root, "sojournd");

    let shared_options = find_shared_options(&sections);
    text.push_str("\n## Shared options\n\nEach command lists which of these it accepts.\n");
    write_argument_table(&mut text, &shared_options);
    for section in &sections {
        write_section(&mut text, section, &shared_options);
    }
    text
}

fn collect_sections(sections: &mut Vec<Section>, command: &Command, parent: &Command, path: &str) {
    // Inherited options are described where they are defined.
    let is_inherited =
        |arg: &Arg| arg.is_global_set() && parent.get_arguments().any(|it| it.get_id() == arg.get_id());
    let is_common = |arg: &Arg| {
        arg.get_help_heading() == Some(CLUSTER_SELECTION_HEADING)
            || ["help", "version"].contains(&arg.get_id().as_str())
    };
    let documented_args =
        command.get_arguments().filter(|arg| !arg.is_hide_set() && !is_inherited(arg) && !is_common(arg));
    let arguments = documented_args
        .map(|arg| Argument { name: format_arg_name(arg), description: format_arg_description(arg) })
        .collect();
    sections.push(Section { path: path.to_owned(), command: command.clone(), arguments });
    for subcommand in command.get_subcommands().filter(|it| !it.is_hide_set() && it.get_name() != "help") {
        collect_sections(sections, subcommand, command, &format!("{path} {}", subcommand.get_name()));
    }
}

fn find_shared_options(sections: &[Section]) -> Vec<&Argument> {
    let mut uses: BTreeMap<&Argument, usize> = BTreeMap::new();
    for argument in sections.iter().flat_map(|section| &section.arguments) {
        *uses.entry(argument).or_default() += 1;
    }
    uses.retain(|argument, count| argument.name.starts_with('-') && *count >= SHARED_OPTION_USES_MIN);
    uses.into_keys().collect()
}

fn write_section(text: &mut String, section: &Section, shared_options: &[&Argument]) {
    let Section { path, command, arguments } = section;
    let level = if path.split(' ').count() > 2 { "###" } else { "##" };
    let about = command.get_long_about().or(command.get_about()).unwrap().to_string();
    writeln!(text, "\n{level} {path}\n\n{}.", about.trim_end_matches('.')).unwrap();
    if !command.has_subcommands() {
        writeln!(text, "\n```text\n{}\n```", command.clone().render_usage()).unwrap();
    }

    let (shared, own): (Vec<&Argument>, Vec<&Argument>) =
        arguments.iter().partition(|argument| shared_options.contains(argument));
    write_argument_table(text, &own);
    if !shared.is_empty() {
        let names: Vec<String> = shared.iter().map(|option| format!("`{}`", option.name)).collect();
        writeln!(text, "\n[Shared options](#shared-options): {}.", names.join(", ")).unwrap();
    }

    let Some(after_help) = command.get_after_help().map(ToString::to_string) else { return };
    if !command.has_subcommands() {
        writeln!(text, "\n```text\n{after_help}\n```").unwrap();
    } else if let Some((_examples, notes)) = after_help.split_once("\n\n") {
        // The subcommands follow with their own examples.
        writeln!(text, "\n```text\n{notes}\n```").unwrap();
    }
}

fn write_argument_table(text: &mut String, arguments: &[&Argument]) {
    if !arguments.is_empty() {
        text.push_str("\n| Argument | Description |\n|---|---|\n");
    }
    for argument in arguments {
        // A pipe would end the cell, even inside a code span.
        writeln!(text, "| `{}` | {} |", argument.name.replace('|', "\\|"), argument.description).unwrap();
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
