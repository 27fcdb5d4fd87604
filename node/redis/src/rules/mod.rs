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
pub(crate) mod families;
mod id_format;
mod key_format;
mod session_library;
mod signature;
#[cfg(test)]
mod tests;
mod user_paths;

pub(crate) use self::current::{CurrentRules, RulesSnapshot};
pub(crate) use self::key_format::is_cached_session;
pub(crate) use self::session_library::SessionLibrary;

use std::collections::BTreeMap;

use sojourn_config::{RedisKeyPrefixConfig, WriteAfterDeleteRule};
use sojourn_service::internal::RedisRule;

use self::user_paths::FrameworkUserIdPaths;
use crate::keyspace::KeyContent;

/// The settings that apply to each Redis key, such as whether it can be written again after a delete. They
/// come from the `[[redis.prefix]]` configuration sections, with built-in defaults for well-known session
/// libraries.
pub(crate) struct KeyPrefixRules {
    after_delete_rule_by_prefix: SettingByKeyPrefix<WriteAfterDeleteRule>,
    json_merge_enabled_by_prefix: SettingByKeyPrefix<bool>,
    user_paths_by_prefix: SettingByKeyPrefix<Vec<Vec<String>>>,
    is_listable_by_prefix: SettingByKeyPrefix<bool>,
    framework_user_id_paths: FrameworkUserIdPaths,
}

impl KeyPrefixRules {
    pub(crate) fn new(configured: &[RedisKeyPrefixConfig]) -> Self {
        Self {
            after_delete_rule_by_prefix: SettingByKeyPrefix::new(configured, |prefix| prefix.after_delete),
            json_merge_enabled_by_prefix: SettingByKeyPrefix::new(configured, |prefix| prefix.json),
            user_paths_by_prefix: SettingByKeyPrefix::new(configured, |prefix| {
                prefix.principal.as_deref().map(split_paths)
            }),
            is_listable_by_prefix: SettingByKeyPrefix::new(configured, |prefix| Some(prefix.listed)),
            framework_user_id_paths: FrameworkUserIdPaths::new(),
        }
    }

    pub(crate) fn with_cluster_rules(mut self, cluster: &BTreeMap<String, RedisRule>) -> Self {
        for (prefix, rule) in cluster {
            self.after_delete_rule_by_prefix.insert(prefix, rule.after_delete);
            self.json_merge_enabled_by_prefix.insert(prefix, rule.json);
            self.user_paths_by_prefix.insert(prefix, rule.principal.as_deref().map(split_paths));
            self.is_listable_by_prefix.insert(prefix, rule.listed);
        }
        self
    }

    /// Returns the rule that decides whether the key can be written with `content` after a delete.
    pub(crate) fn logout_rule(&self, name: &[u8], content: &KeyContent<'_>) -> WriteAfterDeleteRule {
        self.resolve_logout_rule(name, || SessionLibrary::recognize(name, content))
    }

    /// Like [`Self::logout_rule`], for content that `INCR` or `SET NX` has written.
    pub(crate) fn logout_rule_of_counter_or_lock(
        &self,
        name: &[u8],
        content: &KeyContent<'_>,
    ) -> WriteAfterDeleteRule {
        self.resolve_logout_rule(name, || SessionLibrary::recognize_despite_counter_or_lock(name, content))
    }

    fn resolve_logout_rule(
        &self,
        name: &[u8],
        recognize: impl FnOnce() -> Option<SessionLibrary>,
    ) -> WriteAfterDeleteRule {
        self.configured_logout_rule(name)
            .or_else(|| recognize().map(SessionLibrary::logout_rule))
            .unwrap_or(WriteAfterDeleteRule::Always)
    }

    pub(crate) fn configured_logout_rule(&self, name: &[u8]) -> Option<WriteAfterDeleteRule> {
        self.after_delete_rule_by_prefix.get(name).copied()
    }

    /// Returns whether the key's logout rule is `if_seen_absent`. This runs on every read, so it must not allocate.
    #[inline]
    pub(crate) fn tracks_reads(&self, name: &[u8], content: &KeyContent<'_>) -> bool {
        match self.configured_logout_rule(name) {
            Some(rule) => rule == WriteAfterDeleteRule::IfSeenAbsent,
            None => SessionLibrary::recognizes_php_session(name, content),
        }
    }

    /// Returns whether `name` has a configured logout rule, or a library's default format. Only the content can
    /// confirm the latter, so this must never decide whether a write is discarded.
    pub(crate) fn is_named_like_session(&self, name: &[u8]) -> bool {
        match self.configured_logout_rule(name) {
            Some(rule) => rule != WriteAfterDeleteRule::Always,
            None => key_format::find(name).is_some(),
        }
    }

    /// Returns whether some content would give the key `name` a logout rule.
    pub(crate) fn may_have_logout_rule(&self, name: &[u8]) -> bool {
        match self.configured_logout_rule(name) {
            Some(rule) => rule != WriteAfterDeleteRule::Always,
            // Each library's default format also ends with such an ID.
            None => key_format::ends_with_session_id(name),
        }
    }

    /// Returns whether the key's JSON object is stored member by member, so that concurrent changes to
    /// different members are all kept. Only the configuration can enable this.
    pub(crate) fn merges_json_members(&self, name: &[u8]) -> bool {
        self.json_merge_enabled_by_prefix.get(name).is_some_and(|merges| *merges)
    }

    /// Returns the paths at which the key's content may name the logged-in user, in order of preference, such as
    /// `["passport", "user"]`. For a hash, a path starts with a hash field.
    pub(crate) fn user_paths(&self, name: &[u8], content: &KeyContent<'_>) -> &[Vec<String>] {
        match self.user_paths_by_prefix.get(name) {
            Some(configured) => configured,
            None => self.framework_user_id_paths.for_key(name, SessionLibrary::recognize(name, content)),
        }
    }

    pub(crate) fn has_configured_user_paths(&self, name: &[u8]) -> bool {
        self.user_paths_by_prefix.get(name).is_some()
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

/// Splits a `principal` setting, which has one path per line.
fn split_paths(setting: &str) -> Vec<Vec<String>> {
    setting.lines().map(split_dotted_path).filter(|path| !path.is_empty()).collect()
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
