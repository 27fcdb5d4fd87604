//! Prints the demo's steps and records the results of its checks.

use std::fmt::Display;
use std::time::Duration;

use serde::Serialize;
use sojourn_toolkit::output::Output;
use tokio::time::Instant;

/// The result of one check in the demo.
#[derive(Clone, Debug, Eq, PartialEq, Serialize)]
pub(crate) struct CheckResult {
    /// The title of the demo step that ran the check.
    #[serde(rename = "scene")]
    pub(crate) step_title: String,
    /// The name of the check, which describes the behavior that it expects.
    pub(crate) name: String,
    /// Whether the actual value equaled the expected value.
    pub(crate) passed: bool,
    /// The expected value, as text.
    pub(crate) expected: String,
    /// The actual value, as text.
    #[serde(rename = "got")]
    pub(crate) actual: String,
    /// When the check ran, in milliseconds since the demo started.
    #[serde(rename = "at_ms")]
    pub(crate) elapsed_ms: u64,
}

/// Prints the demo's steps and checks as they run, and collects the check results.
pub(crate) struct DemoTranscript<'a> {
    output: &'a Output,
    started_at: Instant,
    current_step_title: String,
    completed_checks: Vec<CheckResult>,
}

impl<'a> DemoTranscript<'a> {
    /// Creates an empty transcript for a demo that began at `started_at`.
    pub(crate) fn new(output: &'a Output, started_at: Instant) -> Self {
        Self { output, started_at, current_step_title: String::new(), completed_checks: Vec::new() }
    }

    /// Returns the time since the demo started.
    pub(crate) fn elapsed(&self) -> Duration {
        self.started_at.elapsed()
    }

    /// Starts a new step of the demo, and prints its title.
    pub(crate) fn start_step(&mut self, title: &str) {
        self.current_step_title = title.to_owned();
        self.output.print_line("");
        self.output.print_line(format!("[{:5.1} s] {title}", self.elapsed().as_secs_f64()));
    }

    /// Prints an informational line that is not a check.
    pub(crate) fn print_note(&self, text: &str) {
        self.output.print_line(format!("          · {text}"));
    }

    /// Checks that `actual` equals `expected`, and prints and records the result.
    pub(crate) fn check_equal<T: PartialEq + Display>(&mut self, name: &str, expected: T, actual: T) {
        let check = CheckResult {
            step_title: self.current_step_title.clone(),
            name: name.to_owned(),
            passed: expected == actual,
            expected: expected.to_string(),
            actual: actual.to_string(),
            elapsed_ms: u64::try_from(self.elapsed().as_millis()).unwrap_or(u64::MAX),
        };
        self.output.print_line(format_check(&check));
        self.completed_checks.push(check);
    }

    /// Returns the results of all checks so far.
    pub(crate) fn recorded_checks(&self) -> &[CheckResult] {
        &self.completed_checks
    }

    /// Returns the number of checks that have failed.
    pub(crate) fn failed_check_count(&self) -> usize {
        self.completed_checks.iter().filter(|check| !check.passed).count()
    }
}

fn format_check(check: &CheckResult) -> String {
    if check.passed {
        return format!("          ✓ {}", check.name);
    }
    format!("          ✗ {}: expected {:?}, got {:?}", check.name, check.expected, check.actual)
}

#[cfg(test)]
mod tests {
    use sojourn_toolkit::host;
    use sojourn_toolkit::output::Format;

    use super::*;

    #[test]
    fn failed_check_shows_expected_and_actual_values() {
        let output = Output::new(Format::Json);
        let mut transcript = DemoTranscript::new(&output, host::now());
        transcript.check_equal("equal", 1, 1);
        transcript.check_equal("different", "a", "b");
        assert_eq!(transcript.failed_check_count(), 1);
        let failed = &transcript.recorded_checks()[1];
        assert!(format_check(failed).contains("expected \"a\", got \"b\""), "{}", format_check(failed));
    }
}
