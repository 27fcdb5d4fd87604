//! The cluster's API keys, grants, revoked certificates and Redis rules, as an observed-remove set of immutable entries.
//!
//! A change removes the entries that it replaces. Concurrent changes therefore leave several entries for one
//! subject, and readers combine them restrictively. Nothing replaces the revocation of a key, and only a wider
//! revocation replaces that of a certificate.
//!
//! This module is pure: it uses no clock, randomness or I/O.

mod certificates;
mod entry;
mod record;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use sojourn_base::status::{Failure, Reason};

use self::entry::Kind;
pub use self::entry::RedisRule;
pub(crate) use self::entry::{Entry, Rule};

const ACTIVE_KEYS_MAX: usize = 1_000;
const CLIENTS_MAX: usize = 1_000;
const REDIS_RULES_MAX: usize = 256;
/// They are never forgotten, and do not count toward [`BYTES_MAX`], so that no other rule can block one.
const CERTIFICATE_REVOCATIONS_MAX: usize = 2_000;
/// How many revoked or expired keys, reset clients and removed rules are remembered, for lists and restores.
const ENDED_SUBJECTS_MAX: usize = 500;
/// The size limit of the revocations, and separately of all other entries, which therefore never block a revocation. It is
/// an eighth of the largest record, because partitioned regions can each reach it.
const BYTES_MAX: usize = 512 << 10;

/// The entries of each subject, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ClusterRules(BTreeMap<(Kind, String), BTreeSet<Entry>>);

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct RestoreCounts {
    pub(crate) merged: u32,
    pub(crate) too_old: u32,
}

impl FromIterator<Entry> for ClusterRules {
    fn from_iter<T: IntoIterator<Item = Entry>>(entries: T) -> Self {
        let mut rules = Self::default();
        for entry in entries {
            rules.0.entry((entry.rule.kind(), entry.name.clone())).or_default().insert(entry);
        }
        rules
    }
}

impl ClusterRules {
    pub(crate) fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.0.values().flatten()
    }

    /// Applies a change, and returns its entry. Repeating a key's creation or revocation returns the first entry.
    pub(crate) fn apply(&mut self, name: &str, rule: Rule, now_ms: u64) -> Entry {
        if let Some(wider) = self.find_wider_revocation(name, &rule) {
            return wider.clone();
        }
        let entries = self.0.entry((rule.kind(), name.to_owned())).or_default();
        let at_ms = entries.last().map_or(now_ms, |newest| now_ms.max(newest.at_ms.saturating_add(1)));
        if rule.kind() != Kind::Key {
            entries.clear();
        }
        let repeated = entries.iter().find(|entry| entry.rule == rule).cloned();
        let entry = repeated.unwrap_or_else(|| Entry { name: name.to_owned(), at_ms, rule });
        entries.insert(entry.clone());
        entry
    }

    /// Merges a backup. A subject that has changed here since then stays as it is, except for permanent revocations. The
    /// backup's later changes count as concurrent, because they may not have seen a revocation. If the backup predates the record, whose
    /// creation time is `created_at_ms`, they replace what an older backup has restored.
    pub(crate) fn restore(
        &mut self,
        backup: &Self,
        exported_at_ms: u64,
        created_at_ms: u64,
    ) -> RestoreCounts {
        let is_too_old = self.horizon_ms() >= Some(exported_at_ms);
        let mut counts = RestoreCounts::default();
        for (subject, restored) in &backup.0 {
            if is_too_old
                && !self.0.contains_key(subject)
                && !restored.iter().any(|entry| entry.rule.only_revokes())
            {
                counts.too_old += 1;
                continue;
            }
            let entries = self.0.entry(subject.clone()).or_default();
            let newest_ms = |entries: &BTreeSet<Entry>| entries.last().map(|entry| entry.at_ms);
            if !subject.0.is_revoked_permanently()
                && exported_at_ms < created_at_ms
                && newest_ms(restored) > newest_ms(entries)
            {
                entries.clear();
            }
            if subject.0.is_revoked_permanently() || newest_ms(restored) >= newest_ms(entries) {
                for entry in restored {
                    counts.merged += u32::from(entries.insert(entry.clone()));
                }
            }
        }
        counts
    }

    fn horizon_ms(&self) -> Option<u64> {
        Some(self.0.get(&(Kind::Horizon, String::new()))?.last()?.at_ms)
    }

    /// Drops the subjects that ended longest ago, so that key rotation never fills the record. A dropped key is
    /// unknown, and so stays invalid. The horizon keeps an old backup from bringing it back.
    pub(crate) fn drop_oldest_ended(&mut self, now_ms: u64) {
        let mut ended: Vec<_> = self
            .0
            .iter()
            .filter_map(|(subject, entries)| Some((ended_at_ms(entries, now_ms)?, subject.clone())))
            .collect();
        ended.sort_unstable();
        ended.truncate(ended.len().saturating_sub(ENDED_SUBJECTS_MAX));
        for (_, subject) in &ended {
            self.0.remove(subject);
        }
        if let Some((at_ms, _)) = ended.last() {
            self.apply("", Rule::Horizon, *at_ms);
        }
    }

    /// Rejects growth beyond a limit. Concurrent changes can exceed one, so shrinking is always allowed.
    pub(crate) fn check_limits(&self, before: &Self, now_ms: u64) -> Result<(), Failure> {
        let check = |what: &str, limit: usize, measure: &dyn Fn(&Self) -> usize| {
            let actual = measure(self);
            if actual <= limit || actual <= measure(before) {
                return Ok(());
            }
            let message = format!("the cluster would have {actual} {what}, but the limit is {limit}");
            Err(Failure::new(Reason::LimitExceeded, message)
                .with_metadata("limit", limit)
                .with_metadata("actual", actual))
        };
        check("active API keys", ACTIVE_KEYS_MAX, &|rules| rules.count_active(Kind::Key, now_ms))?;
        check("clients with grants", CLIENTS_MAX, &|rules| rules.count_active(Kind::Client, now_ms))?;
        check("Redis rules", REDIS_RULES_MAX, &|rules| rules.count_active(Kind::Prefix, now_ms))?;
        check("certificate revocations", CERTIFICATE_REVOCATIONS_MAX, &|rules| {
            rules.0.keys().filter(|(kind, _)| *kind == Kind::Certificate).count()
        })?;
        check("bytes of revocations", BYTES_MAX, &|rules| {
            rules.size(|rule| rule.only_revokes() && rule.kind() != Kind::Certificate)
        })?;
        check("bytes of access rules", BYTES_MAX, &|rules| {
            rules.size(|rule| !rule.only_revokes() && *rule != Rule::Horizon)
        })
    }

    fn size(&self, is_counted: fn(&Rule) -> bool) -> usize {
        self.entries().filter(|entry| is_counted(&entry.rule)).map(|entry| entry.encode().len()).sum()
    }

    fn count_active(&self, kind: Kind, now_ms: u64) -> usize {
        let is_active = |entries: &BTreeSet<Entry>| {
            ended_at_ms(entries, now_ms).is_none() && !entries.iter().any(|entry| entry.rule.only_revokes())
        };
        self.0.iter().filter(|(subject, entries)| subject.0 == kind && is_active(entries)).count()
    }

    pub(crate) fn redis_rules(&self) -> BTreeMap<String, RedisRule> {
        let mut rules = BTreeMap::<String, RedisRule>::new();
        for entry in self.entries() {
            if let Rule::Redis(rule) = &entry.rule {
                rules
                    .entry(entry.name.clone())
                    .and_modify(|earlier| *earlier = earlier.merge(rule))
                    .or_insert_with(|| rule.clone());
            }
        }
        rules.retain(|_, rule| *rule != RedisRule::default());
        rules
    }
}

/// Returns since when a subject's entries have had no effect. A revocation without its key never ends, because the key
/// may be in a file.
fn ended_at_ms(entries: &BTreeSet<Entry>, now_ms: u64) -> Option<u64> {
    let revoked_at_ms = entries.iter().find(|entry| entry.rule == Rule::Revocation).map(|entry| entry.at_ms);
    let mut latest_ms = None;
    for entry in entries {
        let at_ms = match &entry.rule {
            Rule::Revocation => continue,
            Rule::Key { expires_at_ms, .. } => {
                revoked_at_ms.or(expires_at_ms.filter(|at_ms| *at_ms <= now_ms))?
            }
            Rule::Grants(None) => entry.at_ms,
            Rule::Redis(rule) if *rule == RedisRule::default() => entry.at_ms,
            Rule::Grants(Some(_))
            | Rule::Redis(_)
            | Rule::Horizon
            | Rule::RevokedCertificates { .. }
            | Rule::RevokedPublicKey { .. } => return None,
        };
        latest_ms = latest_ms.max(Some(at_ms));
    }
    latest_ms
}
