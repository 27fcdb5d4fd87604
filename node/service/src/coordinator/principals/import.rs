//! Exports list entries, and imports session lists, logouts, provider indexes and policies.

use std::collections::BTreeSet;

use sojourn_base::status::{Failure, Reason};
use sojourn_model::command::Command;
use sojourn_model::directory::decision::Decision;
use sojourn_model::directory::{Principal, SessionListEntry};
use sojourn_model::internal::erasure::{Erasure, read_list_keys};
use sojourn_model::internal::imported_policy::{may_end_existing_sessions, withhold_tightening};
use sojourn_model::session::{Key, Session, SessionLimits, SessionState, SessionView, VersionVector};
use sojourn_replication::Consistency;
use sojourn_storage::engine::CommittedWrite;

use super::PrincipalName;
use super::Principals;
use crate::coordinator::{Deadline, ResolvedWriteOptions};

/// A record may have been full when it was exported, and both renaming its origins and merging make it larger.
fn unlimited() -> ResolvedWriteOptions {
    let limits = SessionLimits::for_policies_and_principals().without_size_limits();
    ResolvedWriteOptions { session_limits: Some(limits.into()), ..ResolvedWriteOptions::default() }
}

impl Principals<'_> {
    pub(crate) async fn import_global_record(
        self,
        key: Key,
        mut imported: Session,
        exported_elsewhere_at_ms: Option<u64>,
        deadline: Deadline,
    ) -> Result<CommittedWrite, Failure> {
        if let Some(exported_at_ms) = exported_elsewhere_at_ms
            && let Some(cutoff_ms) = Principal::add_cutoffs(
                &mut imported,
                exported_at_ms,
                self.engine.config().clock_offset_max_ms,
            )
        {
            self.exempt_later_logins_for_older_nodes(key, &imported, cutoff_ms, deadline).await?;
        }
        self.coordinator.erasures().redact_imported_record(key, &mut imported, deadline).await?;
        // The marker of a Redis logout must stay until a scan has seen the renamed keys that this restore brings.
        if let SessionState::Live(body) = &mut imported.root
            && !body.has_content()
        {
            body.last_seen_ms = self.engine.trusted_wall_ms()?;
        }
        let has_erasure = Erasure::from_record(&imported).is_some();
        let target = self.coordinator.session_target_from_key(key);
        let merge = |record| {
            self.coordinator.write_without_validity_check(
                target,
                Command::Merge(Box::new(record)),
                unlimited(),
                deadline,
            )
        };
        let committed = match merge(imported.clone()).await {
            Err(failure) if failure.reason() == Reason::SessionExists => {
                // Sessions that two clusters created under one key are unrelated, so the engine keeps them apart. These
                // records describe the same user or namespace, and merge as if two regions had created them.
                imported.birth.created =
                    self.coordinator.load_global_record(key).await?.ok_or(failure)?.birth.created;
                merge(imported).await
            }
            result => result,
        }?;
        if has_erasure {
            self.coordinator.erasures().repeat_imported_erasure(key, deadline).await?;
        }
        Ok(committed)
    }

    /// If `imported` is a policy, removes the settings that would end existing sessions. Returns whether it had any.
    pub(crate) async fn withhold_imported_tightening(
        self,
        key: Key,
        imported: &mut Session,
        is_namespace_in_use: bool,
        deadline: Deadline,
    ) -> Result<bool, Failure> {
        let namespace = &*imported.birth.namespace;
        if key != self.coordinator.principals_and_policies.policy_key(namespace) {
            return Ok(false);
        }
        let wait = deadline.remaining_wait_time(&*self.coordinator.env.clock) / 4;
        // Neither count includes the sessions that only unreachable nodes have.
        let has_sessions = is_namespace_in_use
            || self.engine.namespace_usage(namespace).sessions > 0
            || may_end_existing_sessions(imported)
                && self.coordinator.fetch_and_merge_states(key, Consistency::All, wait).await.is_err();
        let local = self.coordinator.load_global_record(key).await?;
        Ok(withhold_tightening(imported, local.as_ref(), has_sessions))
    }

    /// Returns a session's entry for its export, unless that is in the global partition, which is exported whole.
    pub(crate) async fn read_entry_for_export(
        self,
        key: Key,
        mut view: SessionView<'_>,
    ) -> Result<Option<SessionListEntry>, Failure> {
        let Some(principal) = view.take_auth_state()?.map(|it| it.principal).filter(|it| !it.is_empty())
        else {
            return Ok(None);
        };
        let list = self.list_of(PrincipalName { namespace: view.namespace(), principal });
        let Some(shard) = self.read_shard(self.shard_key(list, key)).await? else { return Ok(None) };
        Ok(Principal::decode_filtered(&shard, |listed| listed.session_key == key)?.entry(&key).cloned())
    }

    /// Lists a session that was just imported, under its principal and under its provider's claims. `principal` is
    /// its user in the export.
    pub(crate) async fn list_imported_session(
        self,
        principal: &str,
        entry: &SessionListEntry,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        let Some(record) = self.engine.read(entry.key).await? else { return Ok(()) };
        let view = SessionView::open(&record.state, &self.coordinator.decode_limits)?;
        // This cluster may have a later state of the session.
        if view.has_ended() || view.clone().take_auth_state()?.map(|it| it.principal) != Some(principal) {
            return Ok(());
        }
        let list = self.list_of(PrincipalName { namespace: view.namespace(), principal });
        let loaded = self.load_list_for_session(list, entry.key).await?;
        if loaded.entry(&entry.key).is_none_or(|listed| listed < entry) {
            let place = self.place_for_entry(
                entry.key,
                Some(&*self.coordinator.policies().load_policy(list.namespace).await?),
            );
            self.add_entry(list, place, &loaded, entry, deadline).await?;
        }
        self.index_stored_claims(entry.key, view, deadline).await
    }

    /// Returns those of a principal's `listed` sessions whose logins were restored from another cluster.
    pub(super) async fn load_restored_sessions(
        self,
        name: PrincipalName<'_>,
        listed: &[SessionListEntry],
        deadline: Deadline,
    ) -> Result<BTreeSet<Key>, Failure> {
        // An entry from the global partition of an export can precede its session, but has its original writer.
        let mut restored: BTreeSet<Key> =
            self.load_list_records(name).await?.iter().flat_map(Principal::restored_sessions).collect();
        let until = deadline.fraction(8, &*self.coordinator.env.clock);
        for entry in listed {
            let wait = until.remaining(&*self.coordinator.env.clock);
            let Ok(Some(record)) = self.coordinator.fetch_session_state(entry.key, wait).await else {
                continue;
            };
            let logins = SessionView::open(&record, &self.coordinator.decode_limits)?.logins()?;
            if logins.winning_login().is_some_and(|login| login.dot.origin.is_from_another_cluster()) {
                restored.insert(entry.key);
            }
        }
        Ok(restored)
    }

    async fn load_list_records(self, name: PrincipalName<'_>) -> Result<Vec<Session>, Failure> {
        self.coordinator
            .load_global_records(self.list_of(name).record_keys(self.engine.trusted_wall_ms()?).collect())
            .await
    }

    /// Exempts the known logins after `cutoff_ms` by their keys, because nodes of 7983501e read no cutoffs.
    async fn exempt_later_logins_for_older_nodes(
        self,
        key: Key,
        imported: &Session,
        cutoff_ms: u64,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        let namespace = &*imported.birth.namespace;
        if self.engine.is_upgrade_finalized()
            || imported.birth.absolute_deadline_ms <= self.engine.trusted_wall_ms()?
        {
            return Ok(());
        }
        let lists = match Decision::from_record(imported) {
            Some(Decision::Principal(principal)) => {
                self.load_list_records(PrincipalName { namespace, principal: &principal }).await?
            }
            Some(_) => return Ok(()),
            None => self.coordinator.load_global_records(read_list_keys(imported)).await?,
        };
        let logins: Vec<_> =
            lists.iter().flat_map(Principal::local_logins).filter(|it| it.login_ms > cutoff_ms).collect();
        let logouts = Principal::from_records([imported]);
        let none = VersionVector::new();
        let mut later = Vec::new();
        for login in logins {
            let wait = deadline.remaining_wait_time(&*self.coordinator.env.clock);
            let Some(record) = self.coordinator.fetch_session_state(login.key, wait).await? else { continue };
            let earlier = logouts.logouts_before_login(&none, &record, &self.coordinator.decode_limits)?;
            if logouts.end_cause_from_logouts_seen_at_login(&login.key, &earlier, 0, 0).is_none() {
                later.push(login.key);
            }
        }
        let known = Principal::from_records(self.coordinator.load_global_record(key).await?.as_ref());
        if let Some(changes) = known.exempt_from_imported_logouts(imported, &later) {
            let record = (key, imported.birth.absolute_deadline_ms);
            self.coordinator
                .upsert_expiring_record(namespace, record, changes, unlimited(), deadline)
                .await?;
        }
        Ok(())
    }
}
