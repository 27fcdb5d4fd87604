//! PURE. Per-key settings: the logout rule, JSON merging, the principal's location and listing.
//!
//! Each setting resolves on its own: the first configured prefix that matches the key and sets it wins, and the
//! built-in rule of the key's session library applies otherwise.

mod builtin;
mod families;
mod shape;
#[cfg(test)]
mod tests;

pub(crate) use self::families::Families;

use sojourn_config::{AfterDelete, PrefixConfig};

use self::builtin::{Library, PrincipalPaths};

/// The configured prefixes on top of the built-in rules.
pub(crate) struct Rules {
    after_delete: ByPrefix<AfterDelete>,
    json: ByPrefix<bool>,
    principal: ByPrefix<Vec<String>>,
    listed: ByPrefix<bool>,
    builtin_principals: PrincipalPaths,
}

impl Rules {
    pub(crate) fn new(configured: &[PrefixConfig]) -> Self {
        Self {
            after_delete: ByPrefix::new(configured, |prefix| prefix.after_delete),
            json: ByPrefix::new(configured, |prefix| prefix.json),
            principal: ByPrefix::new(configured, |prefix| prefix.principal.as_deref().map(split_path)),
            listed: ByPrefix::new(configured, |prefix| Some(prefix.listed)),
            builtin_principals: PrincipalPaths::new(),
        }
    }

    /// The logout rule that the key's name implies. Runs on every read, so it does not allocate.
    pub(crate) fn logout_rule(&self, name: &[u8]) -> AfterDelete {
        self.logout_rule_for(name, &[])
    }

    /// The logout rule of a string key, which a signature in its value can also imply.
    pub(crate) fn logout_rule_for(&self, name: &[u8], value: &[u8]) -> AfterDelete {
        match self.after_delete.get(name) {
            Some(configured) => *configured,
            None => Library::detect(name, value).map_or(AfterDelete::Always, Library::logout_rule),
        }
    }

    /// Whether the operator has chosen the key's logout rule, which may be `always`.
    pub(crate) fn has_configured_rule(&self, name: &[u8]) -> bool {
        self.after_delete.get(name).is_some()
    }

    /// Whether the members of a JSON value merge across regions. No built-in rule enables this.
    pub(crate) fn merges_json(&self, name: &[u8]) -> bool {
        self.json.get(name).is_some_and(|merges| *merges)
    }

    /// The field that names the user, followed by the path inside it; empty if there is none. `value` is `None`
    /// for a hash.
    pub(crate) fn principal_path(&self, name: &[u8], value: Option<&[u8]>) -> &[String] {
        match self.principal.get(name) {
            Some(configured) => configured,
            None => self.builtin_principals.get(name, value.unwrap_or_default()),
        }
    }

    /// Whether the record stores the key's name, for `KEYS` and `SCAN`. The first matching prefix decides, so an
    /// earlier, longer prefix can keep its names off the disk.
    pub(crate) fn is_listed(&self, name: &[u8]) -> bool {
        self.listed.get(name).is_some_and(|listed| *listed)
    }

    /// Whether every key that starts with `prefix` is listed.
    pub(crate) fn lists_all_with_prefix(&self, prefix: &[u8]) -> bool {
        for (configured, listed) in &self.listed.0 {
            if prefix.starts_with(configured.as_bytes()) {
                return *listed;
            }
            if !listed && configured.as_bytes().starts_with(prefix) {
                return false;
            }
        }
        false
    }
}

/// The prefixes that set one setting, in configuration order.
struct ByPrefix<T>(Vec<(String, T)>);

impl<T> ByPrefix<T> {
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
