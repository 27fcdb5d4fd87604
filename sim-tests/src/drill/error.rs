//! The error type for invalid drill files.

/// A problem in the TOML file that describes a simulated outage (a drill), and its location in that file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}{detail}", format_line_number_prefix(*line_number))]
pub struct DrillError {
    /// The line number, starting at 1, or `None` if the error applies to the whole file.
    pub line_number: Option<usize>,
    /// A description of the invalid input and the allowed values.
    pub detail: String,
}

fn format_line_number_prefix(line: Option<usize>) -> String {
    line.map(|line| format!("line {line}: ")).unwrap_or_default()
}

impl DrillError {
    /// Creates an error that applies to the whole file.
    pub(super) fn without_line_number(detail: impl Into<String>) -> Self {
        Self { line_number: None, detail: detail.into() }
    }

    /// Creates an error for the line of `text` that contains the byte `offset`.
    pub(super) fn at_byte_offset(text: &str, offset: usize, detail: impl Into<String>) -> Self {
        let before = text.get(..offset).unwrap_or(text);
        Self { line_number: Some(1 + before.matches('\n').count()), detail: detail.into() }
    }

    /// Converts a TOML error to a one-line message, without the parser's multi-line source excerpt.
    pub(super) fn from_toml(text: &str, error: &toml::de::Error) -> Self {
        let detail = error.message().replace('\n', " ");
        match error.span() {
            Some(span) => Self::at_byte_offset(text, span.start, detail),
            None => Self::without_line_number(detail),
        }
    }
}
