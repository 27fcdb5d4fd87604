//! Adds entries to session lists, and removes those of sessions that have ended.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use sojourn_base::status::{Failure, Reason};
use sojourn_model::command::{Changes, Command, Update};
use sojourn_model::directory::period::PrincipalRecordLocator;
use sojourn_model::directory::{Principal, SessionListEntry};
use sojourn_model::internal::list_shard::shard_limits;
use sojourn_model::session::{Key, SessionLimits, SessionView};

use super::PrincipalName;
use super::Principals;
use super::list::{LOGIN_IN_FLIGHT_MS, precedes_reuse_of_key};
use super::list_records::ListPlace;
use super::records::is_sampled;
use crate::coordinator::{Deadline, ResolvedWriteOptions};

/// The number of other entries that a login checks for ended sessions. It removes more than it adds, so a list
/// stays proportional to its live sessions.
const SAMPLE_SIZE: usize = 4;

/// Far exceeds the age of the proof that all replicas have each other's writes.
const MISSING_SESSION_AGE_MS_MIN: u64 = 24 * 3_600_000;

impl Principals<'_> {
    /// Adds an entry to a list, of which `loaded` is the relevant part. First removes some entries of sessions that
    /// ended without a request, for example by their idle timeout.
    pub(super) async fn add_entry(
        self,
        list: PrincipalRecordLocator<'_>,
        place: ListPlace,
        loaded: &Principal,
        entry: &SessionListEntry,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        let now_ms = self.engine.trusted_wall_ms()?;
        let (mut ended, mut sample): (Vec<_>, Vec<_>) = loaded
            .entries()
            .filter(|it| it.key != entry.key)
            .partition(|it| loaded.has_ended_by_name(&it.key));
        sample
            .retain(|it| is_sampled(it.key, entry.key) && self.coordinator.endings().stores_session(it.key));
        let distance = |key: Key| u128::from_be_bytes(key.0) ^ u128::from_be_bytes(entry.key.0);
        sample.sort_by_key(|it| distance(it.key));
        for listed in sample.into_iter().take(SAMPLE_SIZE) {
            if self.has_listed_session_ended(listed, now_ms).await {
                ended.push(listed);
            }
        }
        self.remove_entries(list, ended, deadline).await;
        let changes = loaded.record_login(entry, 0, &[], now_ms);
        let written = match place {
            ListPlace::Global => self.write_global_list(list, changes, deadline).await,
            ListPlace::Shard => self.write_shard(list, entry.key, changes, deadline).await,
        };
        ignore_full_list(written)
    }

    /// Copies entries to the list's current record in the global partition.
    pub(super) async fn list_globally(
        self,
        list: PrincipalRecordLocator<'_>,
        entries: Vec<&SessionListEntry>,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        if entries.is_empty() {
            return Ok(());
        }
        ignore_full_list(self.write_global_list(list, Principal::list(entries), deadline).await)
    }

    async fn write_global_list(
        self,
        list: PrincipalRecordLocator<'_>,
        changes: Changes,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        let record = list.current_record_key_and_expiry_ms(self.engine.trusted_wall_ms()?);
        let options = ResolvedWriteOptions::default();
        self.coordinator
            .upsert_expiring_record(list.namespace, record, changes, options, deadline)
            .await
            .map(drop)
    }

    async fn write_shard(
        self,
        list: PrincipalRecordLocator<'_>,
        session_key: Key,
        changes: Changes,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        // The console searches the namespaces that appear in the global partition.
        let flag = self.coordinator.principals_and_policies.users_flag_key(list.namespace);
        if self.read_shard(flag).await?.is_none() {
            Box::pin(self.coordinator.set_cluster_wide_flag(flag, list.namespace, deadline)).await?;
        }
        // A shard does not expire. It is collected once it has no entries.
        let limits = shard_limits(self.coordinator.partition_count);
        self.coordinator
            .upsert_permanent_record(
                list.namespace,
                self.shard_key(list, session_key),
                changes,
                limits,
                deadline,
            )
            .await
    }

    /// Removes entries from the global records of all periods, and from this node's shards. The other shards lose
    /// theirs when their replicas write the tombstones.
    pub(super) async fn remove_entries(
        self,
        list: PrincipalRecordLocator<'_>,
        entries: Vec<&SessionListEntry>,
        deadline: Deadline,
    ) {
        let Some(now_ms) = self.engine.trusted_wall_ms().ok().filter(|_| !entries.is_empty()) else { return };
        let mut by_record: BTreeMap<Key, Vec<_>> =
            list.record_keys(now_ms).map(|key| (key, entries.clone())).collect();
        for entry in entries.into_iter().filter(|it| self.coordinator.endings().stores_session(it.key)) {
            by_record.entry(self.shard_key(list, entry.key)).or_default().push(entry);
        }
        for (key, entries) in by_record {
            self.remove_from_record(key, &entries, deadline).await;
        }
    }

    /// Also removes earlier logins to the same sessions. Errors are ignored, because a leftover entry does not make its
    /// session valid again.
    async fn remove_from_record(self, key: Key, entries: &[&SessionListEntry], deadline: Deadline) {
        let Ok(Some(record)) = self.engine.read(key).await else { return };
        let logins: BTreeMap<Key, u64> = entries.iter().map(|it| (it.key, it.login_ms)).collect();
        let stored = Principal::decode_filtered(&record.state, |listed| {
            logins.get(&listed.session_key).is_some_and(|login_ms| listed.login_ms <= *login_ms)
        });
        let Some(stored) = stored.ok().filter(|it| it.entries().len() > 0) else { return };
        // The history stays for a time after the last removal, which the touch records.
        let changes = Principal::unlist(stored.entries());
        let remove =
            Command::Update(Update { changes, touch: true, exact_deadline: true, ..Update::default() });
        let limits = Arc::new(SessionLimits::for_policies_and_principals().without_size_limits());
        let options =
            ResolvedWriteOptions { session_limits: Some(limits), ..ResolvedWriteOptions::default() };
        let target = self.coordinator.session_target_from_key(key);
        if let Err(failure) =
            self.coordinator.write_without_validity_check(target, remove, options, deadline).await
        {
            sojourn_base::debug!(
                reason = failure.reason().as_str(),
                "cannot remove ended sessions from a list"
            );
        }
    }

    /// Removes the entry of a session that has just got its tombstone, unless its key is being used again.
    pub(in crate::coordinator) async fn unlist_ended_session(self, name: PrincipalName<'_>, key: Key) {
        let list = self.list_of(name);
        if let Ok(loaded) = self.load_list_for_session(list, key).await
            && let Some(entry) = loaded.entry(&key)
            && self.has_listed_session_ended(entry, self.coordinator.env.clock.wall_ms()).await
        {
            self.remove_entries(list, vec![entry], self.coordinator.default_deadline()).await;
        }
    }

    /// Removes the entries of ended sessions in the partitions for which `is_responsible` is true.
    pub(in crate::coordinator) async fn tidy_list(
        self,
        key: Key,
        record: &Bytes,
        is_responsible: impl Fn(Key) -> bool,
    ) -> Result<(), Failure> {
        let now_ms = self.engine.trusted_wall_ms()?;
        let list = Principal::decode_filtered(record, |listed| is_responsible(listed.session_key))?;
        let mut ended = Vec::new();
        for entry in list.entries() {
            if entry.deadline_ms <= now_ms || self.has_listed_session_ended(entry, now_ms).await {
                ended.push(entry);
            }
            tokio::task::coop::consume_budget().await;
        }
        if !ended.is_empty() {
            self.remove_from_record(key, &ended, self.coordinator.default_deadline()).await;
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    /// Judges a session that this node stores by its record alone.
    async fn has_listed_session_ended(self, listed: &SessionListEntry, now_ms: u64) -> bool {
        let age_ms = now_ms.saturating_sub(listed.login_ms);
        match self.engine.read(listed.key).await {
            Ok(Some(record)) => {
                SessionView::open(&record.state, &self.coordinator.decode_limits).is_ok_and(|view| {
                    (view.has_ended() || sojourn_model::injected_bug!(LiveSessionIsUnlisted))
                        && (!precedes_reuse_of_key(&view, listed) || age_ms > LOGIN_IN_FLIGHT_MS)
                })
            }
            // The login has failed, or its record was collected. A network partition could only have delayed it.
            Ok(None) => {
                age_ms > MISSING_SESSION_AGE_MS_MIN
                    && self.engine.maintenance().may_collect_tombstones(now_ms)
            }
            Err(_) => false,
        }
    }
}

/// The login can proceed, because a global logout also ends sessions that are not listed.
fn ignore_full_list(written: Result<(), Failure>) -> Result<(), Failure> {
    match written {
        Err(failure) if failure.reason() == Reason::LimitExceeded => {
            sojourn_base::warn!(
                "a login was not added to its principal's session list because the list is full"
            );
            Ok(())
        }
        written => written,
    }
}
