//! What was measured, as tables for people and as one document for programs.

use serde::Serialize;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::{Output, Table};
use sojourn_toolkit::progress::Progress;

use super::against::{self, Compared};
use super::labels::label;
use super::load::Measured;

/// All results so far.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Report {
    /// One a load.
    pub(crate) loads: Vec<LoadResult>,
    /// Everything else, and the ratios of the loads.
    pub(crate) figures: Vec<Figure>,
    /// What was left out, and why.
    pub(crate) notes: Vec<String>,
    /// What could not be measured.
    pub(crate) failed: Vec<FailedPart>,
    /// The figures of an earlier run beside these, if one was named.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) compared: Vec<Compared>,
}

/// A part without its figures.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct FailedPart {
    /// What was to be measured.
    pub(crate) part: String,
    /// Why it was not.
    pub(crate) error: String,
}

/// One load.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct LoadResult {
    /// What was done.
    pub(crate) name: String,
    /// Calls that succeeded while measuring.
    pub(crate) calls: u64,
    /// Calls that failed.
    pub(crate) errors: u64,
    /// Why the first of them failed.
    pub(crate) first_error: Option<String>,
    /// Calls a second.
    pub(crate) rate_per_s: f64,
    /// CPU time of the server for one call.
    pub(crate) server_cpu_us: Option<f64>,
    /// Calls a second that one core of the server can answer.
    pub(crate) rate_per_core_per_s: Option<f64>,
    /// Half of the calls took no longer than this.
    pub(crate) p50_us: u64,
    /// 90 % did not.
    pub(crate) p90_us: u64,
    /// 99 % did not.
    pub(crate) p99_us: u64,
    /// 99.9 % did not.
    pub(crate) p999_us: u64,
    /// The slowest.
    pub(crate) max_us: u64,
}

/// One number, beside what it is meant to reach.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Figure {
    /// What it is.
    pub(crate) name: String,
    /// How much.
    pub(crate) value: f64,
    /// Of what.
    pub(crate) unit: String,
    /// What the design aims at, or nothing.
    pub(crate) target: String,
}

impl LoadResult {
    /// Sums up a load.
    pub(crate) fn new(name: &str, measured: &Measured) -> Self {
        let at = |quantile| measured.latency_us.value_at_quantile(quantile);
        let server_cpu_us = measured.cpu_us_per_call();
        Self {
            name: name.to_owned(),
            calls: measured.latency_us.len(),
            errors: measured.errors,
            first_error: measured.first_error.clone(),
            rate_per_s: measured.rate(),
            server_cpu_us,
            rate_per_core_per_s: server_cpu_us.filter(|cpu_us| *cpu_us > 0.0).map(|cpu_us| 1e6 / cpu_us),
            p50_us: at(0.5),
            p90_us: at(0.9),
            p99_us: at(0.99),
            p999_us: at(0.999),
            max_us: measured.latency_us.max(),
        }
    }
}

impl Report {
    /// Adds one number.
    pub(crate) fn figure(&mut self, name: &str, value: f64, unit: &str, target: &str) {
        let (name, unit, target) = (name.to_owned(), unit.to_owned(), target.to_owned());
        self.figures.push(Figure { name, value, unit, target });
    }

    /// Measures a part. Others follow also if it fails.
    pub(crate) async fn part(
        &mut self,
        progress: &Progress,
        part: &str,
        measure: impl AsyncFnOnce(&mut Self) -> Result<(), CliError>,
    ) {
        progress.step(part);
        if let Err(error) = measure(self).await {
            self.failed.push(FailedPart { part: part.to_owned(), error: error.to_string() });
        }
    }

    /// # Errors
    /// A part could not be measured.
    pub(crate) fn outcome(&self) -> Result<(), CliError> {
        match self.failed.len() {
            0 => Ok(()),
            failed => Err(CliError::Failed(format!("{failed} benchmarks failed; see the errors above"))),
        }
    }

    /// Prints everything.
    pub(crate) fn print(&self, output: &Output) {
        output.json(self);
        if !self.loads.is_empty() {
            output.table(&self.load_table());
            output.line("Latencies are in µs. CPU is server CPU time per request, in µs.");
            output.line("");
        }
        output.table(&self.figure_table());
        if !self.compared.is_empty() {
            output.line("");
            output.table(&against::table(&self.compared));
        }
        self.notes.iter().for_each(|note| output.note(note));
        for FailedPart { part, error } in &self.failed {
            output.note(format!("could not measure {part}: {error}"));
        }
        for load in self.loads.iter().filter(|load| load.errors > 0) {
            let reason = load.first_error.as_deref().unwrap_or_default();
            let workload = label(&load.name);
            output.note(format!("{} requests failed in workload \"{workload}\": {reason}", load.errors));
        }
    }

    fn load_table(&self) -> Table {
        let mut table =
            Table::new(["WORKLOAD", "REQUESTS/S", "CPU", "P50", "P90", "P99", "P99.9", "MAX", "ERRORS"]);
        for load in &self.loads {
            table.row([
                label(&load.name),
                number(load.rate_per_s),
                load.server_cpu_us.map_or_else(|| "-".to_owned(), number),
                load.p50_us.to_string(),
                load.p90_us.to_string(),
                load.p99_us.to_string(),
                load.p999_us.to_string(),
                load.max_us.to_string(),
                load.errors.to_string(),
            ]);
        }
        table
    }

    fn figure_table(&self) -> Table {
        let mut table = Table::new(["METRIC", "RESULT", "", "TARGET"]);
        for figure in &self.figures {
            let target = figure.target.clone();
            table.row([label(&figure.name), number(figure.value), label(&figure.unit), target]);
        }
        table
    }
}

/// Three digits that count, or all before the point.
pub(crate) fn number(value: f64) -> String {
    match value.abs() {
        size if size >= 100.0 => format!("{value:.0}"),
        size if size >= 10.0 => format!("{value:.1}"),
        size if size >= 1.0 => format!("{value:.2}"),
        _ => format!("{value:.3}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_show_three_digits() {
        let shown: Vec<_> = [0.0, 0.1234, 1.234, 12.34, 123.4, 123_456.7].map(number).into();
        assert_eq!(shown, ["0.000", "0.123", "1.23", "12.3", "123", "123457"]);
    }

    #[test]
    fn a_figure_stands_beside_its_target() {
        let mut report = Report::default();
        report.figure("read", 2.0, "µs", "≤ 2.5");
        let rows = report.figure_table().render();
        assert!(rows[1].starts_with("read") && rows[1].ends_with("≤ 2.5"), "{rows:?}");
    }
}
