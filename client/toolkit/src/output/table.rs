//! Renders text tables with aligned columns.

use super::escape::escape_for_terminal;

/// A text table whose columns are as wide as their widest cell. Cells are escaped, so each row is exactly one
/// line.
#[derive(Debug, Default)]
pub struct Table {
    rows: Vec<Vec<String>>,
}

impl Table {
    /// Creates a table with the given column headings.
    pub fn new<const N: usize>(headings: [&str; N]) -> Self {
        Self { rows: vec![headings.iter().map(|heading| (*heading).to_owned()).collect()] }
    }

    /// Appends a row, escaping control characters in its cells.
    pub fn add_row<const N: usize>(&mut self, cells: [String; N]) {
        self.rows.push(cells.iter().map(|cell| escape_for_terminal(cell).into_owned()).collect());
    }

    /// Renders the table as lines without trailing spaces.
    pub fn render(&self) -> Vec<String> {
        let columns = self.rows.iter().map(Vec::len).max().unwrap_or(0);
        let widths: Vec<usize> = (0..columns).map(|column| self.column_width(column)).collect();
        self.rows.iter().map(|row| render_row(row, &widths)).collect()
    }

    fn column_width(&self, column: usize) -> usize {
        self.rows.iter().filter_map(|row| row.get(column)).map(|cell| cell.chars().count()).max().unwrap_or(0)
    }
}

fn render_row(row: &[String], widths: &[usize]) -> String {
    let mut line = String::new();
    for (cell, width) in row.iter().zip(widths) {
        line.push_str(cell);
        let padding = width.saturating_sub(cell.chars().count()) + 2;
        line.extend(std::iter::repeat_n(' ', padding));
    }
    line.trim_end().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_as_wide_as_their_widest_cell() {
        let mut table = Table::new(["node", "region"]);
        table.add_row(["eu-1".into(), "eu".into()]);
        table.add_row(["a-long-name".into(), "us".into()]);
        assert_eq!(table.render(), ["node         region", "eu-1         eu", "a-long-name  us"]);
    }

    #[test]
    fn escapes_control_characters_and_newlines_in_cells() {
        let mut table = Table::new(["name"]);
        table.add_row(["a\u{1b}[2J\nb".into()]);
        assert_eq!(table.render(), ["name", r"a\u{1b}[2J\nb"]);
    }

    #[test]
    fn width_counts_characters_not_bytes() {
        let mut table = Table::new(["ok", "x"]);
        table.add_row(["✓✓✓".into(), "y".into()]);
        assert_eq!(table.render(), ["ok   x", "✓✓✓  y"]);
    }
}
