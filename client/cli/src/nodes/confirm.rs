//! Asks the operator to confirm a change to the cluster.

use std::io::{self, IsTerminal, Write};

use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::Output;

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
    let text = format!("{question} [y/N] ");
    // Reading standard input blocks, so do it on another thread. Ctrl-C must still end the command.
    let answer = tokio::task::spawn_blocking(move || {
        let mut answer = String::new();
        io::stderr().write_all(text.as_bytes()).and_then(|()| io::stdin().read_line(&mut answer))?;
        Ok::<_, io::Error>(answer)
    });
    let answer = answer.await.unwrap_or_else(|error| Err(io::Error::other(error)));
    let answer = answer.map_err(|error| CliError::from_io_error("cannot read the confirmation", error))?;
    if matches!(answer.trim().to_lowercase().as_str(), "y" | "yes") {
        Ok(())
    } else {
        Err(CliError::Other("canceled; nothing was changed".to_owned()))
    }
}
