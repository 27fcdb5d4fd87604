//! A terminal spinner that shows the current step of a long-running command.

use std::time::Duration;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

use crate::output::Output;

const REDRAW_INTERVAL: Duration = Duration::from_millis(200);

/// A one-line progress spinner. It is hidden when the output is not interactive.
pub struct ProgressSpinner(ProgressBar);

impl ProgressSpinner {
    /// Starts the spinner, which is cleared again on drop.
    pub fn new(output: &Output) -> Self {
        let bar = ProgressBar::new_spinner();
        if !output.is_interactive() {
            bar.set_draw_target(ProgressDrawTarget::hidden());
        }
        if let Ok(style) = ProgressStyle::with_template("{spinner} [{elapsed}] {msg}") {
            bar.set_style(style);
        }
        bar.enable_steady_tick(REDRAW_INTERVAL);
        Self(bar)
    }

    /// Shows `text` next to the spinner, replacing the previous message.
    pub fn set_message(&self, text: impl Into<String>) {
        self.0.set_message(text.into());
    }
}

impl Drop for ProgressSpinner {
    fn drop(&mut self) {
        self.0.finish_and_clear();
    }
}
