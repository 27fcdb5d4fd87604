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
fn check(page: &str, heading: &str, settings: &[&dyn Debug]) {
    let field = |line: &str| {
        let line = line.strip_prefix("    ").filter(|line| !line.starts_with([' ', '}', ']', ')']))?;
        let (name, value) = line.split_once(": ")?;
        Some((name.to_owned(), value.trim_end_matches(',').replace('"', "")))
    };
    let text: String = settings.iter().map(|settings| format!("{settings:#?}\n")).collect();
    let fields: BTreeMap<String, String> = text.lines().filter_map(field).collect();
    let mut shown = BTreeMap::new();
    for row in Page::read(page).unwrap().table(heading) {
        let name = row[0].trim_matches('`').to_owned();
        let default = row[1].strip_prefix('`').and_then(|default| default.strip_suffix('`'));
        let default = default.map_or_else(|| fields.get(&name).cloned().unwrap_or_default(), str::to_owned);
        shown.insert(name, default);
    }
    assert_eq!(shown, fields, "{page}");
}

#[test]
fn every_setting_is_documented_with_its_default() {
    check(
        "docs/guides/rust-client.md",
        "Settings",
        &[&ClientConfig::new(["127.0.0.1:7001"], "dev", TlsConfig::default())],
    );
    check("docs/guides/rust-web.md", "Settings", &[&SessionConfig::new("shop"), &CookieConfig::default()]);
}
