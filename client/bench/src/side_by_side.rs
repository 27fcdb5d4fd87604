//! Results that compare Sojourn with its peer, Valkey or Redis, row by row.

use serde::Serialize;
use sojourn_toolkit::output::{Output, Table};

use crate::report::format_number;
use crate::tally::PERCENTILES;

/// A table of results for both systems.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct SideBySide {
    /// The heading of the table.
    pub(crate) title: String,
    /// The peer's name and version, such as `Valkey 9.1.0`.
    pub(crate) peer: String,
    /// How the results were measured, one statement per line.
    pub(crate) method: Vec<String>,
    /// The results.
    pub(crate) rows: Vec<SideBySideRow>,
}

/// One metric, measured on both systems.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct SideBySideRow {
    /// The metric's name. With the table's title, it identifies the metric for `--against`.
    pub(crate) name: String,
    unit: String,
    /// Sojourn's result.
    pub(crate) sojourn: f64,
    peer: f64,
    /// Sojourn's result divided by the peer's, or `None` if the peer's is 0.
    ratio: Option<f64>,
    /// The goal for the ratio, such as `≤ 1.25`. Empty if there is none.
    #[serde(rename = "target")]
    goal_text: String,
}

impl SideBySide {
    /// Creates a table without rows.
    pub(crate) fn new(title: &str, peer: &str, method: Vec<String>) -> Self {
        Self { title: title.to_owned(), peer: peer.to_owned(), method, rows: Vec::new() }
    }

    /// Adds a row. `unit` and `goal_text` may be empty.
    pub(crate) fn add_row(&mut self, name: &str, [sojourn, peer]: [f64; 2], unit: &str, goal_text: &str) {
        self.rows.push(SideBySideRow {
            name: name.to_owned(),
            unit: unit.to_owned(),
            sojourn,
            peer,
            ratio: (peer != 0.0).then(|| sojourn / peer),
            goal_text: goal_text.to_owned(),
        });
    }

    /// Adds a row for each of [`PERCENTILES`].
    pub(crate) fn add_percentile_rows(&mut self, name: &str, percentiles_ms: [[f64; 3]; 2]) {
        for (index, (percentile, _)) in PERCENTILES.into_iter().enumerate() {
            self.add_row(
                &format!("{name}: {percentile}"),
                percentiles_ms.map(|values| values[index]),
                "ms",
                "",
            );
        }
    }

    /// Prints the title, the table and the method.
    pub(crate) fn print(&self, output: &Output) {
        output.print_line(&self.title);
        output.print_table(&self.table());
        self.method.iter().for_each(|line| output.print_line(line));
        output.print_line("");
    }

    fn table(&self) -> Table {
        let mut table = Table::new(["METRIC", "SOJOURN", &self.peer.to_uppercase(), "", "RATIO", "TARGET"]);
        for row in &self.rows {
            // Counts have no unit, and need no decimals.
            let format =
                |value: f64| if row.unit.is_empty() { value.to_string() } else { format_number(value) };
            table.add_row([
                row.name.clone(),
                format(row.sojourn),
                format(row.peer),
                row.unit.clone(),
                row.ratio.map_or_else(|| "-".to_owned(), format_number),
                row.goal_text.clone(),
            ]);
        }
        table
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_have_a_ratio_unless_the_peer_has_zero() {
        let mut results = SideBySide::new("title", "Valkey 9", Vec::new());
        results.add_row("CPU", [3.0, 2.0], "µs", "≤ 1");
        results.add_row("failed", [3.0, 0.0], "", "");
        assert_eq!(
            results.table().render(),
            [
                "METRIC  SOJOURN  VALKEY 9      RATIO  TARGET",
                "CPU     3.00     2.00      µs  1.50   ≤ 1",
                "failed  3        0             -",
            ]
        );
    }
}
