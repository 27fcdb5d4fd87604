//! Parses the TOML configuration and grants files. Durations and sizes may have units, and errors name the
//! offending key.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::ops::Range;

use serde::de::DeserializeOwned;
use sojourn_files::quantity::{parse_bytes, parse_duration};
use toml::Spanned;
use toml::de::{DeTable, DeValue, Deserializer};

use crate::config_error::ConfigError;

/// A key in a TOML section, with the byte range of its value in the text.
struct TomlKeyValue {
    section: String,
    key: String,
    value_span: Range<usize>,
    string_value: Option<String>,
}

/// Parses TOML text into `T`. Durations and sizes may have units, such as `"30m"`, and errors name the
/// invalid setting.
pub fn parse<T: DeserializeOwned>(text: &str) -> Result<T, ConfigError> {
    let text = convert_durations_and_sizes(text)?;
    deserialize(&text, parse_document(&text)?)
}

fn parse_document(text: &str) -> Result<Spanned<DeTable<'_>>, ConfigError> {
    DeTable::parse(text)
        .map_err(|error| parse_error_at_offset(text, byte_offset_of_error(&error), error.message()))
}

/// Converts `document` to `T`. Errors refer to byte offsets, so `document` must have been parsed from `text`.
fn deserialize<T: DeserializeOwned>(text: &str, document: Spanned<DeTable<'_>>) -> Result<T, ConfigError> {
    let settings = parse_settings(text)?;
    T::deserialize(Deserializer::from(document)).map_err(|error| {
        let offset = byte_offset_of_error(&error);
        match settings.iter().find(|setting| setting.value_span.contains(&offset)) {
            Some(setting) => setting.to_config_error(text, error.message()),
            None => parse_error_at_offset(text, offset, error.message()),
        }
    })
}

/// Replaces strings such as `"30m"` and `"2GiB"` with numbers of milliseconds or bytes. The result has the
/// same line numbers, so errors still point to the right line.
fn convert_durations_and_sizes(text: &str) -> Result<String, ConfigError> {
    let mut replaced = String::with_capacity(text.len());
    let mut copied_up_to = 0;
    for setting in parse_settings(text)? {
        let Some(number) =
            setting.parse_quantity().map_err(|problem| setting.to_config_error(text, &problem))?
        else {
            continue;
        };
        replaced += &text[copied_up_to..setting.value_span.start];
        replaced += &number.to_string();
        copied_up_to = setting.value_span.end;
    }
    Ok(replaced + &text[copied_up_to..])
}

/// Returns the settings of all sections, ordered by their position in `text`.
fn parse_settings(text: &str) -> Result<Vec<TomlKeyValue>, ConfigError> {
    let file = parse_document(text)?;
    let mut settings = Vec::new();
    for (section, value) in file.get_ref() {
        let tables = value.get_ref().as_table().into_iter().chain(tables_in_array(value.get_ref()));
        tables.for_each(|table| collect_settings(section.get_ref(), table, &mut settings));
    }
    settings.sort_by_key(|setting| setting.value_span.start);
    Ok(settings)
}

/// Adds the settings of one section, and of its entries such as `[[http.gateway]]`. Other nested tables are
/// skipped, because users choose their keys: a Redis user named `ms` is not a duration.
fn collect_settings(section: &str, table: &DeTable<'_>, settings: &mut Vec<TomlKeyValue>) {
    for (key, value) in table {
        settings.push(TomlKeyValue {
            section: section.to_owned(),
            key: key.get_ref().to_string(),
            value_span: value.span(),
            string_value: value.get_ref().as_str().map(str::to_owned),
        });
        for entry in tables_in_array(value.get_ref()) {
            collect_settings(&format!("{section}.{}", key.get_ref()), entry, settings);
        }
    }
}

fn tables_in_array<'a, 'i>(value: &'a DeValue<'i>) -> impl Iterator<Item = &'a DeTable<'i>> {
    value.as_array().into_iter().flatten().filter_map(|item| item.get_ref().as_table())
}

impl TomlKeyValue {
    /// Parses this setting's string value, such as `"30m"` or `"2GiB"`, into milliseconds or bytes, depending
    /// on whether the key's name contains `ms` or `bytes`. Returns `None` if the value is not a string or the
    /// name contains neither.
    fn parse_quantity(&self) -> Result<Option<u64>, String> {
        let Some(text) = &self.string_value else { return Ok(None) };
        let has_unit = |unit| self.key.split('_').any(|word| word == unit);
        if has_unit("bytes") {
            return parse_bytes(text).map(Some);
        }
        if !has_unit("ms") {
            return Ok(None);
        }
        // The parser uses floating point, so "1.1s" is a few nanoseconds off.
        let milliseconds = parse_duration(text)?.as_secs_f64() * 1e3;
        if (milliseconds - milliseconds.round()).abs() > 1e-4 {
            return Err("expected a whole number of milliseconds".to_owned());
        }
        Ok(Some(milliseconds.round() as u64))
    }

    fn to_config_error(&self, text: &str, problem: &str) -> ConfigError {
        parse_error_at_offset(
            text,
            self.value_span.start,
            &format!("{}.{}: {problem}", self.section, self.key),
        )
    }
}

fn byte_offset_of_error(error: &toml::de::Error) -> usize {
    error.span().map_or(0, |span| span.start)
}

/// Builds a one-line parse error with the number of the line that contains byte `offset` of `text`. The error
/// does not quote that line, because it could contain a secret.
fn parse_error_at_offset(text: &str, offset: usize, detail: &str) -> ConfigError {
    let line = text.get(..offset).map_or(1, |before| 1 + before.matches('\n').count());
    ConfigError::Malformed { line, detail: detail.replace('\n', " ") }
}
