//! Samples the writes of a node, and publishes the node's warnings about them.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use sojourn_base::telemetry::RedisCounters;

use super::assessment::{LISTING_COMMANDS, assess};
use super::observed::{Source, Usage};
use super::report::UsageFinding;
use crate::keyspace::KeyContent;
use crate::rules::families::{FamilyTable, ObservedKey, classify};
use crate::rules::{CurrentRules, RulesSnapshot};

/// How many writes are examined after a quiet period, before the rate limit applies.
const SAMPLE_BURST_MAX: i64 = 2_000;
/// With the refresh interval, this limits the sample to 100 writes per second.
const SAMPLES_PER_REFRESH: i64 = 50;
/// A write counts as one more for each multiple of this size.
const BYTES_PER_SAMPLE: usize = 4 << 10;
const REFRESH_INTERVAL: Duration = Duration::from_millis(500);
/// A family is forgotten after one to two such periods without a sampled write.
const FAMILY_RETENTION: Duration = Duration::from_secs(24 * 3_600);
/// How long a rejected command is reported. The metric keeps its total.
const COMMAND_RETENTION: Duration = Duration::from_secs(3_600);
const WARNINGS_MAX: usize = 16;

/// The statistics of the keys that this node writes, and of the commands that it has recently rejected.
pub(crate) struct WriteSampler {
    /// While this is used up, a write costs one load.
    budget: AtomicI64,
    state: Mutex<SamplerState>,
}

#[derive(Default)]
struct SamplerState {
    families: FamilyTable,
    /// Identifies the rules under which `families` was counted.
    rules_hash: u64,
    period_started_at: Duration,
    /// Each rejected command's total, and until when it is reported.
    rejected_commands: BTreeMap<&'static str, (u64, Duration)>,
    refreshed_at: Duration,
}

impl SamplerState {
    /// Forgets what other rules did, so that a warning ends when the operator adds its rule.
    fn adopt_rules(&mut self, hash: u64) {
        if std::mem::replace(&mut self.rules_hash, hash) != hash {
            self.families = FamilyTable::default();
            let listings =
                self.rejected_commands.iter_mut().filter(|(name, _)| LISTING_COMMANDS.contains(name));
            listings.for_each(|(_, (_, reported_until))| *reported_until = Duration::ZERO);
        }
    }
}

impl Default for WriteSampler {
    fn default() -> Self {
        Self { budget: SAMPLE_BURST_MAX.into(), state: Mutex::default() }
    }
}

impl WriteSampler {
    /// Counts a write of the key's content, if it is part of the sample.
    #[inline]
    pub(crate) fn observe(
        &self,
        rules: &RulesSnapshot,
        (database, name): (u32, &[u8]),
        content: &KeyContent<'_>,
        is_created: bool,
    ) {
        if self.budget.load(Ordering::Relaxed) > 0 {
            let type_name = content.type_name();
            self.record(
                rules,
                &ObservedKey { database, name, type_name, content: Some(content), is_created },
            );
        }
    }

    #[cold]
    fn record(&self, rules: &RulesSnapshot, key: &ObservedKey<'_>) {
        let bytes = key.name.len() + key.content.map_or(0, KeyContent::size_bytes);
        self.budget.fetch_sub(1 + i64::try_from(bytes / BYTES_PER_SAMPLE).unwrap_or(0), Ordering::Relaxed);
        let (family, counts) = classify(&rules.prefixes, key, "");
        let mut state = self.state.lock();
        state.adopt_rules(rules.hash);
        state.families.add(family, &counts);
    }

    pub(super) fn usage(&self, rules: &CurrentRules, counters: &RedisCounters, now: Duration) -> Usage {
        let rules_hash = rules.load().hash;
        let totals = counters.unsupported_command_counts();
        let mut state = self.state.lock();
        state.adopt_rules(rules_hash);
        let mut commands = BTreeMap::new();
        for (name, total) in totals {
            let (known_total, reported_until) = state.rejected_commands.entry(name).or_default();
            if total > *known_total {
                *known_total = total;
                *reported_until = now + COMMAND_RETENTION;
            }
            if now < *reported_until {
                commands.insert(name.to_owned(), total);
            }
        }
        let mut families = state.families.clone();
        families.mark_node_thresholds();
        Usage { families, commands }
    }

    /// Renews the budget and the node's warnings, if that is due.
    pub(crate) fn refresh(&self, rules: &CurrentRules, counters: &RedisCounters, now: Duration) {
        {
            let mut state = self.state.lock();
            if now.saturating_sub(state.refreshed_at) < REFRESH_INTERVAL {
                return;
            }
            state.refreshed_at = now;
            if now.saturating_sub(state.period_started_at) >= FAMILY_RETENTION {
                state.period_started_at = now;
                state.families.forget_idle_families();
            }
        }
        let budget = self.budget.load(Ordering::Relaxed);
        self.budget.fetch_add(SAMPLES_PER_REFRESH.min(SAMPLE_BURST_MAX - budget), Ordering::Relaxed);
        let assessment = assess(&self.usage(rules, counters, now), Source::Sojourn);
        counters.set_usage_warnings(
            assessment.report.problems().take(WARNINGS_MAX).map(format_warning).collect(),
        );
        counters.set_prefixes_without_logout_protection(assessment.unprotected_prefixes);
    }
}

fn format_warning(finding: &UsageFinding) -> String {
    let command = finding.command.as_ref().map(|command| format!(" Run: {command}")).unwrap_or_default();
    format!("{}. {}{command}", finding.problem, finding.remedy)
}
