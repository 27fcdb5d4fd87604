//! Imports the records of the global partition: session lists, logouts, provider indexes and policies.

use std::collections::BTreeSet;

use sojourn_base::status::{Failure, Reason};
use sojourn_model::command::Command;
use sojourn_model::directory::Principal;
use sojourn_model::directory::decision::Decision;
use sojourn_model::directory::erasure::{Erasure, read_list_keys};
use sojourn_model::session::{Key, Session, SessionLimits};
use sojourn_storage::engine::CommittedWrite;

use super::PrincipalName;
use crate::coordinator::{Deadline, RequestCoordinator, ResolvedWriteOptions};

/// A record may have been full when it was exported, and both renaming its origins and merging make it larger.
fn unlimited() -> ResolvedWriteOptions {
    let limits = SessionLimits::for_policies_and_principals().without_size_limits();
    ResolvedWriteOptions { session_limits: Some(limits.into()), ..ResolvedWriteOptions::default() }
}

impl RequestCoordinator {
    pub(crate) async fn import_global_record(
        &self,
        key: Key,
        mut imported: Session,
        is_from_another_cluster: bool,
        deadline: Deadline,
    ) -> Result<CommittedWrite, Failure> {
        if is_from_another_cluster {
            self.exempt_later_logins(key, &imported, deadline).await?;
        }
        self.redact_imported_record(key, &mut imported, deadline).await?;
        let has_erasure = Erasure::from_record(&imported).is_some();
        let target = self.session_target_from_key(key);
        let merge = |record| {
            self.write_without_validity_check(target, Command::Merge(Box::new(record)), unlimited(), deadline)
        };
        let committed = match merge(imported.clone()).await {
            Err(failure) if failure.reason() == Reason::SessionExists => {
                // Sessions that two clusters created under one key are unrelated, so the engine keeps them apart. These
                // records describe the same user or namespace, and merge as if two regions had created them.
                imported.birth.created = self.load_global_record(key).await?.ok_or(failure)?.birth.created;
                merge(imported).await
            }
            result => result,
        }?;
        if has_erasure {
            self.repeat_imported_erasure(key, deadline).await?;
        }
        Ok(committed)
    }

    /// Returns the sessions that a restore has added to a principal's list.
    pub(super) async fn load_restored_sessions(
        &self,
        name: PrincipalName<'_>,
    ) -> Result<BTreeSet<Key>, Failure> {
        Ok(self.load_list_records(name).await?.iter().flat_map(Principal::restored_sessions).collect())
    }

    async fn load_list_records(&self, name: PrincipalName<'_>) -> Result<Vec<Session>, Failure> {
        self.load_global_records(self.list_of(name).record_keys(self.engine.trusted_wall_ms()?).collect())
            .await
    }

    /// Keeps the global logouts in `imported` from ending the sessions that their user has started here since.
    async fn exempt_later_logins(
        &self,
        key: Key,
        imported: &Session,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        let namespace = &*imported.birth.namespace;
        if imported.birth.absolute_deadline_ms <= self.engine.trusted_wall_ms()? {
            return Ok(());
        }
        let lists = match Decision::from_record(imported) {
            Some(Decision::Principal(principal)) => {
                self.load_list_records(PrincipalName { namespace, principal: &principal }).await?
            }
            Some(_) => return Ok(()),
            None => self.load_global_records(read_list_keys(imported)).await?,
        };
        if lists.is_empty() {
            return Ok(());
        }
        let known = Principal::from_records(self.load_global_record(key).await?.as_ref());
        if let Some(changes) =
            known.exempt_later_logins(imported, &lists, self.engine.config().clock_offset_max_ms)
        {
            let record = (key, imported.birth.absolute_deadline_ms);
            self.upsert_expiring_record(namespace, record, changes, unlimited(), deadline).await?;
        }
        Ok(())
    }
}
