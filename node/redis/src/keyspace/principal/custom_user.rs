//! Infers the name of an application's own Spring Security principal.
//!
//! A session has the object's fields, but not the code of its `getUsername()`. A field `username` is often only a
//! display name, so it counts only if no other field could be the login name. Login names have too many labels to
//! list, so every string is a rival unless its label rules that out.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::BTreeSet;

use super::document::{Node, Value};
use super::{StoredUser, spring_classes};

/// The number of fields, including those of wrapped objects, beyond which a principal is ambiguous.
const FIELDS_MAX: usize = 1_024;
/// The longest field name that is interpreted.
const LABEL_BYTES_MAX: usize = 64;
/// Classes whose fields are internals, such as those of collections, dates and authorities.
const LIBRARY_PACKAGES: [&[u8]; 3] = [b"java.", b"org.hibernate.", b"org.springframework."];
/// The fields of OAuth and SAML principals, whose subclasses and wrappers can return any attribute.
const FEDERATED_FIELDS: [&str; 3] = ["nameAttributeKey", "idToken", "sessionIndexes"];
/// Labels of personal names, in lowercase and without underscores.
const DISPLAY_NAMES: &str =
    "name displayname familyname firstname fullname givenname lastname middlename nickname realname surname";
/// Last words of labels that are no login name, as in `passwordHash` and `createdAt`.
const NON_LOGIN_WORDS: &str = "at authorities authority avatar bio birthday city country date description gender hash \
    image ip language locale passwd password photo picture provider pwd role roles salt secret sex state status time \
    timezone title token type url zone";
/// Last words of labels under which a number can be a login name, as in `studentId`.
const NUMERIC_LOGIN_WORDS: &str = "account code id login mobile no number phone tel telephone";

pub(super) fn infer(principal: Value<'_>) -> StoredUser {
    let mut usernames = Vec::new();
    let mut rivals = Vec::new();
    let mut pending = vec![principal];
    let mut visited = BTreeSet::from([principal.id]);
    let mut field_count = 0;
    while let Some(object) = pending.pop() {
        field_count += object.fields().len();
        if field_count > FIELDS_MAX || FEDERATED_FIELDS.iter().any(|name| object.field(name).is_some()) {
            return StoredUser::Ambiguous;
        }
        if let Some(name) = spring_classes::find_known_name(object) {
            usernames.push(name);
            continue;
        }
        if LIBRARY_PACKAGES.iter().any(|package| object.class().starts_with(package)) {
            continue;
        }
        for (label, value) in object.fields() {
            let label = label.text().filter(|label| label.len() <= LABEL_BYTES_MAX).unwrap_or_default();
            match classify(&String::from_utf8_lossy(label), value) {
                FieldKind::Username => usernames.push(value),
                FieldKind::Rival => rivals.push(value),
                FieldKind::Wrapped if visited.insert(value.id) => pending.push(value),
                FieldKind::Wrapped | FieldKind::Unrelated => {}
            }
        }
    }
    let Some(name) = usernames.first().and_then(|name| name.to_name()) else { return StoredUser::Unreadable };
    let is_name = |value: &Value<'_>| match value.node() {
        Node::Text(text) => **text == *name.as_bytes(),
        _ => value.to_name().as_ref() == Some(&name),
    };
    if usernames.iter().chain(&rivals).all(is_name) {
        StoredUser::Inferred(name)
    } else {
        StoredUser::Ambiguous
    }
}

enum FieldKind {
    Username,
    /// Another value that could be the login name.
    Rival,
    /// An object whose fields count as the principal's.
    Wrapped,
    Unrelated,
}

fn classify(label: &str, value: Value<'_>) -> FieldKind {
    let whole = label.replace('_', "").to_ascii_lowercase();
    let last_word = last_word(label).to_ascii_lowercase();
    let is_listed = |list: &str, word: &str| list.split(' ').any(|listed| listed == word);
    match value.node() {
        _ if is_listed(NON_LOGIN_WORDS, &last_word) => FieldKind::Unrelated,
        Node::Map(_) | Node::Object { .. } => FieldKind::Wrapped,
        Node::Text(text) if text.is_empty() => FieldKind::Unrelated,
        Node::Text(_) | Node::Integer(_) if whole == "username" => FieldKind::Username,
        Node::Text(text) if last_word == "id" && is_generated_id(text) => FieldKind::Unrelated,
        Node::Integer(_) if matches!(whole.as_str(), "id" | "userid") => FieldKind::Unrelated,
        Node::Text(_) if !is_listed(DISPLAY_NAMES, &whole) => FieldKind::Rival,
        Node::Integer(_) if is_listed(NUMERIC_LOGIN_WORDS, &last_word) => FieldKind::Rival,
        _ => FieldKind::Unrelated,
    }
}

/// Splits a label in camel case or snake case.
fn last_word(label: &str) -> &str {
    let is_boundary =
        |pair: &[u8]| pair[0] == b'_' || pair[0].is_ascii_lowercase() && pair[1].is_ascii_uppercase();
    label.as_bytes().windows(2).rposition(is_boundary).map_or(label, |index| &label[index + 1..])
}

/// Returns whether `id` is a UUID or a MongoDB `ObjectId`, which nobody types into a login form.
fn is_generated_id(id: &[u8]) -> bool {
    matches!(id.len(), 24 | 36) && id.iter().all(|byte| byte.is_ascii_hexdigit() || *byte == b'-')
}
