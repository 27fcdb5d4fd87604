//! Prints lines and tables to standard output and standard error.

use std::io::{self, Write};

/// Prints a line of a command's result to standard output.
pub(crate) fn print_line(text: impl AsRef<str>) {
    write_line(&mut io::stdout().lock(), text.as_ref());
}

/// Prints several lines of a command's result to standard output.
pub(crate) fn print_lines(lines: impl IntoIterator<Item = String>) {
    lines.into_iter().for_each(print_line);
}

/// Prints a progress or error message to standard error.
pub(crate) fn print_diagnostic(text: impl AsRef<str>) {
    write_line(&mut io::stderr().lock(), text.as_ref());
}

fn write_line(out: &mut impl Write, text: &str) {
    // Ignore write errors: the reader may have closed the pipe, as `| head` does.
    let _ = writeln!(out, "{text}");
}

/// A text table in which each column is as wide as its widest cell.
#[derive(Debug)]
pub(crate) struct Table {
    rows: Vec<Vec<String>>,
}

impl Table {
    /// Creates a table that has only a header row.
    pub(crate) fn new<const N: usize>(headings: [&str; N]) -> Self {
        Self { rows: vec![headings.map(str::to_owned).into()] }
    }

    /// Appends a row below the existing rows.
    pub(crate) fn add_row<const N: usize>(&mut self, cells: [String; N]) {
        self.rows.push(cells.into());
    }

    /// Renders the table as aligned lines without trailing spaces.
    pub(crate) fn render(&self) -> Vec<String> {
        let columns = self.rows.iter().map(Vec::len).max().unwrap_or(0);
        let width = |column: usize| {
            self.rows.iter().filter_map(|row| row.get(column)).map(|cell| cell.chars().count()).max()
        };
        let widths: Vec<usize> = (0..columns).map(|column| width(column).unwrap_or(0)).collect();
        let padded = |row: &Vec<String>| {
            let cells = row.iter().zip(&widths).map(|(cell, width)| format!("{cell:<width$}  "));
            cells.collect::<String>().trim_end().to_owned()
        };
        self.rows.iter().map(padded).collect()
    }

    /// Renders the table as lines of Markdown.
    #[cfg(any(test, feature = "planted-bugs"))]
    pub(crate) fn render_markdown(&self) -> Vec<String> {
        let line = |row: &Vec<String>| format!("| {} |", row.join(" | "));
        let mut lines: Vec<String> = self.rows.iter().map(line).collect();
        let columns = self.rows.first().map_or(0, Vec::len);
        lines.insert(1, format!("|{}", "---|".repeat(columns)));
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn example_table() -> Table {
        let mut table = Table::new(["plant", "seeds"]);
        table.add_row(["a-long-name".into(), "7".into()]);
        table
    }

    #[test]
    fn columns_are_as_wide_as_their_widest_cell() {
        assert_eq!(example_table().render(), ["plant        seeds", "a-long-name  7"]);
    }

    #[test]
    fn renders_markdown_table() {
        assert_eq!(
            example_table().render_markdown(),
            ["| plant | seeds |", "|---|---|", "| a-long-name | 7 |"]
        );
    }
}
