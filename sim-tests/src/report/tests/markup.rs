//! A minimal HTML checker. It verifies that tags are balanced, attributes are quoted, and IDs are unique.

use std::collections::BTreeSet;

const RAW_TEXT_ELEMENTS: [&str; 2] = ["style", "script"];

/// Checks that a page is well-formed XML, except for the contents of its `style` and `script` elements.
pub(super) fn check_well_formed(page: &str) -> Result<(), String> {
    let mut rest = page.strip_prefix("<!DOCTYPE html>\n").ok_or("no doctype")?;
    let mut open_tags: Vec<&str> = Vec::new();
    let mut ids: BTreeSet<&str> = BTreeSet::new();
    while let Some(start) = rest.find('<') {
        check_text_is_escaped(&rest[..start])?;
        let end = start + rest[start..].find('>').ok_or("a tag without an end")?;
        let tag = &rest[start + 1..end];
        rest = &rest[end + 1..];
        if let Some(name) = tag.strip_prefix('/') {
            if open_tags.pop() != Some(name) {
                return Err(format!("</{name}> closes nothing"));
            }
            continue;
        }
        let name = tag.split([' ', '\n', '/']).next().unwrap_or_default();
        check_attributes(tag[name.len()..].trim_end_matches('/'), &mut ids)
            .map_err(|reason| format!("<{tag}>: {reason}"))?;
        if !tag.ends_with('/') {
            open_tags.push(name);
        }
        if RAW_TEXT_ELEMENTS.contains(&name) {
            rest = &rest[rest.find(&format!("</{name}>")).ok_or("style or script without an end")?..];
        }
    }
    check_text_is_escaped(rest)?;
    if open_tags.is_empty() { Ok(()) } else { Err(format!("never closed: {open_tags:?}")) }
}

fn check_attributes<'a>(mut rest: &'a str, ids: &mut BTreeSet<&'a str>) -> Result<(), String> {
    let mut names = BTreeSet::new();
    while !rest.trim().is_empty() {
        let (name, after) = rest.split_once("=\"").ok_or("an attribute without a value")?;
        let (value, after) = after.split_once('"').ok_or("a value without an end")?;
        check_text_is_escaped(value)?;
        let name = name.trim();
        if !names.insert(name) {
            return Err(format!("{name} twice"));
        }
        if name == "id" && !ids.insert(value) {
            return Err(format!("id {value} twice"));
        }
        rest = after;
    }
    Ok(())
}

fn check_text_is_escaped(text: &str) -> Result<(), String> {
    if text.contains(['<', '>']) {
        return Err(format!("bare markup in {text:?}"));
    }
    for after in text.split('&').skip(1) {
        if !["amp;", "lt;", "gt;", "quot;", "#39;"].iter().any(|entity| after.starts_with(entity)) {
            return Err(format!("a bare & before {after:?}"));
        }
    }
    Ok(())
}

#[test]
fn rejects_malformed_markup() {
    let page = |body: &str| format!("<!DOCTYPE html>\n<html>{body}</html>\n");
    assert_eq!(check_well_formed(&page("<p a=\"1\">x &amp; y<br/></p>")), Ok(()));
    for bad in ["<p>", "</p>", "<p a>x</p>", "<p a=\"1>x</p>", "a & b", "a > b", "<i id=\"1\"/><b id=\"1\"/>"]
    {
        assert!(check_well_formed(&page(bad)).is_err(), "{bad}");
    }
}
