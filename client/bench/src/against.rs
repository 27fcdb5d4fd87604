//! Compares benchmark results with a saved baseline (`--against`), such as a run before a code change.

use std::path::Path;

use serde::{Deserialize, Serialize};
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::Table;

use super::labels::label;
use super::report::{Report, number};

/// The results of an earlier benchmark run, parsed from its JSON output.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Earlier {
    /// The results of each workload in the baseline run.
    loads: Vec<Load>,
    /// The named metrics of the baseline run.
    figures: Vec<Figure>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Load {
    name: String,
    rate_per_s: f64,
    server_cpu_us: Option<f64>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Figure {
    name: String,
    value: f64,
}

/// The value of one metric in the baseline run and in the current run.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct Compared {
    name: String,
    before: f64,
    now: f64,
}

impl Earlier {
    /// Reads a baseline from a file created with `sojourn --output json bench`.
    pub(crate) fn read(file: &Path) -> Result<Self, CliError> {
        let shown = file.display();
        let bytes =
            std::fs::read(file).map_err(|error| CliError::io(format!("cannot read {shown}"), error))?;
        let unusable = |why: String| {
            let made = "create the file with `sojourn --output json bench > FILE`";
            CliError::Usage(format!("{shown} is not a saved benchmark result: {why}; {made}"))
        };
        let text = std::str::from_utf8(&bytes).map_err(|_| unusable("it is not UTF-8 text".into()))?;
        // Some editors and shells add a byte order mark.
        let text = text.trim_start_matches('\u{feff}');
        let earlier: Self = serde_json::from_str(text).map_err(|error| unusable(error.to_string()))?;
        if earlier.loads.is_empty() && earlier.figures.is_empty() {
            return Err(unusable("it contains no results".into()));
        }
        Ok(earlier)
    }

    /// Returns a comparison for each metric that appears both in this baseline and in `report`.
    pub(crate) fn compare(&self, report: &Report) -> Vec<Compared> {
        let mut all = Vec::new();
        for load in &report.loads {
            let Some(before) = self.loads.iter().find(|before| before.name == load.name) else { continue };
            let rate = (before.rate_per_s, load.rate_per_s);
            all.push(compared(format!("{}: calls/s", load.name), rate));
            let cpu_us = before.server_cpu_us.zip(load.server_cpu_us);
            all.extend(cpu_us.map(|cpu_us| compared(format!("{}: server CPU, µs", load.name), cpu_us)));
        }
        for figure in &report.figures {
            let before = self.figures.iter().find(|before| before.name == figure.name);
            all.extend(before.map(|before| compared(figure.name.clone(), (before.value, figure.value))));
        }
        all
    }
}

fn compared(name: String, (before, now): (f64, f64)) -> Compared {
    Compared { name, before, now }
}

/// Formats the comparisons as a table that includes the ratio of each current value to its baseline.
pub(crate) fn table(all: &[Compared]) -> Table {
    let mut table = Table::new(["METRIC", "BEFORE", "NOW", "NOW / BEFORE"]);
    for Compared { name, before, now } in all {
        let ratio = if *before == 0.0 { "-".to_owned() } else { number(now / before) };
        table.row([label(name), number(*before), number(*now), ratio]);
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(bytes: &[u8]) -> Result<Earlier, CliError> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), bytes).unwrap();
        Earlier::read(file.path())
    }

    #[test]
    fn figures_of_the_same_name_are_compared() {
        let text = "\u{feff}{\"figures\": [{\"name\": \"read\", \"value\": 8.0, \"unit\": \"µs\"}]}";
        let (earlier, mut report) = (read(text.as_bytes()).unwrap(), Report::default());
        report.figure("read", 2.0, "µs", "");
        report.figure("new", 1.0, "µs", "");
        let compared = earlier.compare(&report);
        assert_eq!(compared, [Compared { name: "read".into(), before: 8.0, now: 2.0 }]);
        assert!(table(&compared).render()[1].ends_with("0.250"));
    }

    #[test]
    fn another_file_is_refused_with_the_cause() {
        for (bytes, cause) in
            [(&b"LOAD  CALLS/S"[..], "expected value"), (b"{}", "no results"), (b"\xff\xfe{\0", "not UTF-8")]
        {
            let refused = read(bytes).unwrap_err().to_string();
            assert!(refused.contains(cause) && refused.contains("--output json"), "{refused}");
        }
    }
}
