//! Asks the operator a question.

use std::io::{self, IsTerminal, Write};

use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::{Format, Output, escape_for_terminal};

/// Returns whether somebody can both see a question and answer it.
pub(super) fn is_at_terminal() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

/// Prints a line next to the question, whatever the output format is.
pub(super) fn show(line: &str) {
    Output::new(Format::Human).print_note(line);
}

/// Prompts for confirmation. Fails if the user declines, or if prompting is impossible because of JSON output or
/// a missing terminal. The error then suggests `alternative`.
pub(crate) async fn require_confirmation(
    question: &str,
    alternative: &str,
    output: &Output,
) -> Result<(), CliError> {
    if output.is_json() || !io::stdin().is_terminal() {
        return Err(CliError::Usage(format!("cannot prompt for confirmation: {alternative}")));
    }
    ask(question).await
}

/// Fails unless the answer is yes.
pub(super) async fn ask(question: &str) -> Result<(), CliError> {
    let text = format!("{} [y/N] ", escape_for_terminal(question));
    // Reading standard input blocks, so do it on another thread. Ctrl-C must still end the command.
    let answer = tokio::task::spawn_blocking(move || {
        let mut answer = String::new();
        io::stderr().write_all(text.as_bytes()).and_then(|()| io::stdin().read_line(&mut answer))?;
        Ok::<_, io::Error>(answer)
    });
    let answer = answer.await.unwrap_or_else(|error| Err(io::Error::other(error)));
    let answer = answer.map_err(|error| CliError::from_io_error("cannot read the confirmation", error))?;
    if !answer.ends_with('\n') {
        // Ctrl-D leaves the cursor behind the question.
        show("");
    }
    if matches!(answer.trim().to_lowercase().as_str(), "y" | "yes") {
        Ok(())
    } else {
        Err(CliError::Other("canceled; nothing was changed".to_owned()))
    }
}
