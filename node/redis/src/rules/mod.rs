//! Resolves the per-key settings: the logout rule, JSON merging, the location of the principal, and whether
//! the key is listed.
//!
//! Each setting is resolved independently. The first configured prefix that matches the key and defines the
//! setting wins, unless a cluster rule with a prefix at least as long does so too. If there is neither,
//! the built-in rule of the key's session library applies.
//!
//! This module is pure: it uses no clock, randomness or I/O.

mod builtin;
mod current;
mod families;
mod id_format;
#[cfg(test)]
mod tests;
mod user_paths;

pub(crate) use self::builtin::is_cached_session;
pub(crate) use self::current::{CurrentRules, RulesSnapshot};
pub(crate) use self::families::KeyPrefixCounter;

use std::collections::BTreeMap;

use sojourn_config::{RedisKeyPrefixConfig, WriteAfterDeleteRule};
use sojourn_service::internal::RedisRule;

use self::builtin::SessionLibrary;
use self::user_paths::FrameworkUserIdPaths;

/// The settings that apply to each Redis key, such as whether it can be written again after a delete. They
/// come from the `[[redis.prefix]]` configuration sections, with built-in defaults for well-known session
/// libraries.
pub(crate) struct KeyPrefixRules {
    after_delete_rule_by_prefix: SettingByKeyPrefix<WriteAfterDeleteRule>,
    json_merge_enabled_by_prefix: SettingByKeyPrefix<bool>,
    user_field_path_by_prefix: SettingByKeyPrefix<Vec<String>>,
    is_listable_by_prefix: SettingByKeyPrefix<bool>,
    framework_user_id_paths: FrameworkUserIdPaths,
}

impl KeyPrefixRules {
    pub(crate) fn new(configured: &[RedisKeyPrefixConfig]) -> Self {
        Self {
            after_delete_rule_by_prefix: SettingByKeyPrefix::new(configured, |prefix| prefix.after_delete),
            json_merge_enabled_by_prefix: SettingByKeyPrefix::new(configured, |prefix| prefix.json),
            user_field_path_by_prefix: SettingByKeyPrefix::new(configured, |prefix| {
                prefix.principal.as_deref().map(split_dotted_path)
            }),
            is_listable_by_prefix: SettingByKeyPrefix::new(configured, |prefix| Some(prefix.listed)),
            framework_user_id_paths: FrameworkUserIdPaths::new(),
        }
    }

    pub(crate) fn with_cluster_rules(mut self, cluster: &BTreeMap<String, RedisRule>) -> Self {
        for (prefix, rule) in cluster {
            self.after_delete_rule_by_prefix.insert(prefix, rule.after_delete);
            self.json_merge_enabled_by_prefix.insert(prefix, rule.json);
            self.user_field_path_by_prefix.insert(prefix, rule.principal.as_deref().map(split_dotted_path));
            self.is_listable_by_prefix.insert(prefix, rule.listed);
        }
        self
    }

    /// Returns the rule that decides whether the key `name` can be written again after it is deleted. The
    /// key's value is not considered. This runs on every read, so it must not allocate.
    pub(crate) fn write_after_delete_rule(&self, name: &[u8]) -> WriteAfterDeleteRule {
        self.write_after_delete_rule_for_value(name, &[])
    }

    /// Returns the logout rule of a string key, which decides whether the key can be written again after a
    /// delete. The rule depends on the key's name, and on whether `value` has the format of a known session
    /// library.
    pub(crate) fn write_after_delete_rule_for_value(
        &self,
        name: &[u8],
        value: &[u8],
    ) -> WriteAfterDeleteRule {
        match self.after_delete_rule_by_prefix.get(name) {
            Some(configured) => *configured,
            None => SessionLibrary::detect(name, value)
                .map_or(WriteAfterDeleteRule::Always, SessionLibrary::write_after_delete_rule),
        }
    }

    /// Returns whether some value would give the key `name` a logout rule.
    pub(crate) fn may_have_logout_rule(&self, name: &[u8]) -> bool {
        self.write_after_delete_rule(name) != WriteAfterDeleteRule::Always
            || !self.has_configured_after_delete_rule(name) && builtin::ends_with_session_id(name)
    }

    /// Returns whether the configuration has an explicit `after_delete` rule for a prefix of this key, even
    /// if that rule is the default, `always`. The rule decides whether a deleted key can be written again.
    pub(crate) fn has_configured_after_delete_rule(&self, name: &[u8]) -> bool {
        self.after_delete_rule_by_prefix.get(name).is_some()
    }

    /// Returns whether the key's JSON object is stored member by member, so that concurrent changes to
    /// different members are all kept. Only the configuration can enable this.
    pub(crate) fn merges_json_members(&self, name: &[u8]) -> bool {
        self.json_merge_enabled_by_prefix.get(name).is_some_and(|merges| *merges)
    }

    /// Returns the paths at which the key's content may name the logged-in user, in order of preference, such as
    /// `["passport", "user"]`. For a hash, a path starts with a hash field. `value` is the key's string value, or `None`
    /// for a hash.
    pub(crate) fn paths_to_username_field(&self, name: &[u8], value: Option<&[u8]>) -> &[Vec<String>] {
        match self.user_field_path_by_prefix.get(name) {
            Some(configured) if configured.is_empty() => &[],
            Some(configured) => std::slice::from_ref(configured),
            None => self.framework_user_id_paths.user_id_paths_for_key(name, value.unwrap_or_default()),
        }
    }

    /// Returns whether the key's name is stored in its record, so that `KEYS` and `SCAN` can return it. This
    /// is configured per key prefix, with the `listed` setting. If several prefixes match, the first in the
    /// configuration wins: `app:secret:` overrides a later `app:`.
    pub(crate) fn should_store_key_name(&self, name: &[u8]) -> bool {
        self.is_listable_by_prefix.get(name).is_some_and(|listed| *listed)
    }

    /// Returns whether the names of all keys that start with `prefix` are stored, so that `KEYS` and `SCAN`
    /// can return all of them.
    pub(crate) fn stores_all_key_names_with_prefix(&self, prefix: &[u8]) -> bool {
        for (configured, listed) in &self.is_listable_by_prefix.0 {
            if prefix.starts_with(configured.as_bytes()) {
                return *listed;
            }
            // An earlier, longer prefix excludes some of the keys that start with `prefix`.
            if !listed && configured.as_bytes().starts_with(prefix) {
                return false;
            }
        }
        false
    }
}

/// A lookup table from key prefixes to the values of one configuration setting. The entries are in
/// configuration order, and the first prefix that matches a key wins.
struct SettingByKeyPrefix<T>(Vec<(String, T)>);

impl<T> SettingByKeyPrefix<T> {
    fn new(
        configured: &[RedisKeyPrefixConfig],
        setting: impl Fn(&RedisKeyPrefixConfig) -> Option<T>,
    ) -> Self {
        let entry = |prefix: &RedisKeyPrefixConfig| Some((prefix.starts_with.clone(), setting(prefix)?));
        Self(configured.iter().filter_map(entry).collect())
    }

    /// Adds a value that overrides those of equal and shorter prefixes.
    fn insert(&mut self, prefix: &str, value: Option<T>) {
        let Some(value) = value else { return };
        let overridden = self.0.iter().position(|(other, _)| prefix.starts_with(other));
        self.0.insert(overridden.unwrap_or(self.0.len()), (prefix.to_owned(), value));
    }

    fn get(&self, name: &[u8]) -> Option<&T> {
        self.0.iter().find(|(prefix, _)| name.starts_with(prefix.as_bytes())).map(|(_, value)| value)
    }
}

/// Splits a configured path into field names. `\.` is a dot within a name, as Devise's names have.
fn split_dotted_path(dotted: &str) -> Vec<String> {
    let mut names: Vec<String> = Vec::new();
    for part in dotted.split('.') {
        match names.last_mut() {
            Some(name) if name.ends_with('\\') => {
                name.pop();
                name.extend([".", part]);
            }
            _ => names.push(part.to_owned()),
        }
    }
    names.retain(|name| !name.is_empty());
    names
}
