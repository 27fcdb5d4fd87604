//! Prints the CLI's output, either as human-readable text or as JSON.
//!
//! Text from users or applications must never reach a terminal unescaped, so every line, note, table and
//! error passes through [`escape_for_terminal`].

mod escape;
mod table;

use std::io::{self, IsTerminal, Write};

use clap::ValueEnum;
use serde::Serialize;

pub use self::escape::escape_for_terminal;
pub use self::table::Table;
use crate::error::CliError;

/// How results are printed.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub enum Format {
    /// Human-readable text and tables.
    Human,
    /// JSON on standard output; errors are JSON on standard error.
    Json,
}

/// Prints a command's results, notes and errors in the selected format.
#[derive(Clone, Debug)]
pub struct Output {
    format: Format,
}

impl Output {
    /// Creates a printer that writes command results as text or JSON, depending on `format`.
    pub fn new(format: Format) -> Self {
        Self { format }
    }

    /// Returns whether the output format is JSON.
    pub fn is_json(&self) -> bool {
        self.format == Format::Json
    }

    /// Returns whether the output is human-readable text that goes to a terminal.
    pub fn is_interactive(&self) -> bool {
        !self.is_json() && io::stdout().is_terminal()
    }

    /// Prints one line to standard output, escaping any line breaks in `text`. Does nothing in JSON mode.
    pub fn print_line(&self, text: impl AsRef<str>) {
        if !self.is_json() {
            write_line(&mut io::stdout().lock(), &escape_for_terminal(text.as_ref()));
        }
    }

    /// Prints a table to standard output. Does nothing in JSON mode.
    pub fn print_table(&self, table: &Table) {
        for row in table.render() {
            self.print_line(row);
        }
    }

    /// Prints `value` as indented JSON. Does nothing in text mode.
    pub fn print_json(&self, value: &impl Serialize) {
        if self.is_json() {
            let text = serde_json::to_string_pretty(value).unwrap_or_default();
            write_line(&mut io::stdout().lock(), &text);
        }
    }

    /// Prints `value` as a single line of JSON, for streaming output. Does nothing in text mode.
    pub fn print_json_line(&self, value: &impl Serialize) {
        if self.is_json() {
            let text = serde_json::to_string(value).unwrap_or_default();
            write_line(&mut io::stdout().lock(), &text);
        }
    }

    /// Writes bytes to standard output without escaping control characters, in both text mode and JSON mode.
    pub fn print_unescaped(&self, bytes: &[u8]) {
        let mut out = io::stdout().lock();
        // Ignore errors: a closed pipe (`| head`) is not a failure of this command.
        let _ = out.write_all(bytes).and_then(|()| out.flush());
    }

    /// Prints an informational message to standard error. Does nothing in JSON mode.
    pub fn print_note(&self, text: impl AsRef<str>) {
        if !self.is_json() {
            write_line(&mut io::stderr().lock(), &escape_for_terminal(text.as_ref()));
        }
    }

    /// Prints an error to standard error, as text or JSON, with credentials redacted.
    pub fn print_error(&self, error: &CliError) {
        let text = if self.is_json() {
            error.to_json().to_string()
        } else if let CliError::PartialSuccess(partial) = error {
            let id = partial.new_id.as_ref().map(|id| format!("; the session ID is {}", id.reveal()));
            format!("partial success: {error}{}", id.unwrap_or_default())
        } else if let CliError::RevocationPending(_) = error {
            error.to_string()
        } else {
            format!("error: {error}")
        };
        // Do not redact a partial success: it contains no address, and its session ID must stay intact.
        let text = if matches!(error, CliError::PartialSuccess(_)) {
            text
        } else {
            sojourn_net::hide_credentials(&text)
        };
        // Keep the line breaks, which come from the command itself. The message may include the tail of a
        // node's log.
        text.lines().for_each(|line| write_line(&mut io::stderr().lock(), &escape_for_terminal(line)));
    }
}

fn write_line(out: &mut impl Write, text: &str) {
    // Ignore errors: a closed pipe (`| head`) is not a failure of this command.
    let _ = writeln!(out, "{text}");
}

/// Formats a byte count with a binary unit, such as "1.5 KiB" for 1,536.
pub fn format_byte_size(bytes: u64) -> String {
    const UNITS: [&str; 5] = ["B", "KiB", "MiB", "GiB", "TiB"];
    let mut value = bytes as f64;
    let mut unit = 0;
    while value >= 1024.0 && unit + 1 < UNITS.len() {
        value /= 1024.0;
        unit += 1;
    }
    if unit == 0 { format!("{bytes} B") } else { format!("{value:.1} {}", UNITS[unit]) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_byte_counts_with_binary_units() {
        assert_eq!(format_byte_size(0), "0 B");
        assert_eq!(format_byte_size(1023), "1023 B");
        assert_eq!(format_byte_size(1536), "1.5 KiB");
        assert_eq!(format_byte_size(5 * 1024 * 1024), "5.0 MiB");
    }
}
