//! Reads, sets and lists namespace policies, and implements namespace logout.

use std::sync::Arc;
use std::time::Duration;

use sojourn_base::status::{Failure, Reason};
use sojourn_model::command::{Changes, Create};
use sojourn_model::directory::NamespacePolicy;
use sojourn_model::directory::policy::history::PolicyHistory;
use sojourn_model::session::{Key, SessionLimits, SessionView};
use sojourn_model::tokens::validate_claim_names;
use sojourn_storage::engine::CommittedWrite;
use sojourn_storage::engine::Engine;

use super::principals::EffectivePolicy;
use super::{
    Deadline, RequestCoordinator, ResolvedWriteOptions, RevocationReceipt, RevocationWaitOptions,
    WriteOptions, check_namespace,
};

/// The maximum number of records that are scanned to build one page of namespace policies. Policies are
/// stored among the records of principals (users), so those records count toward this limit too.
const RECORDS_SCANNED_PER_PAGE_MAX: usize = 4_096;

/// The number of records read from the engine at a time.
const RECORDS_PER_SCAN_BATCH: usize = 256;

/// One page of the list of namespace policies.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PolicyPage {
    /// The namespaces on this page, each with its policy.
    pub policies: Vec<(String, Arc<NamespacePolicy>)>,
    /// The cursor for the next page, or `None` if this is the last page.
    pub next: Option<Key>,
}

/// Reads and changes namespace policies, and logs out whole namespaces.
#[derive(Clone, Copy)]
pub struct Policies<'c> {
    coordinator: &'c RequestCoordinator,
    engine: &'c Engine,
}

impl RequestCoordinator {
    /// Unstable.
    #[doc(hidden)]
    pub fn policies(&self) -> Policies<'_> {
        Policies { coordinator: self, engine: &self.engine }
    }
}

impl Policies<'_> {
    /// Returns a namespace's policy, or an empty policy if none is set.
    ///
    /// # Errors
    /// The namespace name is invalid, or the policy cannot be read.
    pub async fn policy(self, namespace: &str) -> Result<Arc<NamespacePolicy>, Failure> {
        check_namespace(namespace)?;
        self.load_policy(namespace).await
    }

    pub(super) async fn load_policy(self, namespace: &str) -> Result<Arc<NamespacePolicy>, Failure> {
        Ok(self.load_effective_policy(namespace).await?.policy.clone())
    }

    pub(super) async fn load_effective_policy(
        self,
        namespace: &str,
    ) -> Result<Arc<EffectivePolicy>, Failure> {
        self.coordinator
            .run_request_with_default_deadline(|progress| {
                self.coordinator
                    .principals_and_policies
                    .try_get_namespace_policy(namespace, &progress.loaded_records)
            })
            .await
    }

    pub(super) async fn write_policy_record(
        self,
        namespace: &str,
        changes: Changes,
        options: ResolvedWriteOptions,
        deadline: Deadline,
    ) -> Result<CommittedWrite, Failure> {
        let create = NamespacePolicy::default()
            .to_create_command(namespace.into(), &SessionLimits::for_policies_and_principals());
        let key = self.coordinator.principals_and_policies.policy_key(namespace);
        self.coordinator
            .upsert_principal_or_policy(key, Create { changes, ..create }, options, deadline)
            .await
    }

    /// Records that this region now writes touches by the policy's idle timeout, unless that is already known.
    pub(super) async fn report_policy_enforcement(self, namespace: &str) -> Result<(), Failure> {
        let history = &self.load_effective_policy(namespace).await?.history;
        let report = history.changes_to_report_enforcement(
            self.coordinator.router.local_region(),
            self.engine.trusted_wall_ms()?,
        );
        let Some(changes) = report else { return Ok(()) };
        self.write_policy_record(
            namespace,
            changes,
            ResolvedWriteOptions::default(),
            self.coordinator.default_deadline(),
        )
        .await
        .map(drop)
    }

    /// Sets a namespace's policy, and returns the policy that is in effect after the write.
    ///
    /// # Errors
    /// A setting is out of range, or the write failed.
    pub async fn set_policy(
        self,
        namespace: &str,
        policy: &NamespacePolicy,
        client_options: WriteOptions,
        deadline: Deadline,
    ) -> Result<Arc<NamespacePolicy>, Failure> {
        check_namespace(namespace)?;
        policy.validate(&self.coordinator.session_limits).map_err(|error| {
            let failure =
                Failure::new(Reason::InvalidField, error.to_string()).with_metadata("field", error.field);
            failure
                .with_metadata("actual", error.actual)
                .with_metadata("allowed", format!("{} to {}", error.min, error.max))
        })?;
        validate_claim_names(policy.token_claim_names())
            .map_err(|allowed| Failure::invalid_field("token_claims.attributes", &allowed))?;
        let old = self.load_effective_policy(namespace).await?;
        let changes = old.history.changes_to_replace(&old.policy, policy, self.engine.trusted_wall_ms()?);
        let resolved_options = ResolvedWriteOptions { client_options, ..ResolvedWriteOptions::default() };
        self.write_policy_record(namespace, changes, resolved_options, deadline).await?;
        self.load_policy(namespace).await
    }

    /// Permanently revokes all sessions in a namespace that were created before a cutoff time. The cutoff is
    /// slightly in the future to allow for clock skew. Returns only after it has passed, so that sessions
    /// created after the response are valid.
    ///
    /// # Errors
    /// The write failed.
    pub async fn revoke_all_sessions_in_namespace(
        self,
        namespace: &str,
        client_options: WriteOptions,
        wait: RevocationWaitOptions,
        deadline: Deadline,
    ) -> Result<RevocationReceipt, Failure> {
        let receipt = self
            .write_namespace_cutoff(
                namespace,
                PolicyHistory::changes_to_log_out,
                client_options,
                wait,
                deadline,
            )
            .await?;
        // The cutoff has passed on this node's clock, but the next session may be created on a slower one.
        tokio::time::sleep(Duration::from_millis(self.engine.peer_clock_lag_max_ms())).await;
        Ok(receipt)
    }

    /// Drops all Redis keys of a namespace. Unlike after a logout, any key may be written again, as in Redis.
    pub(crate) async fn flush_namespace(
        self,
        namespace: &str,
        deadline: Deadline,
    ) -> Result<RevocationReceipt, Failure> {
        let flush = NamespacePolicy::changes_to_log_out_all_sessions;
        self.write_namespace_cutoff(
            namespace,
            flush,
            WriteOptions::default(),
            RevocationWaitOptions::default(),
            deadline,
        )
        .await
    }

    async fn write_namespace_cutoff(
        self,
        namespace: &str,
        changes_for_cutoff: fn(u64) -> Changes,
        client_options: WriteOptions,
        wait: RevocationWaitOptions,
        deadline: Deadline,
    ) -> Result<RevocationReceipt, Failure> {
        check_namespace(namespace)?;
        let awaited_regions = self
            .coordinator
            .resolve_awaited_regions(wait, self.coordinator.policy_and_principal_partition())?;
        let cutoff_ms = self.logout_cutoff_ms(self.engine.trusted_wall_ms()?);
        // Never move the cutoff back: an earlier logout may have come from a node whose clock is ahead of
        // this one.
        let cutoff_ms = cutoff_ms.max(self.load_policy(namespace).await?.ended_before_ms);

        let client_options = self.coordinator.resolve_write_options(namespace, client_options).await?;
        let resolved_options = ResolvedWriteOptions {
            client_options,
            needs_revocation_receipt: true,
            ..ResolvedWriteOptions::default()
        };
        let committed = self
            .write_policy_record(namespace, changes_for_cutoff(cutoff_ms), resolved_options, deadline)
            .await?;
        let receipt = self
            .coordinator
            .wait_for_revocation_receipt(
                self.coordinator.policy_and_principal_partition(),
                &committed.version_vector_covering_write(),
                &awaited_regions,
                deadline,
            )
            .await;
        self.wait_until_cutoff_has_passed(cutoff_ms).await;
        Ok(receipt)
    }

    /// Returns the time before which a logout at `now_ms` ends sessions. Another region's clock may be ahead,
    /// so the cutoff adds the largest possible lead to cover the sessions that it has just created.
    pub(super) fn logout_cutoff_ms(self, now_ms: u64) -> u64 {
        now_ms.saturating_add(self.engine.peer_clock_lead_max_ms())
    }

    /// Delays a logout's response, because a session created before the cutoff would be revoked too.
    pub(super) async fn wait_until_cutoff_has_passed(self, cutoff_ms: u64) {
        while let Some(remaining_ms) =
            cutoff_ms.checked_sub(self.coordinator.env.clock.wall_ms()).filter(|millis| *millis > 0)
        {
            tokio::time::sleep(Duration::from_millis(remaining_ms)).await;
        }
    }

    /// Lists the namespaces that have a policy, starting after the cursor `after`. A page can have fewer than
    /// `items_max` entries even if more pages follow.
    ///
    /// # Errors
    /// The policies cannot be read.
    pub async fn list_policies(self, after: Option<Key>, items_max: usize) -> Result<PolicyPage, Failure> {
        let mut page = PolicyPage { next: after, ..PolicyPage::default() };
        let mut examined = 0;
        while examined < RECORDS_SCANNED_PER_PAGE_MAX {
            let records = self
                .engine
                .scan(self.coordinator.policy_and_principal_partition(), page.next, RECORDS_PER_SCAN_BATCH)
                .await?;
            let is_last_batch = records.len() < RECORDS_PER_SCAN_BATCH;
            examined += records.len();
            for (key, state) in records {
                page.next = Some(key);
                let namespace =
                    SessionView::open(&state, &self.coordinator.decode_limits)?.namespace().to_owned();
                // Skip the other records of the global partition, such as principals.
                if self.coordinator.principals_and_policies.policy_key(&namespace) != key {
                    continue;
                }
                let policy = self.load_policy(&namespace).await?;
                // A namespace logout creates this record even if the namespace has no policy.
                if policy.version == 0 {
                    continue;
                }
                page.policies.push((namespace, policy));
                if page.policies.len() >= items_max {
                    return Ok(page);
                }
            }
            if is_last_batch {
                page.next = None;
                return Ok(page);
            }
        }
        Ok(page)
    }
}
