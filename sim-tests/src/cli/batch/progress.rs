//! Shows the progress of a long command, as a progress bar on a terminal and as periodic lines otherwise.

use std::io::{self, IsTerminal};
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressStyle};

use crate::cli::{host, output};

/// How often a line of progress text is printed when no progress bar is shown.
const PROGRESS_LINE_INTERVAL: Duration = Duration::from_secs(10);

/// A progress display on standard error. It is a progress bar on a terminal, and otherwise prints a line of
/// text periodically.
pub(crate) struct ProgressDisplay {
    bar: Option<ProgressBar>,
    item_name: &'static str,
    total_item_count: Option<u64>,
    started_at: Instant,
    last_printed_at: Instant,
}

impl ProgressDisplay {
    /// Starts a display that counts completed items. `item_name` is their plural name, such as "seeds". If
    /// `plain` is true, it prints lines of text instead of a bar, even on a terminal.
    pub(crate) fn new(item_name: &'static str, total_item_count: Option<u64>, plain: bool) -> Self {
        let bar = (!plain && io::stderr().is_terminal()).then(|| new_progress_bar(total_item_count));
        let now = host::real_now();
        Self { bar, item_name, total_item_count, started_at: now, last_printed_at: now }
    }

    /// Returns the real time since the display was created.
    pub(crate) fn elapsed(&self) -> Duration {
        host::real_now() - self.started_at
    }

    /// Updates the number of completed items and the status text. If no progress bar is shown, prints at most
    /// one line per `PROGRESS_LINE_INTERVAL`.
    pub(crate) fn update(&mut self, done: u64, status: impl FnOnce() -> String) {
        if let Some(bar) = &self.bar {
            bar.set_position(done);
            bar.set_message(status());
            return;
        }
        let now = host::real_now();
        if now - self.last_printed_at >= PROGRESS_LINE_INTERVAL {
            self.last_printed_at = now;
            let total_suffix = self.total_item_count.map(|total| format!(" of {total}")).unwrap_or_default();
            output::print_diagnostic(format!("{done}{total_suffix} {}: {}", self.item_name, status()));
        }
    }

    /// Prints a line immediately, above the progress bar if there is one.
    pub(crate) fn print_line(&self, text: &str) {
        match &self.bar {
            Some(bar) => bar.println(text),
            None => output::print_diagnostic(text),
        }
    }
}

impl Drop for ProgressDisplay {
    fn drop(&mut self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }
}

fn new_progress_bar(total: Option<u64>) -> ProgressBar {
    let (bar, template) = match total {
        Some(total) => (ProgressBar::new(total), "[{elapsed}] {bar:24} {pos}/{len} {msg}"),
        None => (ProgressBar::no_length(), "{spinner} [{elapsed}] {pos} {msg}"),
    };
    if let Ok(style) = ProgressStyle::with_template(template) {
        bar.set_style(style);
    }
    bar
}
