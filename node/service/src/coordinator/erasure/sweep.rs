//! Removes the data of all pending erasures in one pass over this node's records. A scan is needed because no list
//! leads to end markers or to unlisted sessions.

use std::collections::BTreeMap;

use bytes::Bytes;
use sojourn_base::status::Failure;
use sojourn_model::command::Command;
use sojourn_model::directory::Principal;
use sojourn_model::directory::period::logout_check_time_ms;
use sojourn_model::internal::erasure::{ERASURE_REASON, Erasure, hash_principal};
use sojourn_model::session::{AuthState, Key, Partition, Session, SessionView};

use super::Erasures;
use super::redaction::RedactionTargets;
use super::scan::RecordScan;
use super::scan::{SweepKind, WRITE_PAUSE};
use super::tracker::tracked_erasures;
use crate::coordinator::ResolvedWriteOptions;

/// The keys of the logout records with pending erasures, by the hash of their principal.
type PendingErasures = BTreeMap<[u8; 32], Vec<Key>>;

impl Erasures<'_> {
    /// Sweeps once. Names and list entries from after `now_ms` stay, because their writers knew of the erasures.
    /// A record that must be tried again fails the sweep, but only after all others are done.
    pub(super) async fn sweep_erased_data(self, kind: SweepKind, now_ms: u64) -> Result<(), Failure> {
        let until_ms = now_ms + self.clock_spread_ms();
        let (pending, unredacted) = self.find_pending_erasures().await?;
        let mut outcome = Ok(());
        let global = self.coordinator.policy_and_principal_partition();
        for partition in
            (0..global.0).map(Partition).filter(|it| self.coordinator.router.serves_partition(*it))
        {
            self.coordinator.endings().wait_until_serving().await;
            let mut scan = RecordScan::new(self.engine, partition);
            while let Some((key, record)) = scan.next().await? {
                if self.is_erased_session(key, &record, &pending).await? {
                    outcome = outcome.and(self.erase_session(key, &pending).await);
                }
            }
        }
        self.engine.feeds().forget_ended_states(|state| {
            self.read_principal_hashes(state)
                .is_ok_and(|hashes| hashes.iter().any(|it| pending.contains_key(it)))
        });
        outcome.and(self.redact_lists_and_logouts(&unredacted, kind, until_ms).await)?;
        sojourn_base::info!(principals = pending.len(), ?kind, "swept the data of erased principals");
        Ok(())
    }

    /// Also returns the principals whose records the cluster has not finished redacting. A node that joins
    /// later must not repeat that on the history of a user who has returned.
    async fn find_pending_erasures(self) -> Result<(PendingErasures, RedactionTargets), Failure> {
        let own = self.load_own_progress().await?;
        let all = self.load_all_progress().await?;
        let scheduled: Vec<_> = all.iter().map(|(_, progress)| progress.scheduled_purges()).collect();
        let mut pending = PendingErasures::new();
        let mut unredacted = RedactionTargets::default();
        let mut scan = RecordScan::new(self.engine, self.coordinator.policy_and_principal_partition());
        while let Some((key, record)) = scan.next().await? {
            let record = Session::decode(&record, &self.coordinator.decode_limits)?;
            let Some(erasure) = Erasure::from_record(&record) else { continue };
            if tracked_erasures(&record).any(|id| !own.erased.covers(id)) {
                pending.entry(erasure.principal_hash).or_default().push(key);
                if tracked_erasures(&record).any(|id| !scheduled.iter().any(|it| it.covers(id))) {
                    unredacted.add(erasure, &record);
                }
            }
        }
        Ok((pending, unredacted))
    }

    pub(super) fn read_principal_hashes(self, record: &Bytes) -> Result<Vec<[u8; 32]>, Failure> {
        let view = SessionView::open(record, &self.coordinator.decode_limits)?;
        let logins = view.logins()?;
        let logins = logins.writes().iter().filter_map(|write| write.value.as_ref());
        Ok(logins.map(|login| hash_principal(view.namespace(), login.last_user())).collect())
    }

    /// Unlike a validity check, this also covers expired sessions, and logins that lost to a concurrent one.
    async fn is_erased_session(
        self,
        key: Key,
        record: &Bytes,
        pending: &PendingErasures,
    ) -> Result<bool, Failure> {
        let view = SessionView::open(record, &self.coordinator.decode_limits)?;
        for write in view.logins()?.writes() {
            let Some(login) = &write.value else { continue };
            let Some(keys) = pending.get(&hash_principal(view.namespace(), login.last_user())) else {
                continue;
            };
            for logouts in self.coordinator.load_global_records(keys.clone()).await? {
                // A login cannot have seen an erasure whose record had already expired.
                if logout_check_time_ms(write.timestamp().wall_ms()) < logouts.birth.absolute_deadline_ms
                    && self.is_erased_login(&Principal::from_records([&logouts]), key, record, login)?
                {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    pub(super) fn is_erased_login(
        self,
        logouts: &Principal,
        key: Key,
        record: &Bytes,
        login: &AuthState,
    ) -> Result<bool, Failure> {
        let earlier =
            logouts.logouts_before_login(&login.epoch_seen, record, &self.coordinator.decode_limits)?;
        Ok(logouts.has_erased(&key, &earlier))
    }

    async fn erase_session(self, key: Key, pending: &PendingErasures) -> Result<(), Failure> {
        // The erasure may have overtaken another user's login to the session.
        self.coordinator.merge_from_reachable_replicas(key, self.coordinator.default_deadline()).await;
        let Some(record) = self.read_erased_session(key, pending).await? else { return Ok(()) };
        self.coordinator
            .endings()
            .write_tombstone(key, &record, ERASURE_REASON, self.coordinator.default_deadline())
            .await?;
        tokio::time::sleep(WRITE_PAUSE).await;
        // A session that is past its absolute deadline takes no tombstone.
        let Some(record) = self.read_erased_session(key, pending).await? else { return Ok(()) };
        let lapse = Command::Lapse {
            last_seen_ms: SessionView::open(&record, &self.coordinator.decode_limits)?.last_seen_ms(),
        };
        let target = self.coordinator.session_target_from_key(key);
        self.coordinator
            .write_without_validity_check(
                target,
                lapse,
                ResolvedWriteOptions::default(),
                self.coordinator.default_deadline(),
            )
            .await?;
        match self.read_erased_session(key, pending).await? {
            Some(_) => Err(Failure::session_partially_replicated()),
            None => Ok(()),
        }
    }

    async fn read_erased_session(
        self,
        key: Key,
        pending: &PendingErasures,
    ) -> Result<Option<Bytes>, Failure> {
        let Some(record) = self.engine.read(key).await? else { return Ok(None) };
        Ok(self.is_erased_session(key, &record.state, pending).await?.then_some(record.state))
    }
}
