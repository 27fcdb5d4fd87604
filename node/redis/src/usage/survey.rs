//! Collects a sample of another server's keys and commands.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use sojourn_config::RedisKeyPrefixConfig;
use sojourn_service::internal::RedisRule;

use super::assessment::{LISTING_COMMANDS, assess};
use super::observed::{Source, Usage};
use super::report::UsageReport;
use crate::internal::is_command_supported;
use crate::keyspace::KeyContent;
use crate::rules::KeyPrefixRules;
use crate::rules::families::{ObservedKey, classify};

/// The rules that a cluster has in addition to the built-in ones.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct RuleSet {
    /// The `[[redis.prefix]]` sections of a node's configuration.
    pub configured: Vec<RedisKeyPrefixConfig>,
    /// The rules of `sojourn redis-rule`, by prefix.
    pub cluster: BTreeMap<String, RedisRule>,
}

/// As much of a key's value as the rules need.
#[derive(Debug)]
pub enum SampledValue {
    /// A string.
    String(Vec<u8>),
    /// The fields of a hash.
    Hash(BTreeMap<Vec<u8>, Vec<u8>>),
    /// A set. Its members decide nothing.
    Set,
    /// A sorted set.
    SortedSet,
    /// A key that Sojourn cannot store, because of its type or size.
    Unstorable,
}

/// A key of the sample.
#[derive(Debug)]
pub struct SampledKey<'a> {
    /// The database number.
    pub database: u32,
    /// The key's name.
    pub name: &'a [u8],
    /// The reply to `TYPE`.
    pub type_name: &'a str,
    /// The key's value.
    pub value: SampledValue,
}

/// Applies Sojourn's rules to a sample, and keeps only statistics.
pub struct Survey {
    rules: KeyPrefixRules,
    public_prefix: String,
    usage: Usage,
}

impl Survey {
    /// `public_prefix` is text that the operator has named, and that the report may therefore repeat.
    #[must_use]
    pub fn new(rules: &RuleSet, public_prefix: &str) -> Self {
        Self {
            rules: KeyPrefixRules::new(&rules.configured).with_cluster_rules(&rules.cluster),
            public_prefix: public_prefix.to_owned(),
            usage: Usage::default(),
        }
    }

    /// Counts a key.
    pub fn add_key(&mut self, key: SampledKey<'_>) {
        let SampledKey { database, name, type_name, value } = key;
        let content = match value {
            SampledValue::String(value) => Some(KeyContent::String(value.into())),
            SampledValue::Hash(fields) => Some(KeyContent::Hash(
                fields.into_iter().map(|(field, value)| (field.into(), value.into())).collect(),
            )),
            SampledValue::Set => Some(KeyContent::Set(Default::default())),
            SampledValue::SortedSet => Some(KeyContent::SortedSet(Default::default())),
            SampledValue::Unstorable => None,
        };
        let key = ObservedKey { database, name, type_name, content: content.as_ref(), is_created: true };
        let (family, counts) = classify(&self.rules, &key, &self.public_prefix);
        self.usage.families.add(family, &counts);
    }

    /// Counts the calls of a command. `name` is spelled as in `INFO commandstats`.
    pub fn add_command(&mut self, name: &str, calls: u64) {
        if calls > 0 && (LISTING_COMMANDS.contains(&name) || !is_command_supported(name)) {
            let total = self.usage.commands.entry(name.to_owned()).or_default();
            *total = total.saturating_add(calls);
        }
    }

    /// Returns what would and would not work on Sojourn.
    #[must_use]
    pub fn report(&self) -> UsageReport {
        assess(&self.usage, Source::Redis).report
    }
}
