//! Detects shards whose key is gone. The Redis front end manages everything else about shards.

use std::collections::BTreeMap;

use bytes::Bytes;
use sojourn_base::status::Failure;
use sojourn_model::session::{Key, Session, SessionState, SessionValidity, SessionView};

use super::RedisKeyService;
use crate::shard_fields::{BRANCHES_SET, ROOT_LINK_SET, read_set};

/// A younger shard may belong to a commit that has not reached its key's record yet.
const ORPHAN_AGE_MS_MIN: u64 = 60_000;
/// How long a shard waits for a key of which no replica has a record. An interrupted restore may still bring that key.
const MISSING_ROOT_WAIT_MS: u64 = 30 * 24 * 3_600_000;
const CACHED_LINKS_MAX: usize = 65_536;

/// What the replicas of a shard's key show about the shard.
#[derive(Clone, Copy)]
pub(super) enum LinkState {
    MayBeInUse,
    Dangling,
    RootIsMissing,
}

/// The root links that a scan has checked.
pub(super) type CheckedLinks = BTreeMap<Bytes, LinkState>;

/// Prepares a live record for its import, if it is a shard.
pub(crate) fn prepare_import(imported: &mut Session, stored: Option<&SessionView<'_>>, now_ms: u64) {
    let SessionState::Live(body) = &mut imported.root else { return };
    if !body.sets.contains_key(ROOT_LINK_SET) {
        return;
    }
    match stored {
        // This starts the wait for a missing key.
        None => body.last_seen_ms = body.last_seen_ms.max(now_ms),
        // A write to the restored key has created the shard first. Its name is random, so both are the same shard.
        Some(stored) if stored.liveness(now_ms) == SessionValidity::Live => {
            imported.birth = stored.without_content().birth
        }
        Some(_) => {}
    }
}

impl RedisKeyService {
    /// Returns whether `record` is a shard that no replica of its key refers to. If one is unreachable, it is not.
    pub(super) async fn is_orphaned_shard(
        &self,
        record: &SessionView<'_>,
        now_ms: u64,
        checked: &mut CheckedLinks,
    ) -> Result<bool, Failure> {
        let Some(link) = read_set(record.clone(), ROOT_LINK_SET)?.pop() else { return Ok(false) };
        let Some((root, branch)) = link.split_first_chunk() else { return Ok(false) };
        if now_ms.saturating_sub(record.created().wall_ms()) < ORPHAN_AGE_MS_MIN {
            return Ok(false);
        }
        let state = match checked.get(&link) {
            Some(state) => *state,
            None => self.check_link(Key(*root), branch, now_ms).await?,
        };
        if checked.len() < CACHED_LINKS_MAX {
            checked.insert(Bytes::copy_from_slice(&link), state);
        }
        Ok(match state {
            LinkState::MayBeInUse => false,
            LinkState::Dangling => true,
            LinkState::RootIsMissing => now_ms.saturating_sub(record.last_seen_ms()) > MISSING_ROOT_WAIT_MS,
        })
    }

    /// Unstable. Returns whether all nodes attach a shard again before they add to it.
    #[doc(hidden)]
    #[must_use]
    pub fn may_detach_shards(&self) -> bool {
        self.coordinator.engine.is_upgrade_finalized()
    }

    /// Unstable. Returns all copies of a record in all regions, or `None` if one may be missing from the result.
    #[doc(hidden)]
    pub async fn read_all_copies(&self, key: Key) -> Result<Option<Vec<Bytes>>, Failure> {
        if !self.replication.has_settled_replicas(key).await {
            return Ok(None);
        }
        let coordinator = &self.coordinator;
        let mut copies = Vec::new();
        if coordinator.router.serves_partition(coordinator.engine.partition_for_key(&key)) {
            copies.extend(coordinator.engine.read(key).await?.map(|record| record.state));
        }
        for (_, response) in self.replication.fetch_from_all_replicas(key).await {
            match response {
                Some(copy) if !copy.held_in_part => copies.extend(copy.state),
                _ => return Ok(None),
            }
        }
        Ok(Some(copies))
    }

    async fn check_link(&self, root: Key, branch: &[u8], now_ms: u64) -> Result<LinkState, Failure> {
        let Some(copies) = self.read_all_copies(root).await? else { return Ok(LinkState::MayBeInUse) };
        for copy in &copies {
            let view = SessionView::open(copy, &self.coordinator.decode_limits)?;
            let may_refer = match view.liveness(now_ms) {
                SessionValidity::Live => read_set(view, BRANCHES_SET)?.iter().any(|it| it == branch),
                liveness => liveness == SessionValidity::Partial,
            };
            if may_refer {
                return Ok(LinkState::MayBeInUse);
            }
        }
        Ok(if copies.is_empty() { LinkState::RootIsMissing } else { LinkState::Dangling })
    }
}
