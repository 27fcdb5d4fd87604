//! Parses the fields of one `[[fault]]` table. The fault's kind determines which fields are allowed.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use toml::{Spanned, Value};

use super::durations::parse_duration_ms;
use super::error::DrillError;
use crate::internal::plan::{FaultParameterSource, NetworkPartitionMode, NodeId};
use crate::internal::prose::ClusterNames;
use crate::name_lookup::find_by_name;

/// The raw keys and values of a `[[fault]]` table, with their positions in the file.
pub(super) type RawFaultTable = BTreeMap<String, Spanned<Value>>;

/// Consumes the fields of a `[[fault]]` table one at a time, so that leftover fields can be reported as
/// unknown.
#[derive(Clone)]
pub(super) struct FaultFieldReader<'a> {
    file_text: &'a str,
    table_byte_offset: usize,
    unread_fields: RawFaultTable,
    /// The field names that have been looked up so far. If the table has an unknown field, the error message
    /// lists these names as the valid choices.
    allowed_field_names: Vec<&'static str>,
    cluster_names: &'a ClusterNames,
    implied_node: Option<NodeId>,
}

impl<'a> FaultFieldReader<'a> {
    pub(super) fn new(
        file_text: &'a str,
        table: &Spanned<RawFaultTable>,
        cluster_names: &'a ClusterNames,
    ) -> Self {
        let unread_fields = table.get_ref().clone();
        Self {
            file_text,
            table_byte_offset: table.span().start,
            unread_fields,
            allowed_field_names: Vec::new(),
            cluster_names,
            implied_node: None,
        }
    }

    /// Returns a copy whose fault targets `node`, and must not name one.
    pub(super) fn for_node(&self, node: NodeId) -> Self {
        Self { implied_node: Some(node), ..self.clone() }
    }

    /// Creates an error that reports the first line of this `[[fault]]` table as its location.
    pub(super) fn error_at_table_start(&self, detail: impl Into<String>) -> DrillError {
        DrillError::at_byte_offset(self.file_text, self.table_byte_offset, detail)
    }

    fn read_optional<T>(
        &mut self,
        name: &'static str,
        read: impl FnOnce(&Value) -> Result<T, String>,
    ) -> Result<Option<T>, DrillError> {
        self.allowed_field_names.push(name);
        let Some(value) = self.unread_fields.remove(name) else { return Ok(None) };
        let invalid_value = |detail| {
            DrillError::at_byte_offset(self.file_text, value.span().start, format!("`{name}`: {detail}"))
        };
        read(value.get_ref()).map(Some).map_err(invalid_value)
    }

    fn read_required<T>(
        &mut self,
        name: &'static str,
        expected: &str,
        read: impl FnOnce(&Value) -> Result<T, String>,
    ) -> Result<T, DrillError> {
        let value = self.read_optional(name, read)?;
        value.ok_or_else(|| {
            self.error_at_table_start(format!("this fault needs `{name}`; expected {expected}"))
        })
    }

    /// Reads the required field `name`, whose value must be one of the strings in `keywords`. Returns the
    /// value that `keywords` pairs with that string.
    pub(super) fn read_keyword<T>(
        &mut self,
        name: &'static str,
        keywords: impl Iterator<Item = (&'static str, T)> + Clone,
    ) -> Result<T, DrillError> {
        let valid_values: Vec<&str> = keywords.clone().map(|(word, _)| word).collect();
        let expected = format!("one of: {}", valid_values.join(", "));
        self.read_required(name, &expected, |value| {
            let found =
                find_by_name(name, expect_string(value)?, keywords).map_err(|unknown| unknown.to_string());
            found.map_err(|message| {
                // The lookup error lists the valid values only if it has no suggestion. Always include them.
                if message.contains("expected one of") {
                    message
                } else {
                    format!("{message} Valid values: {}", valid_values.join(", "))
                }
            })
        })
    }

    pub(super) fn read_duration_ms(&mut self, name: &'static str, expected: &str) -> Result<u64, DrillError> {
        self.read_required(name, expected, |value| parse_duration_ms(expect_string(value)?))
    }

    /// Reads an optional duration in milliseconds, and returns `default_ms` if the field is absent.
    pub(super) fn read_duration_ms_or(
        &mut self,
        name: &'static str,
        default_ms: u64,
    ) -> Result<u64, DrillError> {
        let time_ms = self.read_optional(name, |value| parse_duration_ms(expect_string(value)?))?;
        Ok(time_ms.unwrap_or(default_ms))
    }

    /// Returns an error if the table contains a field that was not read.
    pub(super) fn ensure_no_unknown_fields(self) -> Result<(), DrillError> {
        let Some((name, value)) = self.unread_fields.iter().next() else { return Ok(()) };
        let allowed = self.allowed_field_names.join(", ");
        let detail = format!("this fault kind has no `{name}` parameter; expected one of: {allowed}");
        Err(DrillError::at_byte_offset(self.file_text, value.span().start, detail))
    }
}

impl FaultParameterSource for FaultFieldReader<'_> {
    type Error = DrillError;

    fn region(&mut self) -> Result<u16, DrillError> {
        let names = self.cluster_names;
        let expected = format!("one of: {}", names.region_names().join(", "));
        self.read_required("region", &expected, |value| {
            let name = expect_string(value)?;
            names
                .find_region_index(name)
                .ok_or_else(|| format!("unknown region {name:?}; expected {expected}"))
        })
    }

    /// Reads the `cut` field, which selects whether a network partition drops or delays messages. The default
    /// is to drop them.
    fn partition_mode(&mut self) -> Result<NetworkPartitionMode, DrillError> {
        let cut = self.read_optional("cut", |value| match expect_string(value)? {
            "drop" => Ok(NetworkPartitionMode::Drop),
            "hold" => Ok(NetworkPartitionMode::Hold),
            other => {
                Err(format!("unknown value {other:?}; expected drop (lose messages) or hold (delay them)"))
            }
        })?;
        Ok(cut.unwrap_or(NetworkPartitionMode::Drop))
    }

    fn target_node(&mut self, field: &'static str) -> Result<NodeId, DrillError> {
        if let Some(node) = self.implied_node {
            return Ok(node);
        }
        let names = self.cluster_names;
        self.read_required(field, "a node such as \"eu-1\"", |value| parse_node(value, names))
    }

    fn peer_node(&mut self, field: &'static str, _: NodeId) -> Result<NodeId, DrillError> {
        self.target_node(field)
    }

    fn one_side_of_network_partition(
        &mut self,
        field: &'static str,
        _: Option<NodeId>,
    ) -> Result<Vec<NodeId>, DrillError> {
        self.nodes(field)
    }

    fn nodes(&mut self, field: &'static str) -> Result<Vec<NodeId>, DrillError> {
        let names = self.cluster_names;
        self.read_required(field, "a list of nodes such as [\"eu-1\", \"us-2\"]", |value| {
            let list = value.as_array().ok_or("must be a list of nodes such as [\"eu-1\", \"us-2\"]")?;
            let nodes: Result<Vec<NodeId>, String> =
                list.iter().map(|value| parse_node(value, names)).collect();
            nodes.and_then(
                |nodes| if nodes.is_empty() { Err("must not be empty".to_owned()) } else { Ok(nodes) },
            )
        })
    }

    /// Reads the `percent` field, and converts it to parts per thousand.
    fn affected_messages_permille(&mut self, _: RangeInclusive<u64>) -> Result<u16, DrillError> {
        self.read_required("percent", "a number from 0.1 to 100", |value| {
            let number = value.as_float().or_else(|| value.as_integer().map(|whole| whole as f64));
            match number {
                Some(percent) if (0.1..=100.0).contains(&percent) => Ok((percent * 10.0).round() as u16),
                _ => Err("must be a number from 0.1 to 100".to_owned()),
            }
        })
    }

    fn added_latency_ms(&mut self, example: &'static str, _: RangeInclusive<u64>) -> Result<u64, DrillError> {
        self.read_duration_ms("by", &format!("a duration such as {example:?}"))
    }

    /// Reads a Boolean field, which defaults to false.
    fn bool_parameter(&mut self, field: &'static str) -> Result<bool, DrillError> {
        let flag = self.read_optional(field, |value| {
            value.as_bool().ok_or_else(|| "must be true or false".to_owned())
        })?;
        Ok(flag.unwrap_or(false))
    }

    fn drift_ppm(&mut self) -> Result<i32, DrillError> {
        self.read_required("ppm", "an integer from -500000 to 500000", |value| {
            let number = value.as_integer().and_then(|number| i32::try_from(number).ok());
            let allowed = number.filter(|ppm| (-500_000..=500_000).contains(ppm));
            allowed.ok_or_else(|| "must be an integer from -500000 to 500000".to_owned())
        })
    }

    fn clock_step_ms(&mut self) -> Result<i64, DrillError> {
        self.read_required("by", "a duration such as \"6h\", or \"-6h\" to set the clock back", |value| {
            let text = expect_string(value)?;
            let (sign, rest) = text.strip_prefix('-').map_or((1, text), |rest| (-1, rest));
            parse_duration_ms(rest).map(|ms| sign * i64::try_from(ms).unwrap_or(i64::MAX))
        })
    }

    fn clock_rewind_ms(&mut self) -> Result<u64, DrillError> {
        self.read_duration_ms("by", "a duration such as \"6h\"")
    }
}

fn expect_string(value: &Value) -> Result<&str, String> {
    value.as_str().ok_or_else(|| "must be a quoted string".to_owned())
}

fn parse_node(value: &Value, names: &ClusterNames) -> Result<NodeId, String> {
    let name = expect_string(value)?;
    let found = names.find_node_id(name);
    found.ok_or_else(|| {
        format!("unknown node {name:?}; expected one of: {}", names.initial_node_names().join(", "))
    })
}
