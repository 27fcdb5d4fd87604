//! Resolves the per-key settings: the logout rule, JSON merging, the location of the principal, and whether
//! the key is listed.
//!
//! Each setting is resolved independently. The first configured prefix that matches the key and defines the
//! setting wins. If there is none, the built-in rule of the key's session library applies.
//!
//! This module is pure: it uses no clock, randomness or I/O.

mod builtin;
mod families;
mod id_format;
#[cfg(test)]
mod tests;

pub(crate) use self::families::KeyFamilyCounter;

use sojourn_config::{AfterDelete, PrefixConfig};

use self::builtin::{PrincipalPaths, SessionLibrary};

/// The per-key settings from the `[[redis.prefix]]` sections, with the built-in rules as a fallback.
pub(crate) struct KeyRules {
    logout_rules: PrefixTable<AfterDelete>,
    json_merging: PrefixTable<bool>,
    principal_paths: PrefixTable<Vec<String>>,
    listed: PrefixTable<bool>,
    builtin_principal_paths: PrincipalPaths,
}

impl KeyRules {
    pub(crate) fn new(configured: &[PrefixConfig]) -> Self {
        Self {
            logout_rules: PrefixTable::new(configured, |prefix| prefix.after_delete),
            json_merging: PrefixTable::new(configured, |prefix| prefix.json),
            principal_paths: PrefixTable::new(configured, |prefix| {
                prefix.principal.as_deref().map(split_path)
            }),
            listed: PrefixTable::new(configured, |prefix| Some(prefix.listed)),
            builtin_principal_paths: PrincipalPaths::new(),
        }
    }

    /// Returns the logout rule for a key, based only on its name. This runs on every read, so it must not
    /// allocate.
    pub(crate) fn logout_rule(&self, name: &[u8]) -> AfterDelete {
        self.logout_rule_for_value(name, &[])
    }

    /// Returns the logout rule for a string key, based on its name and on any session library signature in
    /// its value.
    pub(crate) fn logout_rule_for_value(&self, name: &[u8], value: &[u8]) -> AfterDelete {
        match self.logout_rules.get(name) {
            Some(configured) => *configured,
            None => {
                SessionLibrary::detect(name, value).map_or(AfterDelete::Always, SessionLibrary::logout_rule)
            }
        }
    }

    /// Returns whether a configured prefix sets the key's logout rule, even if it sets the rule to `always`.
    pub(crate) fn has_configured_rule(&self, name: &[u8]) -> bool {
        self.logout_rules.get(name).is_some()
    }

    /// Returns whether the key's JSON members are merged individually across regions. No built-in rule
    /// enables this.
    pub(crate) fn merges_json(&self, name: &[u8]) -> bool {
        self.json_merging.get(name).is_some_and(|merges| *merges)
    }

    /// Returns the path to the user name in the key's content, or an empty path if none is known. The first
    /// element names a top-level member or a hash field. `value` is `None` for a hash.
    pub(crate) fn principal_path(&self, name: &[u8], value: Option<&[u8]>) -> &[String] {
        match self.principal_paths.get(name) {
            Some(configured) => configured,
            None => self.builtin_principal_paths.get(name, value.unwrap_or_default()),
        }
    }

    /// Returns whether the key's name is stored in its record, for `KEYS` and `SCAN`. The first matching
    /// prefix decides, so an earlier, longer prefix can exclude some keys.
    pub(crate) fn is_listed(&self, name: &[u8]) -> bool {
        self.listed.get(name).is_some_and(|listed| *listed)
    }

    /// Returns whether every key that starts with `prefix` is listed.
    pub(crate) fn lists_all_with_prefix(&self, prefix: &[u8]) -> bool {
        for (configured, listed) in &self.listed.0 {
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

/// The values of one setting by key prefix, in configuration order.
struct PrefixTable<T>(Vec<(String, T)>);

impl<T> PrefixTable<T> {
    fn new(configured: &[PrefixConfig], setting: impl Fn(&PrefixConfig) -> Option<T>) -> Self {
        let entry = |prefix: &PrefixConfig| Some((prefix.starts_with.clone(), setting(prefix)?));
        Self(configured.iter().filter_map(entry).collect())
    }

    fn get(&self, name: &[u8]) -> Option<&T> {
        self.0.iter().find(|(prefix, _)| name.starts_with(prefix.as_bytes())).map(|(_, value)| value)
    }
}

fn split_path(dotted: &str) -> Vec<String> {
    dotted.split('.').filter(|part| !part.is_empty()).map(str::to_owned).collect()
}
