//! Writes the tombstones of ended sessions that nobody reads, so that the change feed reports them and their
//! content is dropped.
//!
//! One task follows the logouts that reach this node, and finds their sessions in the lists. Another scans the
//! partitions after a policy change, and daily for whatever a restart or a full queue made the first one miss. The daily
//! scan also removes expired sessions from their lists.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use sojourn_base::status::Failure;
use sojourn_model::directory::decision::{Decision, is_session_list};
use sojourn_model::session::retention::RETENTION_AFTER_LAST_USE_MS;
use sojourn_model::session::{Key, Partition, Session, SessionValidity, SessionView};
use sojourn_replication::Consistency;
use tokio::sync::Notify;

use super::Endings;
use crate::coordinator::pending::Step;
use crate::coordinator::{DenialReason, PrincipalName, RequestCoordinator};

/// How long the node that accepted a logout has to write its tombstones, before the other replicas do.
const FOLLOW_DELAY: Duration = Duration::from_millis(300);
/// The pause after each tombstone and each page of a scan, which limits their rates.
const TOMBSTONE_PAUSE: Duration = Duration::from_millis(1);
const PAGE_PAUSE: Duration = Duration::from_millis(10);
const RECORDS_PER_PAGE: usize = 256;
const FIRST_SCAN_DELAY: Duration = Duration::from_secs(600);
const SCAN_INTERVAL_MS: u64 = 24 * 3_600_000;
const WALL_CLOCK_POLL_INTERVAL: Duration = Duration::from_secs(2);
const SCAN_PAUSE_MIN: Duration = Duration::from_secs(1);
/// The delay before a scan tries again to end a session, for example because a replica was unreachable.
const SCAN_RETRY_MS: u64 = 10_000;

/// What one scan has learned.
struct Scan {
    next_due_ms: u64,
    /// Ending an idle session needs every replica, so one failure postpones the others in its partition.
    may_ask_all_replicas: bool,
    /// This node deletes its expired logouts after the scan, so it cannot leave their sessions to the first replica.
    applies_expired_logouts: bool,
    tidies_lists: bool,
}

impl RequestCoordinator {
    /// Starts the tasks that write the tombstones of ended sessions. They stop when the node shuts down.
    #[doc(hidden)]
    pub fn spawn_tombstone_tasks(self: &Arc<Self>) {
        let scan_request = Arc::new(Notify::new());
        let spawn = &self.env.spawn;
        spawn.spawn_worker_until("endings.follow", &self.shutdown_token, {
            let coordinator = self.clone();
            let scan_request = scan_request.clone();
            async move { coordinator.endings().follow_decisions(&scan_request).await }
        });
        spawn.spawn_worker_until("endings.scan", &self.shutdown_token, {
            let coordinator = self.clone();
            async move { coordinator.endings().scan_repeatedly(&scan_request).await }
        });
        spawn.spawn_worker_until("endings.erase", &self.shutdown_token, {
            let coordinator = self.clone();
            async move { coordinator.erasures().run_erasure_rounds().await }
        });
    }
}

impl Endings<'_> {
    async fn follow_decisions(self, scan_request: &Notify) {
        let mut changed = self.engine.feeds().subscribe_possible_endings();
        loop {
            let keys: BTreeSet<Key> = changed.next_record_keys().await.into_iter().collect();
            let mut sessions = BTreeSet::new();
            for key in keys {
                self.wait_until_serving().await;
                match self.find_affected_sessions(key, scan_request).await {
                    Ok(affected) => {
                        sessions.extend(affected.into_iter().filter(|key| self.stores_session(*key)))
                    }
                    Err(failure) => postpone(&failure, scan_request),
                }
            }
            if !sessions.is_empty() {
                // Replicas wait for different times, so that usually only one writes each tombstone.
                let stagger = FOLLOW_DELAY / 4 * u32::from(self.coordinator.router.local_replica().0 % 8);
                tokio::time::sleep(FOLLOW_DELAY + stagger).await;
            }
            for key in sessions {
                let finalize = async {
                    let Some(record) = self.engine.read(key).await? else { return Ok(()) };
                    self.finalize_unread_session(key, &record.state).await
                };
                if let Err(failure) = finalize.await {
                    postpone(&failure, scan_request);
                }
                tokio::task::yield_now().await;
            }
        }
    }

    /// Returns the sessions that the changed record at `key` may have ended. A policy needs a scan instead.
    async fn find_affected_sessions(self, key: Key, scan_request: &Notify) -> Result<Vec<Key>, Failure> {
        if self.engine.partition_for_key(&key) != self.coordinator.policy_and_principal_partition() {
            return Ok(vec![key]);
        }
        let Some(record) = self.engine.read(key).await? else { return Ok(Vec::new()) };
        let record = Session::decode(&record.state, &self.coordinator.decode_limits)?;
        self.coordinator.erasure_tracker.notice(key, &record);
        if key == self.coordinator.principals_and_policies.scan_progress_key {
            self.apply_scan_progress(&record);
        }
        let namespace = &*record.birth.namespace;
        if key == self.coordinator.principals_and_policies.policy_key(namespace) {
            if self.coordinator.policies().load_effective_policy(namespace).await?.may_end_sessions() {
                scan_request.notify_one();
            }
            self.coordinator.policies().report_policy_enforcement(namespace).await?;
        }
        match Decision::from_record(&record) {
            None => self.coordinator.erasures().load_sessions_of_erased_principal(&record).await,
            Some(Decision::Session(key)) => Ok(vec![key]),
            Some(Decision::Principal(principal)) => {
                self.coordinator
                    .principals()
                    .load_local_sessions(PrincipalName { namespace, principal: &principal })
                    .await
            }
            Some(Decision::Provider(index)) => {
                self.coordinator.principals().load_local_indexed_sessions(namespace, &index).await
            }
        }
    }

    pub(super) async fn finalize_unread_session(self, key: Key, record: &Bytes) -> Result<(), Failure> {
        let Some(step) = self.find_pending_step(key, record, self.engine.trusted_wall_ms()?).await? else {
            return Ok(());
        };
        // Partitions replicate independently, so a user's logout can overtake the write with which that user left
        // the session. No client is waiting for the verdict, so there is time to rule that out.
        if matches!(step, Step::Tombstone { ending, .. } if ending.depends_on_login()) {
            self.coordinator.merge_from_reachable_replicas(key, self.coordinator.default_deadline()).await;
        }
        if let Some(record) = self.engine.read(key).await? {
            let mut view = SessionView::open(&record.state, &self.coordinator.decode_limits)?;
            let denial = self
                .coordinator
                .find_denial_reason(key, &record.state, self.engine.trusted_wall_ms()?)
                .await?;
            // The logout's node can remove the entry only if it stores this partition.
            if denial
                .is_some_and(|it| !matches!(it, DenialReason::Expired | DenialReason::LocalRecordIncomplete))
                && let Some(login) = view.take_auth_state()?
            {
                self.coordinator
                    .principals()
                    .unlist_ended_session(
                        PrincipalName { namespace: view.namespace(), principal: login.principal },
                        key,
                    )
                    .await;
            }
        }
        tokio::time::sleep(TOMBSTONE_PAUSE).await;
        Ok(())
    }

    async fn scan_repeatedly(self, scan_request: &Notify) {
        let mut delay = FIRST_SCAN_DELAY;
        let mut tidied_at_ms = 0_u64;
        loop {
            // Either the request or the delay starts a scan.
            tokio::select! {
                biased;
                () = scan_request.notified() => {}
                () = self.sleep_by_either_clock(delay) => {}
            }
            // A namespace logout also ends the sessions that are created just after it.
            tokio::time::sleep(Duration::from_millis(self.engine.peer_clock_lead_max_ms())).await;
            let started_at = self.coordinator.env.clock.monotonic();
            let started_ms = self.coordinator.env.clock.wall_ms();
            let layout_version = self.coordinator.router.membership().layout.version;
            let mut has_seen_all_sessions = self.engine.maintenance().may_collect_tombstones(started_ms);
            let mut scan = Scan {
                applies_expired_logouts: has_seen_all_sessions
                    && self.engine.maintenance().keeps_expired_logouts(started_ms),
                tidies_lists: self.engine.is_upgrade_finalized()
                    && started_ms.abs_diff(tidied_at_ms) > SCAN_INTERVAL_MS / 2,
                next_due_ms: started_ms + SCAN_INTERVAL_MS,
                may_ask_all_replicas: true,
            };
            for partition in (0..=self.coordinator.policy_and_principal_partition().0).map(Partition) {
                self.wait_until_serving().await;
                if let Err(failure) = self.scan_partition(partition, &mut scan).await {
                    sojourn_base::debug!(
                        reason = failure.reason().as_str(),
                        "cannot scan for ended sessions"
                    );
                    scan.next_due_ms =
                        scan.next_due_ms.min(self.coordinator.env.clock.wall_ms() + SCAN_RETRY_MS);
                    has_seen_all_sessions = false;
                }
            }
            if scan.tidies_lists {
                tidied_at_ms = started_ms;
            }
            if has_seen_all_sessions {
                // A record gets no more logouts in the 100 days before it expires.
                self.engine
                    .maintenance()
                    .mark_logouts_applied_until(started_ms + RETENTION_AFTER_LAST_USE_MS);
            }
            // While partitions move, one could be skipped by both its old and its new first replica.
            if has_seen_all_sessions
                && self.engine.is_upgrade_finalized()
                && self.coordinator.router.membership().layout.newest_version() == layout_version
                && let Err(failure) = self.report_complete_scan(started_ms).await
            {
                sojourn_base::debug!(reason = failure.reason().as_str(), "cannot report a complete scan");
            }
            tokio::time::sleep(
                SCAN_PAUSE_MIN.max(self.coordinator.env.clock.monotonic().saturating_sub(started_at)),
            )
            .await;
            delay = Duration::from_millis(
                scan.next_due_ms.saturating_sub(self.coordinator.env.clock.wall_ms()).min(SCAN_INTERVAL_MS),
            );
        }
    }

    /// Retention follows the wall clock, which also advances while a virtual machine is suspended.
    async fn sleep_by_either_clock(self, delay: Duration) {
        let due_ms = self.coordinator.env.clock.wall_ms().saturating_add(delay.as_millis() as u64);
        let reach_due_time = async {
            while self.engine.trusted_wall_ms().map_or(true, |now_ms| now_ms < due_ms) {
                tokio::time::sleep(WALL_CLOCK_POLL_INTERVAL).await;
            }
        };
        let _ = tokio::time::timeout(delay, reach_due_time).await;
    }

    async fn scan_partition(self, partition: Partition, scan: &mut Scan) -> Result<(), Failure> {
        let mut after = None;
        scan.may_ask_all_replicas = true;
        // Every node reads the global lists, because each can check only the sessions that it stores.
        let is_global = partition == self.coordinator.policy_and_principal_partition();
        while let Some(rank) = self.rank_in_region(partition)
            && if is_global { scan.tidies_lists } else { rank == 0 || scan.applies_expired_logouts }
        {
            let page = self.engine.scan(partition, after, RECORDS_PER_PAGE).await?;
            for (key, record) in &page {
                if !key.is_session() {
                    let is_first_replica =
                        |key| self.rank_in_region(self.engine.partition_for_key(&key)) == Some(0);
                    if scan.tidies_lists && is_session_list(record) {
                        self.coordinator.principals().tidy_list(*key, record, is_first_replica).await?;
                    }
                } else if rank == 0 {
                    self.scan_record(*key, record, scan).await?;
                } else if self.may_predate_expired_logout(
                    &SessionView::open(record, &self.coordinator.decode_limits)?,
                    self.coordinator.env.clock.wall_ms(),
                ) {
                    self.finalize_unread_session(*key, record).await?;
                }
            }
            let Some((last, _)) = page.get(RECORDS_PER_PAGE - 1) else { break };
            after = Some(*last);
            tokio::time::sleep(PAGE_PAUSE).await;
        }
        Ok(())
    }

    async fn scan_record(self, key: Key, record: &Bytes, scan: &mut Scan) -> Result<(), Failure> {
        let now_ms = self.engine.trusted_wall_ms()?;
        let view = SessionView::open(record, &self.coordinator.decode_limits)?;
        if view.liveness(now_ms) != SessionValidity::Live {
            return Ok(());
        }
        self.coordinator
            .principals()
            .index_stored_claims(key, view, self.coordinator.default_deadline())
            .await?;
        self.finalize_unread_session(key, record).await?;
        let Some(expiry_ms) = self.early_expiry_ms(record, now_ms).await? else { return Ok(()) };
        // A replica with a slower clock may still accept a touch.
        let everywhere_ms = now_ms.saturating_sub(2 * self.engine.config().clock_offset_max_ms);
        if expiry_ms > everywhere_ms {
            scan.next_due_ms = scan.next_due_ms.min(expiry_ms.saturating_add(now_ms - everywhere_ms));
            return Ok(());
        }
        scan.next_due_ms = scan.next_due_ms.min(now_ms + SCAN_RETRY_MS);
        let Some(current) = self.engine.read(key).await? else { return Ok(()) };
        if scan.may_ask_all_replicas
            && !SessionView::open(&current.state, &self.coordinator.decode_limits)?.has_ended()
        {
            let target = self.coordinator.session_target_from_key(key);
            match self
                .coordinator
                .merge_state_from_replicas(target, Consistency::All, self.coordinator.default_deadline())
                .await
            {
                Ok(()) => {
                    self.end_if_idle_by_policy(key, everywhere_ms, self.coordinator.default_deadline())
                        .await?
                }
                Err(_) => scan.may_ask_all_replicas = false,
            }
            tokio::time::sleep(TOMBSTONE_PAUSE).await;
        }
        Ok(())
    }

    /// Returns this node's position among the partition's replicas in its region.
    fn rank_in_region(self, partition: Partition) -> Option<usize> {
        let membership = self.coordinator.router.membership();
        let replicas = membership
            .layout
            .replicas_for_reads(partition)
            .and_then(|it| it.get(self.coordinator.router.local_region()));
        replicas?.iter().position(|replica| *replica == self.coordinator.router.local_replica())
    }

    /// A node that is catching up would judge sessions by stale records.
    pub(in crate::coordinator) async fn wait_until_serving(self) {
        while self.coordinator.check_ready().is_err() || !self.engine.monitor().is_caught_up() {
            tokio::time::sleep(FOLLOW_DELAY).await;
        }
    }
}

fn postpone(failure: &Failure, scan_request: &Notify) {
    sojourn_base::debug!(reason = failure.reason().as_str(), "cannot write a tombstone; a scan will retry");
    scan_request.notify_one();
}
