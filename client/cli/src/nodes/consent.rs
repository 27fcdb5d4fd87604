//! Asking before a change is made.

use std::io::{self, IsTerminal, Write};

use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::Output;

use crate::args::ChangeFlags;

/// Goes on with `--yes`, or once somebody at a terminal has agreed.
pub(super) async fn consent(question: &str, flags: &ChangeFlags, output: &Output) -> Result<(), CliError> {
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
    // Reading waits, and Ctrl-C must still end the command.
    let answer = tokio::task::spawn_blocking(move || {
        let mut answer = String::new();
        io::stderr().write_all(text.as_bytes()).and_then(|()| io::stdin().read_line(&mut answer))?;
        Ok::<_, io::Error>(answer)
    });
    let answer = answer.await.unwrap_or_else(|error| Err(io::Error::other(error)));
    let answer = answer.map_err(|error| CliError::io("cannot read the confirmation", error))?;
    if matches!(answer.trim().to_lowercase().as_str(), "y" | "yes") {
        Ok(())
    } else {
        Err(CliError::Failed("canceled; nothing was changed".to_owned()))
    }
}
