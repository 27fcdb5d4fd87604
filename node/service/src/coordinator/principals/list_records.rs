//! Finds the records that make up a session list.
//!
//! An entry is normally in the list's shard in its session's partition. It is in the global partition if the namespace
//! has a session limit, which every read checks, or if it was written before the upgrade was finalized.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use sojourn_base::status::{Failure, Reason};
use sojourn_model::directory::period::PrincipalRecordLocator;
use sojourn_model::directory::{NamespacePolicy, Principal};
use sojourn_model::internal::list_shard::ListId;
use sojourn_model::session::Key;
use sojourn_replication::internal::NearestRecords;

use super::PrincipalDataToLoad;
use super::Principals;
use super::records::is_needed_for_session;
use crate::coordinator::Deadline;

/// The longest that a login or logout waits for the shards of other nodes, without which it also works.
const OPTIONAL_SHARDS_WAIT_MAX: Duration = Duration::from_millis(250);

/// Where a new entry is stored.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ListPlace {
    Shard,
    Global,
}

impl Principals<'_> {
    /// Selects the place for a new entry of the session `key`. `policy` is `None` for a list that no limit applies to.
    pub(super) fn place_for_entry(self, key: Key, policy: Option<&NamespacePolicy>) -> ListPlace {
        // Nodes of earlier releases would take a shard for a session.
        let is_sharded = self.engine.is_upgrade_finalized()
            && policy.is_none_or(|it| it.sessions_max() == 0)
            && self.coordinator.endings().stores_session(key);
        if is_sharded { ListPlace::Shard } else { ListPlace::Global }
    }

    pub(in crate::coordinator) fn shard_key(self, list: PrincipalRecordLocator<'_>, session_key: Key) -> Key {
        ListId::of(list)
            .shard_key(self.engine.partition_for_key(&session_key), self.coordinator.partition_count)
    }

    /// Returns the entries that a login or logout of the session `key` needs, from this node's records.
    pub(super) async fn load_list_for_session(
        self,
        list: PrincipalRecordLocator<'_>,
        key: Key,
    ) -> Result<Arc<Principal>, Failure> {
        let global = self.load_principal(list, PrincipalDataToLoad::SingleSession(key)).await?;
        if !self.coordinator.endings().stores_session(key) {
            return Ok(global);
        }
        let Some(shard) = self.read_shard(self.shard_key(list, key)).await? else { return Ok(global) };
        let now_ms = self.engine.trusted_wall_ms()?;
        let shard = Principal::decode_filtered(&shard, |listed| is_needed_for_session(listed, key, now_ms))?;
        let is_global_empty = *global == Principal::default();
        Ok(Arc::new(if is_global_empty { shard } else { Principal::merge_all([&*global, &shard]) }))
    }

    /// Returns the entries of the sessions that this node stores, and possibly others.
    pub(super) async fn load_local_list(
        self,
        list: PrincipalRecordLocator<'_>,
    ) -> Result<Arc<Principal>, Failure> {
        let shards = self.read_local_shards(ListId::of(list)).await?;
        self.merge_with_global_list(list, &shards).await
    }

    /// Returns a whole list, or fails if a partition has no reachable replica.
    pub(super) async fn load_whole_list(
        self,
        list: PrincipalRecordLocator<'_>,
        deadline: Deadline,
    ) -> Result<Arc<Principal>, Failure> {
        let shards = self.read_all_shards(list, deadline).await?;
        self.merge_with_global_list(list, &shards).await
    }

    /// Returns as much of a list as is available quickly. No unreachable node may block a login or a logout.
    pub(in crate::coordinator) async fn load_reachable_list(
        self,
        list: PrincipalRecordLocator<'_>,
        deadline: Deadline,
    ) -> Result<Arc<Principal>, Failure> {
        let wait =
            OPTIONAL_SHARDS_WAIT_MAX.min(deadline.remaining_wait_time(&*self.coordinator.env.clock) / 4);
        let shards =
            self.read_shards(ListId::of(list).shard_keys(self.coordinator.partition_count), wait).await;
        self.merge_with_global_list(list, &shards.records).await
    }

    pub(super) async fn read_all_shards(
        self,
        list: PrincipalRecordLocator<'_>,
        deadline: Deadline,
    ) -> Result<Vec<(Key, Bytes)>, Failure> {
        self.require_shards(ListId::of(list).shard_keys(self.coordinator.partition_count), deadline).await
    }

    pub(super) async fn require_shards(
        self,
        keys: impl IntoIterator<Item = Key>,
        deadline: Deadline,
    ) -> Result<Vec<(Key, Bytes)>, Failure> {
        let shards =
            self.read_shards(keys, deadline.remaining_wait_time(&*self.coordinator.env.clock) / 2).await;
        if !shards.is_complete && self.engine.is_upgrade_finalized() {
            let message = "a partition that may have sessions of this principal has no reachable replica";
            return Err(Failure::new(Reason::NoReplica, message));
        }
        Ok(shards.records)
    }

    pub(in crate::coordinator) async fn read_local_shards(
        self,
        list: ListId,
    ) -> Result<Vec<(Key, Bytes)>, Failure> {
        let mut shards = Vec::new();
        for key in list
            .shard_keys(self.coordinator.partition_count)
            .filter(|key| self.coordinator.endings().stores_session(*key))
        {
            shards.extend(self.read_shard(key).await?.map(|shard| (key, shard)));
        }
        Ok(shards)
    }

    /// Reads each shard from this node if it can, and otherwise from the nearest replica.
    async fn read_shards(self, keys: impl IntoIterator<Item = Key>, wait: Duration) -> NearestRecords {
        let mut shards = NearestRecords { records: Vec::new(), is_complete: true };
        let mut uncached = Vec::new();
        let mut remote = Vec::new();
        for key in keys {
            match self
                .coordinator
                .endings()
                .stores_session(key)
                .then(|| self.engine.try_read_record_from_cache(key))
            {
                Some(Some(shard)) => shards.records.extend(shard.map(|shard| (key, shard))),
                Some(None) => uncached.push(key),
                None if sojourn_model::injected_bug!(ListOmitsOtherNodes) => {}
                None => remote.push(key),
            }
        }
        let read_disk = uncached.iter().map(|key| tokio::time::timeout(wait, self.read_shard(*key)));
        let read_peers = async {
            if remote.is_empty() || !self.engine.is_upgrade_finalized() {
                return None;
            }
            Some(self.coordinator.replica_client.fetch_nearest(remote, wait).await)
        };
        let (from_disk, from_peers) = tokio::join!(join_all(read_disk), read_peers);
        for (key, read) in uncached.iter().zip(from_disk) {
            match read {
                Ok(Ok(shard)) => shards.records.extend(shard.map(|shard| (*key, shard))),
                _ => shards.is_complete = false,
            }
        }
        if let Some(from_peers) = from_peers {
            shards.records.extend(from_peers.records);
            shards.is_complete &= from_peers.is_complete;
        }
        shards
    }

    pub(super) async fn read_shard(self, key: Key) -> Result<Option<Bytes>, Failure> {
        match self.engine.try_read_record_from_cache(key) {
            Some(shard) => Ok(shard),
            None => Ok(Box::pin(self.coordinator.principals_and_policies.load_record(key))
                .await?
                .map(|it| it.state)),
        }
    }

    pub(super) async fn merge_with_global_list(
        self,
        list: PrincipalRecordLocator<'_>,
        shards: &[(Key, Bytes)],
    ) -> Result<Arc<Principal>, Failure> {
        let global = self.load_principal(list, PrincipalDataToLoad::SessionList).await?;
        if shards.is_empty() {
            return Ok(global);
        }
        let mut parts = Vec::with_capacity(shards.len());
        for (_, shard) in shards {
            parts.push(Principal::decode_filtered(shard, |_| true)?);
            tokio::task::coop::consume_budget().await;
        }
        Ok(Arc::new(Principal::merge_all(parts.iter().chain([&*global]))))
    }
}
