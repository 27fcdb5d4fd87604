//! Combines the node's files with the cluster's rules, whenever either changes.

use std::collections::BTreeMap;
use std::sync::Arc;

use arc_swap::Guard;
use serde::Serialize;

use super::cluster_rules::{ClusterRules, RedisRule};
use super::key_table::KeyTable;
use super::{AccessControl, ApiKeyEntry, ApiKeyFile, Grants};
use crate::audit::record::ChangedValues;

#[derive(Default)]
pub(super) struct RuleSources {
    pub(super) grants_file: Option<Grants>,
    pub(super) keys_file: Vec<ApiKeyEntry>,
    pub(super) cluster: ClusterRules,
}

/// The rules that requests are checked against.
#[derive(Default)]
pub(crate) struct EffectiveRules {
    /// `None` if every client has full access.
    pub(crate) grants: Option<Arc<Grants>>,
    pub(crate) keys: KeyTable,
    pub(crate) redis: BTreeMap<String, RedisRule>,
    version: u64,
}

impl AccessControl {
    /// Replaces the grants file's content. The change applies immediately, including to open streams and connections.
    pub fn replace_grants(&self, grants: Grants) {
        let new = grants.permissions_by_client();
        let mut replaced = None;
        self.change_sources(|sources| replaced = sources.grants_file.replace(grants));
        let old = replaced.as_ref().map(Grants::permissions_by_client).unwrap_or_default();
        self.record_reload("grants", Some(differing_entries(&old, &new)));
    }

    /// Replaces the keys file's content. The change applies immediately, including to open streams.
    pub fn replace_api_keys(&self, file: &ApiKeyFile) {
        let mut replaced = Vec::new();
        self.change_sources(|sources| {
            replaced = std::mem::replace(&mut sources.keys_file, file.keys.clone())
        });
        let clients_by_id = |keys: &[ApiKeyEntry]| -> BTreeMap<_, _> {
            keys.iter().map(|key| (key.id.clone(), key.client.clone())).collect()
        };
        self.record_reload(
            "api_keys",
            Some(differing_entries(&clients_by_id(&replaced), &clients_by_id(&file.keys))),
        );
    }

    pub(super) fn change_sources(&self, change: impl FnOnce(&mut RuleSources)) {
        let mut sources = self.sources.lock();
        change(&mut sources);
        if let Some(record) = self.rules_record.get() {
            record.certificates.revoke(sources.cluster.certificate_revocations());
        }
        let previous = self.effective.load();
        self.effective.store(Arc::new(EffectiveRules {
            grants: Grants::combine(sources.grants_file.as_ref(), &sources.cluster).map(Arc::new),
            keys: KeyTable::combine(&sources.keys_file, &sources.cluster, &previous.keys),
            redis: sources.cluster.redis_rules(),
            version: previous.version + 1,
        }));
        self.recheck_open_connections();
    }

    pub(crate) fn recheck_open_connections(&self) {
        self.grants_change_sender.send_replace(());
    }

    /// Returns the rules, including every change that this node has confirmed to a peer.
    pub(crate) fn effective_rules(&self) -> Guard<Arc<EffectiveRules>> {
        self.apply_cached_rules_record();
        self.effective.load()
    }

    /// Unstable. Returns the current version and the cluster's Redis rules by prefix, unless `version` is current.
    #[doc(hidden)]
    pub fn redis_rules_if_changed(&self, version: u64) -> Option<(u64, BTreeMap<String, RedisRule>)> {
        let rules = self.effective_rules();
        (rules.version != version).then(|| (rules.version, rules.redis.clone()))
    }
}

/// Describes a reload by the entries that it has added, changed or removed.
fn differing_entries<T: PartialEq + Serialize>(
    old: &BTreeMap<String, T>,
    new: &BTreeMap<String, T>,
) -> ChangedValues {
    let [old, new] = [(old, new), (new, old)].map(|(entries, others)| {
        entries.iter().filter(|(name, value)| others.get(*name) != Some(*value)).collect::<BTreeMap<_, _>>()
    });
    ChangedValues::new(old, new)
}
