//! Erases principals. The request is a global logout, `sweep` removes the remaining data, and `rounds` decides when
//! a sweep has seen all of it. `docs/internals/sessions.md` describes the protocol.

mod import;
mod receipt;
mod redaction;
mod rounds;
mod scan;
mod settlement;
mod sweep;
mod token;
mod tracker;

use sojourn_base::env::Rng;
use sojourn_base::status::{Failure, Reason};
use sojourn_model::directory::period::{PRINCIPAL_RECORD_TIME_BUCKET_MS, logout_record_key};
use sojourn_model::internal::erasure::redaction::{Redaction, read_listed_entries};
use sojourn_model::internal::erasure::{
    ERASURE_REASON, Erasure, changes_to_replace_name, hash_principal, read_list_keys,
};
use sojourn_model::internal::list_shard::ListId;
use sojourn_model::session::{Key, Session};
use sojourn_proto::directory::v1 as pb;
use sojourn_storage::engine::Durability;
use sojourn_storage::engine::Engine;

use self::token::ReceiptToken;
pub(in crate::coordinator) use self::tracker::ErasureTracker;
use crate::coordinator::principals::logged_out_sessions::WrittenLogout;
use crate::coordinator::principals::{PrincipalDataToLoad, PrincipalName};
use crate::coordinator::{
    Deadline, RequestCoordinator, ResolvedWriteOptions, RevocationWaitOptions, WriteOptions,
};

/// How many periods back an erasure looks for expired session lists, which are kept while a node is absent.
const PAST_PERIODS_MAX: u64 = 10;

/// Erases principals, and reports the progress of their erasures.
#[derive(Clone, Copy)]
pub struct Erasures<'c> {
    coordinator: &'c RequestCoordinator,
    engine: &'c Engine,
    tracker: &'c ErasureTracker,
}

impl RequestCoordinator {
    /// Unstable.
    #[doc(hidden)]
    pub fn erasures(&self) -> Erasures<'_> {
        Erasures { coordinator: self, engine: &self.engine, tracker: &self.erasure_tracker }
    }
}

impl Erasures<'_> {
    /// Logs a principal out globally, and starts the removal of their data from all nodes.
    ///
    /// # Errors
    /// The name is invalid, or the write failed.
    pub async fn erase_principal(
        self,
        name: PrincipalName<'_>,
        options: WriteOptions,
        deadline: Deadline,
    ) -> Result<pb::ErasePrincipalResponse, Failure> {
        name.validate()?;
        let options = WriteOptions { durability: Some(Durability::Synced), ..options };
        let mut options = self
            .coordinator
            .principals()
            .resolve_logout_options(name, options, RevocationWaitOptions::default())
            .await?;
        // A global logout writes to the same record, and an application may use one idempotency key for both.
        let idempotency_key = &mut options.write.client_options.idempotency_key;
        if !idempotency_key.is_empty() {
            *idempotency_key = blake3::hash(idempotency_key).as_bytes().to_vec().into();
        }
        self.enable_erasures(deadline).await?;
        let list = self.coordinator.principals().list_of(name);
        let started_ms = self.engine.trusted_wall_ms()?;
        let earlier = self
            .coordinator
            .principals()
            .load_principal(list, PrincipalDataToLoad::Logouts)
            .await
            .unwrap_or_default();
        let listed =
            self.coordinator.principals().load_reachable_list(list, deadline).await.unwrap_or_default();
        let lists = self.find_all_list_keys(name, started_ms).await;
        let logout_record = |at_ms| {
            let (list_key, expires_at_ms) = list.current_record_key_and_expiry_ms(at_ms);
            (logout_record_key(list_key), expires_at_ms)
        };

        // This leads an import from the previous period's records to the erasure. It fails if that record has just
        // expired, which must not prevent the erasure.
        let previous = logout_record(started_ms.saturating_sub(PRINCIPAL_RECORD_TIME_BUCKET_MS));
        let link = changes_to_replace_name(&lists);
        let _ = self
            .coordinator
            .upsert_expiring_record(name.namespace, previous, link, ResolvedWriteOptions::default(), deadline)
            .await;

        let record = logout_record(started_ms);
        if sojourn_model::injected_bug!(ErasureSparesSessions) {
            return Ok(pb::ErasePrincipalResponse::default());
        }
        let is_retry =
            self.engine.is_duplicate_request(&record.0, &options.write.client_options.idempotency_key);
        let logout_id = self.coordinator.env.rng.with(|rng| rng.random());
        let changes =
            Erasure::changes(hash_principal(name.namespace, name.principal), logout_id, &earlier, &lists);
        let committed = self
            .coordinator
            .upsert_expiring_record(name.namespace, record, changes, options.write.clone(), deadline)
            .await?;
        let stored = Session::decode(&committed.state, &self.coordinator.decode_limits)?;
        self.tracker.notice(record.0, &stored);
        // By the time of a retry, a later erasure may have replaced this one.
        let id = Erasure::read_all(&stored)
            .map(|(id, _)| id)
            .max_by_key(|id| (Some(id.dot()) == committed.dot, id.written_ms))
            .ok_or_else(|| Failure::new(Reason::Internal, "the erasure is missing from its record"))?;

        let mut sessions_ended = 0;
        if !is_retry {
            let entries: Vec<_> = listed.sessions_newest_first(started_ms).collect();
            let logout = WrittenLogout { name, reason: ERASURE_REASON, started_ms, earlier: &earlier };
            sessions_ended =
                self.coordinator.principals().end_logged_out_sessions(logout, &entries, deadline).await;
            // The console's history should not have to wait for the sweep, which repeats whatever fails here.
            let shards =
                self.coordinator.principals().read_local_shards(ListId::of(list)).await.unwrap_or_default();
            for key in list.record_keys(started_ms).chain(shards.into_iter().map(|(key, _)| key)) {
                let _ = self
                    .engine
                    .maintenance()
                    .redact(key, &Redaction { until_ms: id.written_ms, ..Redaction::default() })
                    .await;
            }
        }
        self.coordinator.principals().wait_for_local_region(&committed, deadline).await;
        self.coordinator.principals().confirm_logout(name, &committed, &options, deadline).await?;
        Ok(pb::ErasePrincipalResponse {
            receipt: Some(
                self.build_erasure_receipt(name.namespace, ReceiptToken { record_key: record.0, id }).await?,
            ),
            replica_id: self.coordinator.router.local_replica().0.into(),
            sessions_ended: u32::try_from(sessions_ended).unwrap_or(u32::MAX),
            sessions_without_user: None,
        })
    }

    /// Includes the next period, in which a partitioned region may still accept logins.
    async fn find_all_list_keys(self, name: PrincipalName<'_>, now_ms: u64) -> Vec<Key> {
        let key_at =
            |at_ms| self.coordinator.principals().list_of(name).current_record_key_and_expiry_ms(at_ms).0;
        let mut keys = vec![key_at(now_ms + PRINCIPAL_RECORD_TIME_BUCKET_MS)];
        for age in 0..=PAST_PERIODS_MAX {
            let key = key_at(now_ms.saturating_sub(age * PRINCIPAL_RECORD_TIME_BUCKET_MS));
            // An unreachable node may have a recent list that this node lacks.
            if age <= 2 || !matches!(self.engine.read(key).await, Ok(None)) {
                keys.push(key);
            }
        }
        keys
    }

    /// Returns the listed sessions of the principal whose name an erasure has removed from the record `logouts`.
    pub(in crate::coordinator) async fn load_sessions_of_erased_principal(
        self,
        logouts: &Session,
    ) -> Result<Vec<Key>, Failure> {
        let mut lists = self.coordinator.load_global_records(read_list_keys(logouts)).await?;
        if let Some(erasure) = Erasure::from_record(logouts) {
            lists.extend(
                self.load_shards_of_erased_principal(&erasure).await?.into_iter().map(|(_, shard)| shard),
            );
        }
        Ok(lists.iter().flat_map(read_listed_entries).map(|entry| entry.key).collect())
    }

    async fn load_shards_of_erased_principal(
        self,
        erasure: &Erasure,
    ) -> Result<Vec<(Key, Session)>, Failure> {
        let list = self.coordinator.principals_and_policies.list_id_from_hash(&erasure.principal_hash);
        let shards = self.coordinator.principals().read_local_shards(list).await?.into_iter();
        shards
            .map(|(key, shard)| Ok((key, Session::decode(&shard, &self.coordinator.decode_limits)?)))
            .collect()
    }

    /// Returns how far the clocks of two nodes can differ.
    fn clock_spread_ms(self) -> u64 {
        2 * self.engine.config().clock_offset_max_ms
    }
}
