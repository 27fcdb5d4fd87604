//! What is printed: text for people, or one JSON document for programs.
//!
//! People read on terminals, so nothing that a user or an application wrote reaches one as it
//! is: every line, note, table and error goes through [`plain`].

mod plain;
mod table;

use std::io::{self, IsTerminal, Write};

use clap::ValueEnum;
use serde::Serialize;

pub use self::plain::plain;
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

/// The one way to print.
#[derive(Clone, Debug)]
pub struct Output {
    format: Format,
}

impl Output {
    /// Prints in this format.
    pub fn new(format: Format) -> Self {
        Self { format }
    }

    /// Whether a program reads the output.
    pub fn is_json(&self) -> bool {
        self.format == Format::Json
    }

    /// Whether a person watches a terminal.
    pub fn is_interactive(&self) -> bool {
        !self.is_json() && io::stdout().is_terminal()
    }

    /// A line for people; nothing in JSON. It stays one line.
    pub fn line(&self, text: impl AsRef<str>) {
        if !self.is_json() {
            print(&mut io::stdout().lock(), &plain(text.as_ref()));
        }
    }

    /// A table for people; nothing in JSON.
    pub fn table(&self, table: &Table) {
        for row in table.render() {
            self.line(row);
        }
    }

    /// One JSON document for programs; nothing for people.
    pub fn json(&self, value: &impl Serialize) {
        if self.is_json() {
            let text = serde_json::to_string_pretty(value).unwrap_or_default();
            print(&mut io::stdout().lock(), &text);
        }
    }

    /// One JSON document on one line, for output that goes on.
    pub fn json_line(&self, value: &impl Serialize) {
        if self.is_json() {
            let text = serde_json::to_string(value).unwrap_or_default();
            print(&mut io::stdout().lock(), &text);
        }
    }

    /// Bytes as they are, in either format.
    pub fn raw(&self, bytes: &[u8]) {
        let mut out = io::stdout().lock();
        // A reader that went away (`| head`) is no error of this command.
        let _ = out.write_all(bytes).and_then(|()| out.flush());
    }

    /// A note beside the result, on standard error.
    pub fn note(&self, text: impl AsRef<str>) {
        if !self.is_json() {
            print(&mut io::stderr().lock(), &plain(text.as_ref()));
        }
    }

    /// Why the command failed, on standard error.
    pub fn error(&self, error: &CliError) {
        let text = if self.is_json() {
            error.to_json().to_string()
        } else if let CliError::Partial(partial) = error {
            let id = partial.new_id.as_ref().map(|id| format!("; the session ID is {}", id.reveal()));
            format!("partial success: {error}{}", id.unwrap_or_default())
        } else if let CliError::Pending(_) = error {
            error.to_string()
        } else {
            format!("error: {error}")
        };
        // A partial result names no address, and its session ID must stay intact.
        let text =
            if matches!(error, CliError::Partial(_)) { text } else { sojourn_net::hide_credentials(&text) };
        // The end of a node's log may follow: the lines are the command's own.
        text.lines().for_each(|line| print(&mut io::stderr().lock(), &plain(line)));
    }
}

fn print(out: &mut impl Write, text: &str) {
    // A reader that went away (`| head`) is no error of this command.
    let _ = writeln!(out, "{text}");
}

/// Bytes for people: 1536 is "1.5 KiB".
pub fn human_bytes(bytes: u64) -> String {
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
    fn bytes_are_readable() {
        assert_eq!(human_bytes(0), "0 B");
        assert_eq!(human_bytes(1023), "1023 B");
        assert_eq!(human_bytes(1536), "1.5 KiB");
        assert_eq!(human_bytes(5 * 1024 * 1024), "5.0 MiB");
    }
}
