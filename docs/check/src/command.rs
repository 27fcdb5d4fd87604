//! Extracts shell commands from the documentation, and checks that they parse.

use clap::error::ErrorKind;

use crate::shell;
use crate::{Error, Page, pages};

/// The project's binaries. Each has a test that checks its documented commands.
pub const PROGRAMS: [&str; 3] = ["sojourn", "sojournd", "sojourn-sim"];

/// A shell command that appears in the documentation.
#[derive(Debug)]
pub struct Command {
    /// The location of the command's code block or inline code, as `path:line`.
    pub place: String,
    /// The program name without its directory, followed by the arguments.
    pub words: Vec<String>,
    /// Whether the command is inline code in a sentence, where required arguments may be omitted.
    pub is_mention: bool,
    /// Whether `.ci/readme-examples` executes the command.
    pub is_played: bool,
}

/// Returns the commands in the shell code blocks of all pages.
///
/// # Errors
/// Fails if a page cannot be read, or if a code block uses unsupported shell syntax.
pub fn commands() -> Result<Vec<Command>, Error> {
    let mut commands = Vec::new();
    for block in pages()?.iter().flat_map(Page::blocks) {
        if !matches!(block.language.as_str(), "sh" | "bash" | "shell" | "console") {
            continue;
        }
        let of_block = shell::commands(&block.text);
        let of_block = of_block.map_err(|problem| Error::Block { place: block.place.clone(), problem })?;
        let command = |words| Command {
            place: block.place.clone(),
            words: without_cargo(words),
            is_mention: false,
            is_played: block.is_played,
        };
        commands.extend(of_block.into_iter().map(command));
    }
    Ok(commands)
}

/// Checks that `parser` accepts every documented invocation of its program, including those in inline code.
/// Returns the number of commands checked.
///
/// # Errors
/// Fails if a command does not parse, or for the same reasons as [`documented_commands`].
pub fn check_commands(parser: &clap::Command) -> Result<usize, Error> {
    let mut found = commands()?;
    for (place, text) in pages()?.iter().flat_map(Page::inline_code) {
        // Most inline code is not a shell command, so ignore text that does not parse as one.
        let of_text = shell::commands(&text).unwrap_or_default();
        let mention = |words| Command { place: place.clone(), words, is_mention: true, is_played: false };
        found.extend(of_text.into_iter().map(mention));
    }
    found.retain(|command| command.words.first().is_some_and(|first| first == parser.get_name()));
    let problems: Vec<String> = found.iter().filter_map(|command| problem(parser, command)).collect();
    if problems.is_empty() { Ok(found.len()) } else { Err(Error::Commands(problems.join("\n"))) }
}

fn problem(parser: &clap::Command, command: &Command) -> Option<String> {
    let error = parser.clone().try_get_matches_from(&command.words).err()?;
    let is_short = matches!(
        error.kind(),
        ErrorKind::MissingRequiredArgument
            | ErrorKind::MissingSubcommand
            | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
    );
    // clap reports `--help` and `--version` as errors that print to standard output. Those commands are
    // valid.
    let is_fine = !error.use_stderr() || command.is_mention && is_short;
    (!is_fine).then(|| format!("{}: {}: {error}", command.place, command.words.join(" ")))
}

/// Rewrites `cargo run --bin NAME -- ARGUMENTS` as `NAME ARGUMENTS`. Returns other commands unchanged.
fn without_cargo(words: Vec<String>) -> Vec<String> {
    if words.first().is_none_or(|first| first != "cargo") || words.get(1).is_none_or(|second| second != "run")
    {
        return words;
    }
    let Some(program) = words.iter().skip_while(|word| *word != "--bin").nth(1) else { return words };
    let arguments = words.iter().skip_while(|word| *word != "--").skip(1);
    std::iter::once(program).chain(arguments).cloned().collect()
}
