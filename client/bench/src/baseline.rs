//! Compares benchmark results with a saved baseline (`--against`), such as a run before a code change.

use std::path::Path;

use serde::Deserialize;
use sojourn_toolkit::error::CliError;

use super::report::{BenchReport, MetricComparison};

/// The results of an earlier benchmark run, parsed from its JSON output.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct BaselineReport {
    /// The throughput and CPU cost of each workload in the earlier run.
    loads: Vec<BaselineWorkload>,
    /// The individual metrics of the earlier run, such as memory usage and ratios between workloads.
    figures: Vec<BaselineMetric>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct BaselineWorkload {
    name: String,
    rate_per_s: f64,
    server_cpu_us: Option<f64>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct BaselineMetric {
    name: String,
    value: f64,
}

impl BaselineReport {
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
        if baseline.loads.is_empty() && baseline.figures.is_empty() {
            return Err(invalid_file("it contains no results".into()));
        }
        Ok(baseline)
    }

    /// Returns a comparison for each metric that appears both in this baseline and in `report`.
    pub(crate) fn compare_with_report(&self, report: &BenchReport) -> Vec<MetricComparison> {
        let mut comparisons = Vec::new();
        for load in &report.loads {
            let Some(before) = self.loads.iter().find(|before| before.name == load.name) else { continue };
            let rate = (before.rate_per_s, load.rate_per_s);
            comparisons.push(metric_comparison(format!("{}: calls/s", load.name), rate));
            let cpu_us = before.server_cpu_us.zip(load.server_cpu_us);
            comparisons.extend(
                cpu_us.map(|cpu_us| metric_comparison(format!("{}: server CPU, µs", load.name), cpu_us)),
            );
        }
        for metric in &report.figures {
            let before = self.figures.iter().find(|before| before.name == metric.name);
            comparisons.extend(
                before.map(|before| metric_comparison(metric.name.clone(), (before.value, metric.value))),
            );
        }
        comparisons
    }
}

fn metric_comparison(name: String, (before, now): (f64, f64)) -> MetricComparison {
    MetricComparison { name, before, now }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::format_comparison_table;

    fn read_baseline(bytes: &[u8]) -> Result<BaselineReport, CliError> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), bytes).unwrap();
        BaselineReport::read_from_file(file.path())
    }

    #[test]
    fn compares_metrics_with_the_same_name() {
        let text = "\u{feff}{\"figures\": [{\"name\": \"read\", \"value\": 8.0, \"unit\": \"µs\"}]}";
        let earlier = read_baseline(text.as_bytes()).unwrap();
        let mut report = BenchReport::default();
        report.add_metric("read", 2.0, "µs", "");
        report.add_metric("new", 1.0, "µs", "");
        let compared = earlier.compare_with_report(&report);
        assert_eq!(compared, [MetricComparison { name: "read".into(), before: 8.0, now: 2.0 }]);
        assert!(format_comparison_table(&compared).render()[1].ends_with("0.250"));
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
