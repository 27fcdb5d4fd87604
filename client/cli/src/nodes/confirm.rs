//! Asks the operator to confirm a membership change.

use std::io::{self, IsTerminal, Write};

use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::Output;

use crate::args::MembershipChangeFlags;

/// Prompts for confirmation unless `--yes` is set. Fails if the user declines, or if prompting is impossible
/// because of JSON output or a missing terminal.
pub(super) async fn require_confirmation(
    question: &str,
    flags: &MembershipChangeFlags,
    output: &Output,
) -> Result<(), CliError> {
    if flags.yes {
        return Ok(());
    }
    if output.is_json() || !io::stdin().is_terminal() {
        return Err(CliError::Usage(
            "cannot prompt for confirmation: add --yes to apply the change, or --dry-run to preview it"
                .to_owned(),
        ));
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
