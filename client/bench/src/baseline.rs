//! Compares benchmark results with a saved baseline (`--against`), such as a run before a code change.

use std::path::Path;

use serde::Deserialize;
use sojourn_toolkit::error::CliError;

use super::report::{BenchReport, MetricComparison};

/// The results of an earlier benchmark run, parsed from its JSON output.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct BaselineBenchmarkReport {
    /// The throughput and CPU cost of each workload in the earlier run.
    #[serde(rename = "loads")]
    workload_results: Vec<BaselineWorkload>,
    /// The individual metrics of the earlier run, such as memory usage and ratios between workloads.
    #[serde(rename = "figures")]
    metrics: Vec<BaselineMetric>,
    /// The earlier run's comparisons with Valkey or Redis.
    side_by_side: Vec<BaselineTable>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct BaselineTable {
    title: String,
    rows: Vec<BaselineMetric>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct BaselineWorkload {
    name: String,
    #[serde(rename = "rate_per_s")]
    requests_per_s: f64,
    #[serde(rename = "server_cpu_us")]
    server_cpu_us_per_request: Option<f64>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct BaselineMetric {
    name: String,
    /// In a comparison with Valkey or Redis, this is Sojourn's result.
    #[serde(alias = "sojourn")]
    value: f64,
}

impl BaselineBenchmarkReport {
    /// Reads the results of an earlier run from a file created with `sojourn --output json bench`.
    pub(crate) fn read_from_file(file: &Path) -> Result<Self, CliError> {
        let file_name = file.display();
        let bytes = std::fs::read(file)
            .map_err(|error| CliError::from_io_error(format!("cannot read {file_name}"), error))?;
        let invalid_file = |reason: String| {
            let hint = "create the file with `sojourn --output json bench > FILE`";
            CliError::Usage(format!("{file_name} is not a saved benchmark result: {reason}; {hint}"))
        };
        let text = std::str::from_utf8(&bytes).map_err(|_| invalid_file("it is not UTF-8 text".into()))?;
        // Some editors and shells add a byte order mark.
        let text = text.trim_start_matches('\u{feff}');
        let baseline: Self = serde_json::from_str(text).map_err(|error| invalid_file(error.to_string()))?;
        if baseline.workload_results.is_empty()
            && baseline.metrics.is_empty()
            && baseline.side_by_side.is_empty()
        {
            return Err(invalid_file("it contains no results".into()));
        }
        Ok(baseline)
    }

    /// Returns a comparison for each metric that appears both in this baseline and in `report`.
    pub(crate) fn compare_with_report(&self, report: &BenchReport) -> Vec<MetricComparison> {
        let mut comparisons = Vec::new();
        for table in &report.side_by_side {
            let Some(earlier) = self.side_by_side.iter().find(|earlier| earlier.title == table.title) else {
                continue;
            };
            comparisons.extend(table.rows.iter().filter_map(|row| {
                let before = earlier.rows.iter().find(|before| before.name == row.name)?;
                Some(metric_comparison(format!("{}: {}", table.title, row.name), (before.value, row.sojourn)))
            }));
        }
        for load in &report.workload_results {
            let Some(before) = self.workload_results.iter().find(|before| before.name == load.name) else {
                continue;
            };
            let rate = (before.requests_per_s, load.requests_per_s);
            comparisons.push(metric_comparison(format!("{}: calls/s", load.name), rate));
            let cpu_us = before.server_cpu_us_per_request.zip(load.server_cpu_us_per_request);
            comparisons.extend(
                cpu_us.map(|cpu_us| metric_comparison(format!("{}: server CPU, µs", load.name), cpu_us)),
            );
        }
        for metric in &report.metrics {
            let before = self.metrics.iter().find(|before| before.name == metric.name);
            comparisons.extend(
                before.map(|before| metric_comparison(metric.name.clone(), (before.value, metric.value))),
            );
        }
        comparisons
    }
}

fn metric_comparison(name: String, (baseline_value, current_value): (f64, f64)) -> MetricComparison {
    MetricComparison { name, baseline_value, current_value }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::format_comparison_table;
    use crate::side_by_side::SideBySide;

    fn read_baseline(bytes: &[u8]) -> Result<BaselineBenchmarkReport, CliError> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), bytes).unwrap();
        BaselineBenchmarkReport::read_from_file(file.path())
    }

    #[test]
    fn compares_metrics_with_the_same_name() {
        let text = "\u{feff}{\"figures\": [{\"name\": \"read\", \"value\": 8.0, \"unit\": \"µs\"}]}";
        let earlier = read_baseline(text.as_bytes()).unwrap();
        let mut report = BenchReport::default();
        report.add_metric("read", 2.0, "µs", "");
        report.add_metric("new", 1.0, "µs", "");
        let compared = earlier.compare_with_report(&report);
        assert_eq!(
            compared,
            [MetricComparison { name: "read".into(), baseline_value: 8.0, current_value: 2.0 }]
        );
        assert!(format_comparison_table(&compared).render()[1].ends_with("0.250"));
    }

    #[test]
    fn compares_the_rows_of_tables_with_the_same_title() {
        let report_with = |cpu_us| {
            let mut table = SideBySide::new("Replicated", "Valkey", Vec::new());
            table.add_row("GET", [cpu_us, 1.0], "µs", "");
            BenchReport { side_by_side: vec![table], ..BenchReport::default() }
        };
        let earlier = read_baseline(&serde_json::to_vec(&report_with(8.0)).unwrap()).unwrap();
        assert_eq!(
            earlier.compare_with_report(&report_with(2.0)),
            [metric_comparison("Replicated: GET".into(), (8.0, 2.0))]
        );
    }

    #[test]
    fn rejects_invalid_baseline_file_and_reports_the_cause() {
        for (bytes, cause) in
            [(&b"LOAD  CALLS/S"[..], "expected value"), (b"{}", "no results"), (b"\xff\xfe{\0", "not UTF-8")]
        {
            let message = read_baseline(bytes).unwrap_err().to_string();
            assert!(message.contains(cause) && message.contains("--output json"), "{message}");
        }
    }
}
