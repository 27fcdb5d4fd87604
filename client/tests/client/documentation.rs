//! Checks the documentation's settings tables against the configuration structs.

use std::collections::BTreeMap;
use std::fmt::Debug;

use sojourn_client::web::{CookieConfig, SessionConfig};
use sojourn_client::{ClientConfig, TlsConfig};
use sojourn_docs::Page;

/// Asserts that the tables under `heading` list exactly the fields of `settings`.
///
/// A default that is formatted as code must also match the field's value.
#[track_caller]
fn assert_settings_documented(page: &str, heading: &str, settings: &[&dyn Debug]) {
    let parse_field = |line: &str| {
        let line = line.strip_prefix("    ").filter(|line| !line.starts_with([' ', '}', ']', ')']))?;
        let (name, value) = line.split_once(": ")?;
        Some((name.to_owned(), value.trim_end_matches(',').replace('"', "")))
    };
    let text: String = settings.iter().map(|settings| format!("{settings:#?}\n")).collect();
    let fields: BTreeMap<String, String> = text.lines().filter_map(parse_field).collect();
    let mut documented = BTreeMap::new();
    for row in Page::read(page).unwrap().table_rows(heading) {
        let name = row[0].trim_matches('`').to_owned();
        let default = row[1].strip_prefix('`').and_then(|default| default.strip_suffix('`'));
        let default = default.map_or_else(|| fields.get(&name).cloned().unwrap_or_default(), str::to_owned);
        documented.insert(name, default);
    }
    assert_eq!(documented, fields, "{page}");
}

#[test]
fn every_setting_is_documented_with_its_default() {
    assert_settings_documented(
        "docs/guides/rust-client.md",
        "Settings",
        &[&ClientConfig::new(["127.0.0.1:7001"], "dev", TlsConfig::default())],
    );
    assert_settings_documented(
        "docs/guides/rust-web.md",
        "Settings",
        &[&SessionConfig::new("shop"), &CookieConfig::default()],
    );
}
