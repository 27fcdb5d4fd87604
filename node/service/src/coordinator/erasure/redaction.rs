//! The part of a sweep that drops names and list entries.
//!
//! It keeps only the entries of surviving sessions. A new session that ends before the sweep therefore loses
//! its place in the console's history.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use sojourn_base::status::{Failure, Reason};
use sojourn_model::directory::period::logout_record_key;
use sojourn_model::directory::{Principal, SessionListEntry};
use sojourn_model::internal::erasure::redaction::{Redaction, read_listed_entries, read_names};
use sojourn_model::internal::erasure::{Erasure, hash_principal, read_list_keys};
use sojourn_model::session::{Key, Session};

use super::Erasures;
use super::scan::RecordScan;
use super::scan::{SweepKind, WRITE_PAUSE};
use crate::coordinator::principals::list::{EntryState, LOGIN_IN_FLIGHT_MS};

const FETCH_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct RedactionTargets {
    erasures_by_principal: BTreeMap<[u8; 32], Erasure>,
    erasures_by_list: BTreeMap<Key, Erasure>,
}

impl RedactionTargets {
    pub(super) fn add(&mut self, erasure: Erasure, logouts: &Session) {
        let latest = self.erasures_by_principal.entry(erasure.principal_hash).or_insert(erasure);
        latest.at_ms = latest.at_ms.max(erasure.at_ms);
        self.erasures_by_list.extend(read_list_keys(logouts).into_iter().map(|key| (key, erasure)));
    }
}

impl Erasures<'_> {
    pub(super) async fn redact_lists_and_logouts(
        self,
        targets: &RedactionTargets,
        kind: SweepKind,
        until_ms: u64,
    ) -> Result<(), Failure> {
        let mut outcome = Ok(());
        for erasure in targets.erasures_by_principal.values() {
            for (key, shard) in self.load_shards_of_erased_principal(erasure).await? {
                outcome = outcome.and(self.redact_record(key, &shard, Some(erasure), kind, until_ms).await);
            }
            tokio::task::yield_now().await;
        }
        let mut scan = RecordScan::new(self.engine, self.coordinator.policy_and_principal_partition());
        while let Some((key, record)) = scan.next().await? {
            let record = Session::decode(&record, &self.coordinator.decode_limits)?;
            let is_erased = |name| {
                targets.erasures_by_principal.contains_key(&hash_principal(&record.birth.namespace, name))
            };
            let list_erasure = targets.erasures_by_list.get(&key);
            if list_erasure.is_some() || read_names(&record).any(is_erased) {
                outcome = outcome.and(self.redact_record(key, &record, list_erasure, kind, until_ms).await);
            }
        }
        // The caches keep a record's previous state until its next read.
        for list in targets.erasures_by_list.keys() {
            self.coordinator.principals_and_policies.evict_from_caches(*list);
            self.coordinator.principals_and_policies.evict_from_caches(logout_record_key(*list));
        }
        outcome
    }

    /// `list_erasure` is set if the record is a list of an erased principal.
    async fn redact_record(
        self,
        key: Key,
        record: &Session,
        list_erasure: Option<&Erasure>,
        kind: SweepKind,
        until_ms: u64,
    ) -> Result<(), Failure> {
        let mut outcome = Ok(());
        let mut redaction = Redaction { until_ms, ..Redaction::default() };
        if let Some(erasure) = list_erasure {
            let restored: BTreeSet<Key> = Principal::restored_sessions(record).collect();
            for entry in read_listed_entries(record).filter(|entry| entry.login_ms <= until_ms) {
                let may_arrive_later = kind == SweepKind::Provisional || restored.contains(&entry.key);
                match self.is_erased_entry(&entry, erasure, may_arrive_later).await {
                    Ok(is_erased) => redaction.listed_entries.extend(is_erased.then_some(entry)),
                    Err(failure) => outcome = Err(failure),
                }
            }
        }
        if redaction.applies_to(record) {
            outcome =
                outcome.and(self.engine.maintenance().redact(key, &redaction).await.map_err(Failure::from));
            tokio::time::sleep(WRITE_PAUSE).await;
        }
        outcome
    }

    /// An entry does not show whether its login knew of the erasure, so it stays only if its session has survived.
    async fn is_erased_entry(
        self,
        entry: &SessionListEntry,
        erasure: &Erasure,
        may_arrive_later: bool,
    ) -> Result<bool, Failure> {
        let is_recent = self.engine.trusted_wall_ms()? <= entry.login_ms + LOGIN_IN_FLIGHT_MS;
        let state = self.coordinator.principals().check_entry(None, entry, FETCH_TIMEOUT).await?;
        if state.is_gone() || entry.login_ms + self.clock_spread_ms() < erasure.at_ms {
            return Ok(true);
        }
        let users = state.record().map(|record| self.read_principal_hashes(record)).transpose()?;
        if may_arrive_later || users.is_some_and(|users| users.contains(&erasure.principal_hash)) {
            return Ok(false);
        }
        if is_recent || matches!(state, EntryState::Unavailable) {
            return Err(Failure::new(Reason::NotYet, "a login may be in flight"));
        }
        Ok(true)
    }
}
