//! Changes and lists the cluster's API keys, grants, revoked certificates and Redis rules.

mod api_keys;
mod audit;
mod backup;
mod certificates;
mod grants;
mod last_use;
mod redis_rules;
mod refresh;
mod republish;

use std::sync::Arc;
use std::time::Duration;

use sojourn_base::security::NodeTls;
use sojourn_base::security::identity::is_valid_name;
use sojourn_base::status::Failure;
use sojourn_membership::Node;
use sojourn_model::session::{Key, Partition};
use sojourn_proto::access::v1 as pb;
use sojourn_proto::session::v1::RegionReceipt;
use sojourn_replication::ReplicationStatusByRegion;
use sojourn_storage::engine::CommittedWrite;
use tokio::sync::Mutex;

use super::audit::failure_reason;
use super::{RequestPermit, SessionRequestService};
use crate::access::cluster_rules::{ClusterRules, Entry, Rule};
use crate::access::permissions::WILDCARD;
use crate::access::{AccessControl, Role};
use crate::audit::AuditEntry;
use crate::coordinator::Deadline;

/// The replication lag up to which a node counts as connected.
const CONNECTED_LAG_MAX: Duration = Duration::from_secs(3);

/// Serves the requests of `sojourn.access.v1.AccessService`.
pub struct AccessRuleService {
    service: Arc<SessionRequestService>,
    access_control: Arc<AccessControl>,
    tls: NodeTls,
    rules_key: Key,
    last_use_key: Key,
    /// Serializes this node's changes, so that each replaces the previous one and the limits are exact.
    change_lock: Mutex<()>,
}

pub(super) fn record_keys(key_secret: &[u8; 32]) -> [Key; 2] {
    ["rules", "last_use"].map(|name| Key::derive_for_cluster_wide_record(key_secret, "access", &[name]))
}

impl AccessRuleService {
    /// Creates the service, and makes `access_control` enforce the cluster's rules.
    pub fn start(
        service: Arc<SessionRequestService>,
        access_control: Arc<AccessControl>,
        tls: NodeTls,
        key_secret: &[u8; 32],
    ) -> Arc<Self> {
        let coordinator = service.coordinator.clone();
        let [rules_key, last_use_key] = record_keys(key_secret);
        access_control.follow_rules_record(coordinator.clone(), rules_key, tls.registry().clone());
        let this = Arc::new(Self {
            service,
            access_control,
            tls,
            rules_key,
            last_use_key,
            change_lock: Mutex::default(),
        });
        let spawn = &coordinator.env.spawn;
        spawn.spawn_worker_until("access.refresh", &coordinator.shutdown_token, this.clone().refresh_rules());
        spawn.spawn_worker_until(
            "access.last_use",
            &coordinator.shutdown_token,
            this.clone().share_last_uses(),
        );
        spawn.spawn_worker_until(
            "access.republish",
            &coordinator.shutdown_token,
            this.clone().republish_revocations(),
        );
        this
    }

    async fn read_rules(&self) -> Result<ClusterRules, Failure> {
        let record = self.service.coordinator.read_access_record(self.rules_key).await?;
        record.as_ref().map_or_else(|| Ok(ClusterRules::default()), ClusterRules::from_record)
    }

    /// Stores a rule and waits for all regions. The audit log records `name` and the values.
    async fn change(
        &self,
        permit: &RequestPermit<'_>,
        name: &str,
        rule: Rule,
        timeout: Option<Duration>,
    ) -> Result<pb::ChangeResponse, Failure> {
        self.change_all(permit, name, vec![(name.to_owned(), rule)], &|_| false, timeout).await
    }

    /// Like [`Self::change`], for several named rules, which revoke the nodes that `is_target` selects.
    async fn change_all(
        &self,
        permit: &RequestPermit<'_>,
        name: &str,
        changes: Vec<(String, Rule)>,
        is_target: &(dyn Fn(&Node) -> bool + Sync),
        timeout: Option<Duration>,
    ) -> Result<pb::ChangeResponse, Failure> {
        let coordinator = &self.service.coordinator;
        let caller = permit.caller();
        let _in_flight = caller.acquire_concurrent_request_permit(permit.priority())?;
        let only_removes_access = changes.iter().all(|(name, rule)| self.only_removes_access(name, rule));
        let audit_entry = caller.begin_audit_of(permit.method_name(), "", only_removes_access)?;
        let write = async |deadline| {
            let _lock = self.change_lock.lock().await;
            let before = self.read_rules().await?;
            if let Some(values) = changes.iter().find_map(|(name, rule)| self.describe_change(name, rule)) {
                permit.audit_values(values);
            }
            let mut rules = before.clone();
            let now_ms = coordinator.engine.trusted_wall_ms()?;
            let entries: Vec<_> =
                changes.into_iter().map(|(name, rule)| rules.apply(&name, rule, now_ms)).collect();
            Ok((self.write_rules(&before, rules, entries.first(), deadline).await?, deadline))
        };
        let written = coordinator.run_through_read_stall(permit.priority(), timeout, write).await;
        // Audit before the wait, which the client may abandon.
        let audit_entry = audit_entry.map(|entry| AuditEntry { session: name.to_owned(), ..entry });
        caller.finish_audit_of_change(audit_entry, permit.changed_values(), failure_reason(&written));
        let (write, deadline) = written?;

        let regions = self.wait_for_all_regions(&write, is_target, deadline).await.into_iter().map(
            |(region, status)| RegionReceipt {
                region,
                applied: status.complete,
                replicas_applied: status.holding.try_into().unwrap_or(u32::MAX),
                replicas: status.replicas.try_into().unwrap_or(u32::MAX),
            },
        );
        Ok(pb::ChangeResponse { regions: regions.collect(), awaits_upgrade: false })
    }

    /// Waits until every region has `write`, or the deadline is near. A node cannot confirm its own revocation. One that
    /// was revoked earlier stays pending until it is removed, because it may return with a new certificate.
    async fn wait_for_all_regions(
        &self,
        write: &CommittedWrite,
        is_target: &(dyn Fn(&Node) -> bool + Sync),
        deadline: Deadline,
    ) -> ReplicationStatusByRegion {
        let coordinator = &self.service.coordinator;
        let partition = Partition::global(coordinator.partition_count);
        let vector = coordinator
            .engine
            .maintenance()
            .make_logout_vector_comparable(partition, write.version_vector_covering_write());
        let wait = deadline.remaining_wait_time(&*coordinator.env.clock);
        self.service.replication.wait_for_all_replicas_except(partition, &vector, is_target, wait).await
    }

    async fn write_rules(
        &self,
        before: &ClusterRules,
        mut rules: ClusterRules,
        requested: Option<&Entry>,
        deadline: Deadline,
    ) -> Result<CommittedWrite, Failure> {
        let coordinator = &self.service.coordinator;
        let now_ms = coordinator.engine.trusted_wall_ms()?;
        if rules.certificate_revocations().ne(before.certificate_revocations()) {
            self.require_finalized_upgrade()?;
        }
        // An unreachable node may have added a key again, in a retry or a restore. Its revocation must outlast that write.
        if self.service.lagging_regions(CONNECTED_LAG_MAX).is_empty() {
            rules.drop_oldest_ended(now_ms);
        }
        rules.check_limits(before, now_ms)?;
        let changes = rules.changes_since(before, requested);
        let write = coordinator.write_access_record(self.rules_key, changes, deadline).await?;
        // No request may follow that would apply them, and the receipt depends on which nodes are revoked.
        self.access_control.load_cluster_rules().await;
        Ok(write)
    }
}

/// Checks that the client has each of `roles` in all namespaces.
fn require_roles(permit: &RequestPermit<'_>, roles: &[Role]) -> Result<(), Failure> {
    roles.iter().try_for_each(|role| permit.caller().require_role(permit.method_name(), *role, WILDCARD))
}

/// The error does not repeat the name, which could be a pasted key.
fn check_name(field: &'static str, name: &str) -> Result<(), Failure> {
    if is_valid_name(name) {
        Ok(())
    } else {
        Err(Failure::invalid_field(field, "1 to 64 characters from [a-z0-9_.-]"))
    }
}
