//! Collects benchmark results and prints them as tables or as one JSON document.

use serde::Serialize;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::{Output, Table};
use sojourn_toolkit::progress::ProgressSpinner;

use super::labels::display_label;
use super::side_by_side::SideBySide;
use super::tally::Tally;
use super::workload::WorkloadMeasurement;

/// The number of bytes in a mebibyte.
pub(crate) const BYTES_PER_MIB: f64 = (1 << 20) as f64;

/// The results of one `sojourn bench` run.
#[derive(Debug, Default, Serialize)]
pub(crate) struct BenchReport {
    /// The comparisons with Valkey or Redis.
    pub(crate) side_by_side: Vec<SideBySide>,
    /// The throughput and latency of each workload.
    #[serde(rename = "loads")]
    pub(crate) workload_results: Vec<WorkloadResult>,
    /// Additional benchmark results, such as memory usage. Each workload's throughput and latency are stored
    /// separately.
    #[serde(rename = "figures")]
    pub(crate) metrics: Vec<Metric>,
    /// Messages for the user, such as why a benchmark was skipped.
    pub(crate) notes: Vec<String>,
    /// The benchmarks that failed.
    #[serde(rename = "failed")]
    pub(crate) failed_benchmarks: Vec<FailedBenchmark>,
    /// The comparison of each metric with an earlier run. Empty unless `--against` was given.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[serde(rename = "compared")]
    pub(crate) baseline_comparisons: Vec<MetricComparison>,
}

/// A benchmark that failed, with its error.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct FailedBenchmark {
    /// The title of the benchmark.
    #[serde(rename = "part")]
    pub(crate) benchmark_title: String,
    /// The error message that explains the failure.
    pub(crate) error: String,
}

/// The throughput, latency and CPU cost measured for one workload.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct WorkloadResult {
    /// The workload's name. The `--against` option uses it to find the same workload in an earlier run.
    pub(crate) name: String,
    /// The number of requests that succeeded during the measurement.
    #[serde(rename = "calls")]
    pub(crate) successful_request_count: u64,
    /// The number of requests that failed during the measurement.
    #[serde(rename = "errors")]
    pub(crate) error_count: u64,
    /// The error message of the first failed request.
    pub(crate) first_error: Option<String>,
    /// The throughput, in successful requests per second.
    #[serde(rename = "rate_per_s")]
    pub(crate) requests_per_s: f64,
    /// Server CPU time per request, in microseconds.
    #[serde(rename = "server_cpu_us")]
    pub(crate) server_cpu_us_per_request: Option<f64>,
    /// The requests per second that one server core could handle, derived from the server's CPU time per
    /// request.
    #[serde(rename = "rate_per_core_per_s")]
    pub(crate) requests_per_core_per_s: Option<f64>,
    /// The median latency, in microseconds.
    pub(crate) p50_us: u64,
    /// The 90th percentile latency, in microseconds.
    pub(crate) p90_us: u64,
    /// The 99th percentile latency, in microseconds.
    pub(crate) p99_us: u64,
    /// The 99.9th percentile latency, in microseconds.
    pub(crate) p999_us: u64,
    /// The maximum latency, in microseconds.
    #[serde(rename = "max_us")]
    pub(crate) latency_us_max: u64,
}

/// A single measured value, with its unit and the goal that it should meet.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Metric {
    /// The metric's name. The `--against` option uses it to find the same metric in an earlier run.
    pub(crate) name: String,
    /// The measured value, expressed in `unit`.
    pub(crate) value: f64,
    /// The unit of `value`. Empty for ratios and counts.
    pub(crate) unit: String,
    /// The goal that `value` should meet, as display text such as `≤ 2.5`. Empty if there is none.
    #[serde(rename = "target")]
    pub(crate) goal_text: String,
}

impl WorkloadResult {
    /// Summarizes a workload's measurement as throughput, CPU cost and latency percentiles.
    pub(crate) fn new(name: &str, measurement: &WorkloadMeasurement) -> Self {
        let latency_at = |quantile| measurement.latency_histogram_us.value_at_quantile(quantile);
        let server_cpu_us_per_request = measurement.cpu_us_per_request();
        Self {
            name: name.to_owned(),
            successful_request_count: measurement.latency_histogram_us.len(),
            error_count: measurement.error_count,
            first_error: measurement.first_error.clone(),
            requests_per_s: measurement.throughput_per_s(),
            server_cpu_us_per_request,
            requests_per_core_per_s: server_cpu_us_per_request
                .filter(|cpu_us| *cpu_us > 0.0)
                .map(|cpu_us| 1e6 / cpu_us),
            p50_us: latency_at(0.5),
            p90_us: latency_at(0.9),
            p99_us: latency_at(0.99),
            p999_us: latency_at(0.999),
            latency_us_max: measurement.latency_histogram_us.max(),
        }
    }
}

impl BenchReport {
    /// Adds a metric to the report. `goal_text` is the goal that the value should meet, such as `≤ 2.5`.
    /// `unit` and `goal_text` may be empty.
    pub(crate) fn add_metric(&mut self, name: &str, value: f64, unit: &str, goal_text: &str) {
        let name = name.to_owned();
        let unit = unit.to_owned();
        let goal_text = goal_text.to_owned();
        self.metrics.push(Metric { name, value, unit, goal_text });
    }

    /// Adds a note with the reasons why requests of `workload` failed, if any did.
    pub(crate) fn note_failures(&mut self, workload: &str, tally: &Tally) {
        self.notes.extend(
            tally.describe_failures().map(|failures| format!("failed requests ({workload}): {failures}")),
        );
    }

    /// Runs one benchmark. A failure is recorded in the report instead of being returned, so that later
    /// benchmarks still run.
    pub(crate) async fn run_benchmark(
        &mut self,
        progress: &ProgressSpinner,
        title: &str,
        measure: impl AsyncFnOnce(&mut Self) -> Result<(), CliError>,
    ) {
        progress.set_message(title);
        if let Err(error) = measure(self).await {
            self.failed_benchmarks
                .push(FailedBenchmark { benchmark_title: title.to_owned(), error: error.to_string() });
        }
    }

    /// Checks that every benchmark succeeded.
    ///
    /// # Errors
    /// Fails if at least one benchmark failed.
    pub(crate) fn ensure_no_failures(&self) -> Result<(), CliError> {
        match self.failed_benchmarks.len() {
            0 => Ok(()),
            failed => Err(CliError::Other(format!("{failed} benchmarks failed; see the errors above"))),
        }
    }

    /// Prints the results as tables or JSON, followed by any notes and errors.
    pub(crate) fn print(&self, output: &Output) {
        output.print_json(self);
        self.side_by_side.iter().for_each(|results| results.print(output));
        if !self.workload_results.is_empty() {
            output.print_table(&self.workload_table());
            output.print_line("Latencies are in µs. CPU is server CPU time per request, in µs.");
            output.print_line("");
        }
        if !self.metrics.is_empty() {
            output.print_table(&self.metric_table());
        }
        if !self.baseline_comparisons.is_empty() {
            output.print_line("");
            output.print_table(&format_comparison_table(&self.baseline_comparisons));
        }
        self.notes.iter().for_each(|note| output.print_note(note));
        for FailedBenchmark { benchmark_title, error } in &self.failed_benchmarks {
            output.print_note(format!("could not measure {benchmark_title}: {error}"));
        }
        for load in self.workload_results.iter().filter(|load| load.error_count > 0) {
            let reason = load.first_error.as_deref().unwrap_or_default();
            let workload = display_label(&load.name);
            output.print_note(format!(
                "{} requests failed in workload \"{workload}\": {reason}",
                load.error_count
            ));
        }
    }

    fn workload_table(&self) -> Table {
        let mut table =
            Table::new(["WORKLOAD", "REQUESTS/S", "CPU", "P50", "P90", "P99", "P99.9", "MAX", "ERRORS"]);
        for load in &self.workload_results {
            table.add_row([
                display_label(&load.name),
                format_number(load.requests_per_s),
                load.server_cpu_us_per_request.map_or_else(|| "-".to_owned(), format_number),
                load.p50_us.to_string(),
                load.p90_us.to_string(),
                load.p99_us.to_string(),
                load.p999_us.to_string(),
                load.latency_us_max.to_string(),
                load.error_count.to_string(),
            ]);
        }
        table
    }

    fn metric_table(&self) -> Table {
        let mut table = Table::new(["METRIC", "RESULT", "", "TARGET"]);
        for metric in &self.metrics {
            let target = metric.goal_text.clone();
            table.add_row([
                display_label(&metric.name),
                format_number(metric.value),
                display_label(&metric.unit),
                target,
            ]);
        }
        table
    }
}

/// Formats a number to about three significant digits. A number of 1,000 or more keeps all of its integer
/// digits.
pub(crate) fn format_number(value: f64) -> String {
    match value.abs() {
        magnitude if magnitude >= 100.0 => format!("{value:.0}"),
        magnitude if magnitude >= 10.0 => format!("{value:.1}"),
        magnitude if magnitude >= 1.0 => format!("{value:.2}"),
        _ => format!("{value:.3}"),
    }
}

/// The values of one metric in an earlier (baseline) run and in the current run.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct MetricComparison {
    pub(super) name: String,
    #[serde(rename = "before")]
    pub(super) baseline_value: f64,
    #[serde(rename = "now")]
    pub(super) current_value: f64,
}

/// Formats the comparisons as a table that includes the ratio of each current value to its baseline.
pub(crate) fn format_comparison_table(comparisons: &[MetricComparison]) -> Table {
    let mut table = Table::new(["METRIC", "BEFORE", "NOW", "NOW / BEFORE"]);
    for MetricComparison { name, baseline_value, current_value } in comparisons {
        let ratio = if *baseline_value == 0.0 {
            "-".to_owned()
        } else {
            format_number(current_value / baseline_value)
        };
        table.add_row([
            display_label(name),
            format_number(*baseline_value),
            format_number(*current_value),
            ratio,
        ]);
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_numbers_to_three_significant_digits() {
        let shown: Vec<_> = [0.0, 0.1234, 1.234, 12.34, 123.4, 123_456.7].map(format_number).into();
        assert_eq!(shown, ["0.000", "0.123", "1.23", "12.3", "123", "123457"]);
    }

    #[test]
    fn metric_row_includes_its_target() {
        let mut report = BenchReport::default();
        report.add_metric("read", 2.0, "µs", "≤ 2.5");
        let rows = report.metric_table().render();
        assert!(rows[1].starts_with("read") && rows[1].ends_with("≤ 2.5"), "{rows:?}");
    }
}
