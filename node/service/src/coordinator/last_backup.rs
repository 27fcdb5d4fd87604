//! Stores the times of the last backups in the global partition, so that every node reports them after a restart too.

use sojourn_base::status::Failure;
use sojourn_model::command::Create;
use sojourn_model::directory::NamespacePolicy;
use sojourn_model::internal::last_backup::BackupCoverage;
use sojourn_model::session::{Key, SessionLimits};

use super::{Deadline, RequestCoordinator, ResolvedWriteOptions};

const RECORD_NAMESPACE: &str = "sojourn";

impl RequestCoordinator {
    /// Returns the record's key. The record describes this cluster only, so it is neither listed nor exported.
    pub(crate) fn last_backup_key(&self) -> Key {
        self.principals_and_policies.last_backup_key
    }

    /// Unstable. Returns when the last full and partial backups started, or 0 if there has been none.
    #[doc(hidden)]
    pub async fn last_backup_times_ms(&self) -> Result<[(&'static str, u64); 2], Failure> {
        let record = self.load_global_record(self.last_backup_key()).await?;
        Ok([BackupCoverage::Full, BackupCoverage::Partial]
            .map(|it| (it.name(), it.last_time_ms(record.as_ref()))))
    }

    pub(crate) async fn record_backup(
        &self,
        coverage: BackupCoverage,
        began_at_ms: u64,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        let key = self.last_backup_key();
        let previous_ms = coverage.last_time_ms(self.load_global_record(key).await?.as_ref());
        // Backups can finish out of order, and a time in the future would suppress the alert.
        let time_ms = began_at_ms.max(previous_ms).min(self.engine.trusted_wall_ms()?);
        let permanent = NamespacePolicy::default()
            .to_create_command(RECORD_NAMESPACE.into(), &SessionLimits::for_policies_and_principals());
        let create = Create { changes: coverage.changes_to_record(time_ms), ..permanent };
        self.upsert_principal_or_policy(key, create, ResolvedWriteOptions::default(), deadline).await?;
        self.engine.wait_until_log_synced().await?;
        Ok(())
    }
}
