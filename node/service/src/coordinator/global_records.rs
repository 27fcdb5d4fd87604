//! Writes the records of principals and policies.

use sojourn_base::status::{Failure, Reason};
use sojourn_model::command::{Changes, Command, Create, Update};
use sojourn_model::directory::NamespacePolicy;
use sojourn_model::directory::period::PRINCIPAL_RECORD_TIME_BUCKET_MS;
use sojourn_model::session::{Key, Session, SessionIdSecretHash, SessionLimits};
use sojourn_storage::engine::CommittedWrite;

use super::{Deadline, RequestCoordinator, RequestedSession, ResolvedWriteOptions};

/// Returns the limits for writing a logout. They leave room in a record that data format 7 has filled.
pub(super) fn logout_limits() -> SessionLimits {
    let limits = SessionLimits::for_policies_and_principals();
    SessionLimits {
        set_members_max: limits.set_members_max / 8 * 9,
        session_bytes_max: limits.session_bytes_max / 8 * 9,
        ..limits
    }
}

impl RequestCoordinator {
    /// Returns whether a record of `namespace` only serves the cluster's own bookkeeping.
    pub(crate) fn is_bookkeeping_record(&self, key: Key, namespace: &str) -> bool {
        let records = &self.principals_and_policies;
        key.is_list_shard()
            || key.is_global()
                && (key == records.scan_progress_key || key == records.users_flag_key(namespace))
    }

    /// Returns a keyed hash that distinguishes principals without revealing their names.
    pub(crate) fn pseudonym(&self, namespace: &str, principal: &str) -> u64 {
        self.principals_and_policies.pseudonym(namespace, principal)
    }

    /// Returns a record's full state, from which a write can be computed.
    pub(super) async fn load_global_record(&self, key: Key) -> Result<Option<Session>, Failure> {
        let record = self.principals_and_policies.load_record(key).await?;
        Ok(record.map(|record| Session::decode(&record.state, &self.decode_limits)).transpose()?)
    }

    /// Returns those of the records that exist.
    pub(super) async fn load_global_records(&self, keys: Vec<Key>) -> Result<Vec<Session>, Failure> {
        let mut records = Vec::new();
        for key in keys {
            records.extend(self.load_global_record(key).await?);
        }
        Ok(records)
    }

    /// Writes to one period's record, which is given by its key and its expiry time.
    pub(super) async fn upsert_expiring_record(
        &self,
        namespace: &str,
        (key, expires_at_ms): (Key, u64),
        changes: Changes,
        options: ResolvedWriteOptions,
        deadline: Deadline,
    ) -> Result<CommittedWrite, Failure> {
        let timeout_ms =
            expires_at_ms.saturating_sub(self.engine.trusted_wall_ms()?).max(PRINCIPAL_RECORD_TIME_BUCKET_MS);
        let create = Create {
            namespace: namespace.into(),
            idle_timeout_ms: timeout_ms,
            absolute_timeout_ms: timeout_ms,
            changes,
        };
        self.upsert_principal_or_policy(key, create, options, deadline).await
    }

    /// Writes to a record that does not expire, and that has `limits` instead of those of its namespace.
    pub(super) async fn upsert_permanent_record(
        &self,
        namespace: &str,
        key: Key,
        changes: Changes,
        limits: SessionLimits,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        let create =
            Create { changes, ..NamespacePolicy::default().to_create_command(namespace.into(), &limits) };
        let options =
            ResolvedWriteOptions { session_limits: Some(limits.into()), ..ResolvedWriteOptions::default() };
        self.upsert_principal_or_policy(key, create, options, deadline).await.map(drop)
    }

    /// Updates a user record or a namespace policy, or creates it if it does not exist.
    pub(super) async fn upsert_principal_or_policy(
        &self,
        key: Key,
        create: Create,
        ResolvedWriteOptions { client_options, session_limits, needs_revocation_receipt, .. }: ResolvedWriteOptions,
        deadline: Deadline,
    ) -> Result<CommittedWrite, Failure> {
        let target = RequestedSession {
            key,
            partition: self.engine.partition_for_key(&key),
            shown: SessionIdSecretHash::FOR_UNROTATED_ID,
        };
        let resolved_options = || ResolvedWriteOptions {
            client_options: client_options.clone(),
            session_limits: session_limits.clone(),
            needs_revocation_receipt,
            is_session_id_newly_generated: false,
        };
        let update = || Command::Update(Update { changes: create.changes.clone(), ..Update::default() });
        match self.write_without_validity_check(target, update(), resolved_options(), deadline).await {
            Err(failure) if failure.reason() == Reason::SessionNotFound => {}
            result => return result,
        }
        match self
            .write_without_validity_check(
                target,
                Command::Create(create.clone()),
                resolved_options(),
                deadline,
            )
            .await
        {
            // A concurrent request has created the record, so retry the update.
            Err(failure) if failure.reason() == Reason::SessionExists => {}
            result => return result,
        }
        self.write_without_validity_check(target, update(), resolved_options(), deadline).await
    }
}

/// The namespace of the cluster's own records, such as format flags and access rules.
pub(crate) const INTERNAL_NAMESPACE: &str = "sojourn";
