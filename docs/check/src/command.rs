//! Extracts shell commands from the documentation, and checks that they parse.

use clap::error::ErrorKind;

use crate::{Error, Page, read_all_pages, shell};

/// The project's binaries. Each has a test that checks its documented commands.
pub const PROGRAMS: [&str; 3] = ["sojourn", "sojournd", "sojourn-sim"];

/// A shell command that appears in the documentation.
#[derive(Debug)]
pub struct Command {
    /// The location of the command's code block or inline code, as `path:line`.
    pub location: String,
    /// The program name without its directory, followed by the arguments.
    pub words: Vec<String>,
    /// Whether the command is inline code in a sentence, where required arguments may be omitted.
    pub is_inline: bool,
    /// Whether `tests/examples` executes the command.
    pub is_run_in_ci: bool,
}

/// Returns the commands in the shell code blocks of all pages.
///
/// # Errors
/// Fails if a page cannot be read, or if a code block uses unsupported shell syntax.
pub fn documented_commands() -> Result<Vec<Command>, Error> {
    let mut commands = Vec::new();
    for block in read_all_pages()?.iter().flat_map(Page::code_blocks) {
        if !matches!(block.language.as_str(), "sh" | "bash" | "shell" | "console") {
            continue;
        }
        let block_commands = shell::parse_commands(&block.text);
        let block_commands =
            block_commands.map_err(|problem| Error::Block { location: block.location.clone(), problem })?;
        let command = |words| Command {
            location: block.location.clone(),
            words: unwrap_cargo_run(words),
            is_inline: false,
            is_run_in_ci: block.is_run_in_ci,
        };
        commands.extend(block_commands.into_iter().map(command));
    }
    Ok(commands)
}

/// Checks that `parser` accepts every documented invocation of its program, including those in inline code.
/// Returns the number of commands checked.
///
/// # Errors
/// Fails if a command does not parse, or for the same reasons as [`documented_commands`].
pub fn check_commands(parser: &clap::Command) -> Result<usize, Error> {
    let mut invocations = documented_commands()?;
    for (place, text) in read_all_pages()?.iter().flat_map(Page::inline_code) {
        // Most inline code is not a shell command, so ignore text that does not parse as one.
        let inline_commands = shell::parse_commands(&text).unwrap_or_default();
        let mention =
            |words| Command { location: place.clone(), words, is_inline: true, is_run_in_ci: false };
        invocations.extend(inline_commands.into_iter().map(mention));
    }
    invocations.retain(|command| command.words.first().is_some_and(|first| first == parser.get_name()));
    let problems: Vec<String> =
        invocations.iter().filter_map(|command| describe_parse_error(parser, command)).collect();
    if problems.is_empty() { Ok(invocations.len()) } else { Err(Error::InvalidCommands(problems.join("\n"))) }
}

fn describe_parse_error(parser: &clap::Command, command: &Command) -> Option<String> {
    let error = parser.clone().try_get_matches_from(&command.words).err()?;
    let is_incomplete = matches!(
        error.kind(),
        ErrorKind::MissingRequiredArgument
            | ErrorKind::MissingSubcommand
            | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
    );
    // clap reports `--help` and `--version` as errors that print to standard output. Those commands are
    // valid.
    let is_acceptable = !error.use_stderr() || command.is_inline && is_incomplete;
    (!is_acceptable).then(|| format!("{}: {}: {error}", command.location, command.words.join(" ")))
}

/// Rewrites `cargo run --bin NAME -- ARGUMENTS` as `NAME ARGUMENTS`. Returns other commands unchanged.
fn unwrap_cargo_run(words: Vec<String>) -> Vec<String> {
    if words.first().is_none_or(|first| first != "cargo") || words.get(1).is_none_or(|second| second != "run")
    {
        return words;
    }
    let Some(program) = words.iter().skip_while(|word| *word != "--bin").nth(1) else { return words };
    let arguments = words.iter().skip_while(|word| *word != "--").skip(1);
    std::iter::once(program).chain(arguments).cloned().collect()
}
