//! Writes certificate revocations again that this node enforces, but that the cluster's rules lack.
//!
//! That happens if the node that accepted a revocation was lost before it replicated, or if a revoked node deleted the entry
//! through a peer that still trusted it.

use std::sync::Arc;
use std::time::Duration;

use sojourn_base::internal::RevocationSet;
use sojourn_base::status::Failure;

use super::AccessRuleService;
use crate::access::cluster_rules::Entry;
use crate::coordinator::{Deadline, RequestPriority};

const CHECK_INTERVAL: Duration = Duration::from_secs(5);

impl AccessRuleService {
    pub(super) async fn republish_revocations(self: Arc<Self>) {
        // The registry holds the sender, so this cannot fail.
        let _ = self.tls.registry().watch().wait_for(|revoked| *revoked != RevocationSet::default()).await;
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            if self.access_control.has_unpublished_revocations() {
                let write = |deadline| self.write_missing_revocations(deadline);
                let written =
                    self.service.coordinator.run_through_read_stall(RequestPriority::Logout, None, write);
                if let Err(error) = written.await {
                    sojourn_base::debug!(?error, "cannot republish certificate revocations yet");
                }
            }
        }
    }

    async fn write_missing_revocations(&self, deadline: Deadline) -> Result<(), Failure> {
        let _lock = self.change_lock.lock().await;
        let before = self.read_rules().await?;
        let mut rules = before.clone();
        for Entry { name, at_ms, rule } in
            self.tls.registry().revocations().to_vec().into_iter().map(Entry::from)
        {
            rules.apply(&name, rule, at_ms);
        }
        if rules != before {
            self.write_rules(&before, rules, None, deadline).await?;
        }
        Ok(())
    }
}
