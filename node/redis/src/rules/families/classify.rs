//! Finds a key's family, and what Sojourn's rules do with the key.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use sojourn_config::WriteAfterDeleteRule;

use super::counts::{DistinctCount, FamilyCounts, Property};
use super::libraries::{find_library_of_key, session_library_name};
use super::pattern::{NAME_BYTES_MAX, NameContext, SplitName, split_name};
use super::user_search::{find_paths_in_use, has_login_marker, search_user};
use super::vocabulary::{suggests_other_use, suggests_sessions};
use super::{Family, KeyKind};
use crate::keyspace::{KeyContent, StoredUser, is_expiry_trigger, is_principal_index, read_user};
use crate::rules::{KeyPrefixRules, SessionLibrary, is_cached_session};

/// A key that was sampled in Redis, or that a client wrote.
pub(crate) struct ObservedKey<'a> {
    pub(crate) database: u32,
    pub(crate) name: &'a [u8],
    /// The name that `TYPE` returns.
    pub(crate) type_name: &'a str,
    /// `None` if Sojourn cannot store the key, because of its type or size.
    pub(crate) content: Option<&'a KeyContent<'a>>,
    pub(crate) is_created: bool,
}

/// Returns the key's family, and its counts as the only member. `public_prefix` may be printed in any case.
pub(crate) fn classify(
    rules: &KeyPrefixRules,
    key: &ObservedKey<'_>,
    public_prefix: &str,
) -> (Family, FamilyCounts) {
    let name = key.name;
    let rule = key.content.map_or(WriteAfterDeleteRule::Always, |content| rules.logout_rule(name, content));
    let is_protected = rule != WriteAfterDeleteRule::Always;
    let is_storable_type = matches!(key.type_name, "string" | "hash" | "set" | "zset");
    let mut counts = FamilyCounts::default();
    counts.types.insert(key.type_name.to_owned(), 1);
    counts.distinct_keys = DistinctCount::of(name);
    counts.set(Property::Examined, true);
    counts.set(Property::Created, key.is_created);
    counts.set(Property::Protected, is_protected);
    counts.set(Property::ExplicitRule, rules.configured_logout_rule(name).is_some());
    counts.set(Property::Listed, rules.should_store_key_name(name));
    counts.set(Property::TooLarge, is_storable_type && key.content.is_none());
    counts.set(Property::UnsupportedType, !is_storable_type);

    let option_len = if name.starts_with(public_prefix.as_bytes()) { public_prefix.len() } else { 0 };
    let context = NameContext { public_len: rules.longest_prefix_len(name).max(option_len), user: None };
    let mut split = split_name(name, context);
    let kind = find_kind(key, &split, is_protected);
    if !kind.may_be_session() {
        split.pattern = split.pattern.without_inner_words();
    } else if let Some(user) = key.content.and_then(|content| count_user(rules, name, content, &mut counts)) {
        counts.distinct_users = DistinctCount::of(user.as_bytes());
        split = split_name(name, NameContext { user: Some(&user), ..context });
    }
    (Family { database: key.database, pattern: split.pattern, kind }, counts)
}

fn find_kind(key: &ObservedKey<'_>, split: &SplitName, is_protected: bool) -> KeyKind {
    let name_start = &key.name[..key.name.len().min(NAME_BYTES_MAX)];
    if let Some(library) = key.content.and_then(|content| SessionLibrary::recognize(key.name, content)) {
        return match is_cached_session(key.name) {
            true => KeyKind::CachedSession,
            false => KeyKind::Session(Some(session_library_name(library).to_owned())),
        };
    }
    let can_be_session = match key.content {
        // A number is a counter or a flag.
        Some(KeyContent::String(value)) => !value.iter().all(u8::is_ascii_digit),
        Some(KeyContent::Hash(_)) => true,
        _ => false,
    };
    let value: &[u8] = if let Some(KeyContent::String(value)) = key.content { value } else { &[] };
    let is_lock = key.name.last_chunk::<4>().is_some_and(|end| end.eq_ignore_ascii_case(b"lock"));
    if is_principal_index(name_start) || is_expiry_trigger(name_start) {
        KeyKind::SpringIndex
    } else if is_protected && can_be_session {
        KeyKind::Session(None)
    } else if let Some(library) = find_library_of_key(name_start, key.type_name, value) {
        KeyKind::Library(library.name.to_owned())
    } else if can_be_session && !is_lock && is_named_like_session(name_start, split) {
        KeyKind::SessionLike
    } else {
        KeyKind::Other
    }
}

/// Accepts a fixed prefix before a generated ID, and also a name such as `session:ID:data`.
fn is_named_like_session(name: &[u8], split: &SplitName) -> bool {
    let prefix = split.pattern.fixed_start();
    match split.pattern.is_masked() {
        false => split.ends_with_generated_id && !suggests_other_use(&prefix),
        true => {
            split.has_id_before_suffix
                && suggests_sessions(&prefix)
                && !suggests_other_use(&String::from_utf8_lossy(name))
        }
    }
}

/// Counts whether a global logout would find the session, and returns its user if it seems to have one.
fn count_user(
    rules: &KeyPrefixRules,
    name: &[u8],
    content: &KeyContent<'_>,
    counts: &mut FamilyCounts,
) -> Option<String> {
    counts.set(Property::HasUserPath, !rules.user_paths(name, content).is_empty());
    counts.set(Property::ExplicitUserPath, rules.has_configured_user_paths(name));
    let is_logged_in = has_login_marker(content);
    counts.set(Property::LoginMarker, is_logged_in);
    let user = read_user(rules, name, content);
    counts.user_paths_in_use.extend(find_paths_in_use(rules, (name, content), &user));
    counts.set(Property::UserInferred, matches!(user, StoredUser::Inferred(_)));
    let property = match user {
        StoredUser::Named(user) | StoredUser::Inferred(user) => {
            counts.set(Property::UserNamed, true);
            return Some(user);
        }
        StoredUser::Anonymous if is_logged_in => Property::UserUnreadable,
        StoredUser::Anonymous => Property::UserAnonymous,
        StoredUser::Ambiguous => Property::UserAmbiguous,
        StoredUser::Unreadable => Property::UserUnreadable,
    };
    counts.set(property, true);
    let (path, user) = search_user(name, content)?;
    counts.user_path_matches.insert(path.to_owned(), 1);
    Some(user)
}

impl KeyPrefixRules {
    /// Returns the length of the longest prefix of `name` that the operator has written in a rule.
    fn longest_prefix_len(&self, name: &[u8]) -> usize {
        let prefixes = (self.after_delete_rule_by_prefix.0.iter().map(|(prefix, _)| prefix))
            .chain(self.user_paths_by_prefix.0.iter().map(|(prefix, _)| prefix))
            .chain(self.is_listable_by_prefix.0.iter().map(|(prefix, _)| prefix));
        prefixes.filter(|prefix| name.starts_with(prefix.as_bytes())).map(String::len).max().unwrap_or(0)
    }
}
