//! Parses the fields of one `[[fault]]` table. The fault's kind determines which fields are allowed.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use toml::{Spanned, Value};

use super::error::DrillError;
use super::quantity::milliseconds;
use crate::names::find_in;
use crate::plan::{Cut, NodeId, Particulars};
use crate::prose::Names;

/// The raw keys and values of a `[[fault]]` table, with their positions in the file.
pub(super) type FaultTable = BTreeMap<String, Spanned<Value>>;

/// Consumes the fields of a `[[fault]]` table one at a time, so that leftover fields can be reported as
/// unknown.
pub(super) struct Fields<'a> {
    text: &'a str,
    offset: usize,
    left: FaultTable,
    /// The field names that were looked up so far. An error about an unknown field lists them as the allowed
    /// ones.
    taken: Vec<&'static str>,
    names: &'a Names,
}

impl<'a> Fields<'a> {
    pub(super) fn new(text: &'a str, table: &Spanned<FaultTable>, names: &'a Names) -> Self {
        let left = table.get_ref().clone();
        Self { text, offset: table.span().start, left, taken: Vec::new(), names }
    }

    /// Creates an error that points at the start of the fault's table.
    pub(super) fn error(&self, detail: impl Into<String>) -> DrillError {
        DrillError::at(self.text, self.offset, detail)
    }

    fn optional<T>(
        &mut self,
        name: &'static str,
        read: impl FnOnce(&Value) -> Result<T, String>,
    ) -> Result<Option<T>, DrillError> {
        self.taken.push(name);
        let Some(value) = self.left.remove(name) else { return Ok(None) };
        let wrong = |detail| DrillError::at(self.text, value.span().start, format!("`{name}`: {detail}"));
        read(value.get_ref()).map(Some).map_err(wrong)
    }

    fn required<T>(
        &mut self,
        name: &'static str,
        meaning: &str,
        read: impl FnOnce(&Value) -> Result<T, String>,
    ) -> Result<T, DrillError> {
        let value = self.optional(name, read)?;
        value.ok_or_else(|| self.error(format!("this fault needs `{name}`; expected {meaning}")))
    }

    /// Reads a required field whose value must be one of the given keywords, and returns the item paired with
    /// that keyword.
    pub(super) fn word<T>(
        &mut self,
        name: &'static str,
        words: impl Iterator<Item = (&'static str, T)> + Clone,
    ) -> Result<T, DrillError> {
        let all: Vec<&str> = words.clone().map(|(word, _)| word).collect();
        let meaning = format!("one of: {}", all.join(", "));
        self.required(name, &meaning, |value| {
            let found = find_in(name, string(value)?, words).map_err(|unknown| unknown.to_string());
            found.map_err(|said| {
                // The lookup error lists the valid values only if it has no suggestion. Always include them.
                if said.contains("expected one of") {
                    said
                } else {
                    format!("{said} Valid values: {}", all.join(", "))
                }
            })
        })
    }

    pub(super) fn time_ms(&mut self, name: &'static str, meaning: &str) -> Result<u64, DrillError> {
        self.required(name, meaning, |value| milliseconds(string(value)?))
    }

    /// Reads an optional duration in milliseconds, and returns `default_ms` if the field is absent.
    pub(super) fn time_ms_or(&mut self, name: &'static str, default_ms: u64) -> Result<u64, DrillError> {
        let time_ms = self.optional(name, |value| milliseconds(string(value)?))?;
        Ok(time_ms.unwrap_or(default_ms))
    }

    /// Returns an error if the table contains a field that was not read.
    pub(super) fn finish(self) -> Result<(), DrillError> {
        let Some((name, value)) = self.left.iter().next() else { return Ok(()) };
        let allowed = self.taken.join(", ");
        let detail = format!("this fault kind has no `{name}` parameter; expected one of: {allowed}");
        Err(DrillError::at(self.text, value.span().start, detail))
    }
}

impl Particulars for Fields<'_> {
    type Error = DrillError;

    fn region(&mut self) -> Result<u16, DrillError> {
        let names = self.names;
        let meaning = format!("one of: {}", names.all_regions().join(", "));
        self.required("region", &meaning, |value| {
            let name = string(value)?;
            names.find_region(name).ok_or_else(|| format!("unknown region {name:?}; expected {meaning}"))
        })
    }

    /// Reads the `cut` field. By default, a network partition drops messages.
    fn cut(&mut self) -> Result<Cut, DrillError> {
        let cut = self.optional("cut", |value| match string(value)? {
            "drop" => Ok(Cut::Drop),
            "hold" => Ok(Cut::Hold),
            other => {
                Err(format!("unknown value {other:?}; expected drop (lose messages) or hold (delay them)"))
            }
        })?;
        Ok(cut.unwrap_or(Cut::Drop))
    }

    fn node(&mut self, field: &'static str) -> Result<NodeId, DrillError> {
        let names = self.names;
        self.required(field, "a node such as \"eu-1\"", |value| node(value, names))
    }

    fn peer(&mut self, field: &'static str, _: NodeId) -> Result<NodeId, DrillError> {
        self.node(field)
    }

    fn side(&mut self, field: &'static str, _: Option<NodeId>) -> Result<Vec<NodeId>, DrillError> {
        self.nodes(field)
    }

    fn nodes(&mut self, field: &'static str) -> Result<Vec<NodeId>, DrillError> {
        let names = self.names;
        self.required(field, "a list of nodes such as [\"eu-1\", \"us-2\"]", |value| {
            let list = value.as_array().ok_or("must be a list of nodes such as [\"eu-1\", \"us-2\"]")?;
            let nodes: Result<Vec<NodeId>, String> = list.iter().map(|value| node(value, names)).collect();
            nodes.and_then(
                |nodes| if nodes.is_empty() { Err("must not be empty".to_owned()) } else { Ok(nodes) },
            )
        })
    }

    /// Reads the `percent` field, and converts it to parts per thousand.
    fn permille(&mut self, _: RangeInclusive<u64>) -> Result<u16, DrillError> {
        self.required("percent", "a number from 0.1 to 100", |value| {
            let number = value.as_float().or_else(|| value.as_integer().map(|whole| whole as f64));
            match number {
                Some(percent) if (0.1..=100.0).contains(&percent) => Ok((percent * 10.0).round() as u16),
                _ => Err("must be a number from 0.1 to 100".to_owned()),
            }
        })
    }

    fn slower_ms(&mut self, example: &'static str, _: RangeInclusive<u64>) -> Result<u64, DrillError> {
        self.time_ms("by", &format!("a duration such as {example:?}"))
    }

    /// Reads a Boolean field, which defaults to false.
    fn flag(&mut self, field: &'static str) -> Result<bool, DrillError> {
        let flag =
            self.optional(field, |value| value.as_bool().ok_or_else(|| "must be true or false".to_owned()))?;
        Ok(flag.unwrap_or(false))
    }

    fn drift_ppm(&mut self) -> Result<i32, DrillError> {
        self.required("ppm", "an integer from -500000 to 500000", |value| {
            let number = value.as_integer().and_then(|number| i32::try_from(number).ok());
            let allowed = number.filter(|ppm| (-500_000..=500_000).contains(ppm));
            allowed.ok_or_else(|| "must be an integer from -500000 to 500000".to_owned())
        })
    }

    fn clock_step_ms(&mut self) -> Result<i64, DrillError> {
        self.required("by", "a duration such as \"6h\", or \"-6h\" to set the clock back", |value| {
            let text = string(value)?;
            let (sign, rest) = text.strip_prefix('-').map_or((1, text), |rest| (-1, rest));
            milliseconds(rest).map(|ms| sign * i64::try_from(ms).unwrap_or(i64::MAX))
        })
    }

    fn clock_back_ms(&mut self) -> Result<u64, DrillError> {
        self.time_ms("by", "a duration such as \"6h\"")
    }
}

fn string(value: &Value) -> Result<&str, String> {
    value.as_str().ok_or_else(|| "must be a quoted string".to_owned())
}

fn node(value: &Value, names: &Names) -> Result<NodeId, String> {
    let name = string(value)?;
    let found = names.find_node(name);
    found.ok_or_else(|| format!("unknown node {name:?}; expected one of: {}", names.all_nodes().join(", ")))
}
