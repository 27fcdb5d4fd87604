//! PURE. How session libraries use their keys: the built-in rules, and `[[redis.prefix]]` above them.
//!
//! Each setting resolves on its own: the first configured prefix that matches and sets it wins, then the built-in rule.

mod builtin;
mod families;

pub(super) use families::Families;

use self::builtin::Library;
use crate::config::{AfterDelete, PrefixConfig};

pub(super) struct Rules {
    prefixes: Vec<Prefix>,
    express_path: Vec<String>,
    django_path: Vec<String>,
    spring_path: Vec<String>,
}

struct Prefix {
    config: PrefixConfig,
    principal_path: Option<Vec<String>>,
}

fn path(text: &str) -> Vec<String> {
    text.split('.').filter(|part| !part.is_empty()).map(str::to_owned).collect()
}

impl Rules {
    pub(super) fn new(configured: &[PrefixConfig]) -> Self {
        let prefix = |config: &PrefixConfig| Prefix {
            config: config.clone(),
            principal_path: config.principal.as_deref().map(path),
        };
        Self {
            prefixes: configured.iter().map(prefix).collect(),
            // Where Passport, Django and Spring Security keep the user.
            express_path: path("passport.user"),
            django_path: path("_auth_user_id"),
            spring_path: path("sessionAttr:SPRING_SECURITY_CONTEXT.authentication.principal"),
        }
    }

    fn setting<'a, T>(&'a self, name: &[u8], get: impl Fn(&'a Prefix) -> Option<T>) -> Option<T> {
        self.prefixes
            .iter()
            .filter(|prefix| name.starts_with(prefix.config.starts_with.as_bytes()))
            .find_map(get)
    }

    /// By the name only. This runs on every read.
    pub(super) fn logout_rule(&self, name: &[u8]) -> AfterDelete {
        self.rule(name, None)
    }

    /// By the name, or by a signature in the key's string value.
    pub(super) fn logout_rule_for(&self, name: &[u8], value: &[u8]) -> AfterDelete {
        self.rule(name, Some(value))
    }

    fn rule(&self, name: &[u8], value: Option<&[u8]>) -> AfterDelete {
        let builtin = || Library::of(name, value).map(Library::logout_rule);
        self.setting(name, |prefix| prefix.config.after_delete).or_else(builtin).unwrap_or_default()
    }

    pub(super) fn merges_json(&self, name: &[u8]) -> bool {
        self.setting(name, |prefix| prefix.config.json).unwrap_or(false)
    }

    /// Where the key names its user; empty: nowhere. `value` is `None` for a hash.
    pub(super) fn principal_path(&self, name: &[u8], value: Option<&[u8]>) -> &[String] {
        self.setting(name, |prefix| prefix.principal_path.as_deref()).unwrap_or_else(|| {
            match Library::of(name, value) {
                Some(Library::Express) => &self.express_path,
                Some(Library::Django) => &self.django_path,
                Some(Library::Spring) => &self.spring_path,
                _ => &[],
            }
        })
    }

    /// The first matching prefix decides, so that a longer one before it can keep names secret.
    pub(super) fn is_listed(&self, name: &[u8]) -> bool {
        self.setting(name, |prefix| Some(prefix.config.listed)).unwrap_or(false)
    }

    /// Whether every key that starts with `start` is listed.
    pub(super) fn lists_all_with_prefix(&self, start: &[u8]) -> bool {
        for Prefix { config, .. } in &self.prefixes {
            if start.starts_with(config.starts_with.as_bytes()) {
                return config.listed;
            }
            if !config.listed && config.starts_with.as_bytes().starts_with(start) {
                return false;
            }
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: &str = "Zq0V1n0Jm2lq7a9dXk3Zq0V1n0Jm2lq7";

    #[test]
    fn only_whole_key_shapes_and_signatures_are_sessions() {
        let rules = Rules::new(&[]);
        let rule = |name: &str| rules.logout_rule(name.replace("ID", ID).as_bytes());
        for name in ["sess:ID", "session:ID", "shop:1:django.contrib.sessions.cacheID"] {
            assert_eq!(rule(name), AfterDelete::Never, "{name}");
        }
        assert_eq!(rule("PHPREDIS_SESSION:ID"), AfterDelete::IfSeenAbsent);
        for name in [
            "session:user:42",
            "session:otp:ID",
            "sess:123",
            "sess:ID.lock",
            "PHPREDIS_SESSION:ID_LOCK",
            "ID",
        ] {
            assert_eq!(rule(name), AfterDelete::Always, "{name}");
        }
        let express = br#"{"cookie":{"originalMaxAge":null,"path":"/"}}"#;
        assert_eq!(rules.logout_rule_for(format!("app:{ID}").as_bytes(), express), AfterDelete::Never);
        assert_eq!(rules.logout_rule_for(b"app:42", express), AfterDelete::Always);
    }

    #[test]
    fn each_setting_resolves_on_its_own() {
        let prefix = |starts_with: &str, listed| PrefixConfig {
            starts_with: starts_with.into(),
            listed,
            ..Default::default()
        };
        let own = PrefixConfig { after_delete: Some(AfterDelete::Never), ..prefix("login:", false) };
        let rules = Rules::new(&[own, prefix("", true)]);
        assert_eq!(rules.logout_rule(format!("sess:{ID}").as_bytes()), AfterDelete::Never);
        assert_eq!(rules.logout_rule(b"login:1"), AfterDelete::Never);
        assert!(rules.is_listed(b"a") && !rules.is_listed(b"login:1"));
        assert!(rules.lists_all_with_prefix(b"sess:") && !rules.lists_all_with_prefix(b"log"));
    }
}
