//! Keeps imports from bringing erased data back, and applies the erasures in a backup.

use sojourn_base::status::Failure;
use sojourn_model::directory::Principal;
use sojourn_model::directory::period::{logout_check_time_ms, logout_record_key};
use sojourn_model::internal::erasure::redaction::{read_names, redact_import};
use sojourn_model::internal::erasure::{Erasure, read_list_keys};
use sojourn_model::session::{Key, Session};

use super::Erasures;
use crate::coordinator::{Deadline, PrincipalName, ResolvedWriteOptions};

impl Erasures<'_> {
    /// Returns whether an erasure covers a session. Storing and then revoking it would leave its content in the log.
    pub(crate) async fn is_erased_import(self, key: Key, session: &Session) -> Result<bool, Failure> {
        let Some(body) = session.body() else { return Ok(false) };
        if !self.has_had_erasures().await? {
            return Ok(false);
        }
        let check_ms = logout_check_time_ms(self.engine.trusted_wall_ms()?);
        let record = session.encode();
        for write in body.auth.writes() {
            let Some(login) = &write.value else { continue };
            let name = PrincipalName { namespace: &session.birth.namespace, principal: login.last_user() };
            let keys = self
                .coordinator
                .principals()
                .list_of(name)
                .record_keys(check_ms)
                .map(logout_record_key)
                .collect();
            let logouts = Principal::from_records(&self.coordinator.load_global_records(keys).await?);
            if self.is_erased_login(&logouts, key, &record, login)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Prepares a record of the global partition for its import.
    pub(in crate::coordinator) async fn redact_imported_record(
        self,
        key: Key,
        imported: &mut Session,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        if Erasure::from_record(imported).is_some() {
            self.enable_erasures(deadline).await?;
        } else if !self.has_had_erasures().await? {
            return Ok(());
        }
        let now_ms = self.engine.trusted_wall_ms()?;
        // A session list has no name, but the logout record of its period leads to the other periods.
        let mut lists = self
            .coordinator
            .load_global_record(logout_record_key(key))
            .await?
            .as_ref()
            .map(read_list_keys)
            .unwrap_or_default();
        for principal in read_names(imported) {
            lists.extend(
                self.coordinator
                    .principals()
                    .list_of(PrincipalName { namespace: &imported.birth.namespace, principal })
                    .record_keys(now_ms),
            );
        }
        let logouts = self
            .coordinator
            .load_global_records(lists.iter().copied().map(logout_record_key).collect())
            .await?;
        if let Some(erased_ms) = logouts.iter().filter_map(Erasure::from_record).map(|it| it.at_ms).max() {
            redact_import(imported, erased_ms, &lists);
        }
        Ok(())
    }

    /// Starts a sweep if the record `key` has another cluster's erasure, whose data an older backup may have brought.
    pub(in crate::coordinator) async fn repeat_imported_erasure(
        self,
        key: Key,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        let Some(record) = self.coordinator.load_global_record(key).await? else { return Ok(()) };
        let is_imported = Erasure::read_all(&record).any(|(id, _)| id.dot().origin.is_from_another_cluster());
        let Some(erasure) = Erasure::from_record(&record).filter(|_| is_imported) else { return Ok(()) };
        let target = (key, record.birth.absolute_deadline_ms);
        let changes = erasure.changes_to_repeat_sweep();
        let options = ResolvedWriteOptions::default();
        let committed = self
            .coordinator
            .upsert_expiring_record(&record.birth.namespace, target, changes, options, deadline)
            .await?;
        self.tracker.notice(key, &Session::decode(&committed.state, &self.coordinator.decode_limits)?);
        Ok(())
    }
}
