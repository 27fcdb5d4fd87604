//! Shrinks the tree of a collection in the background, once a command has read mostly empty shards of it.
//!
//! `keyspace/shards/links.rs` explains why a concurrent write in another region is not lost.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::try_join_all;
use futures::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use sojourn_base::status::Failure;
use sojourn_service::access::Role;
use sojourn_service::internal::Method;
use sojourn_service::service::RequestPermit;
use sojourn_service::service::keys::{
    CommandHandlerOutcome, KeyRequestContext, RedisKeyAccessMode, RedisKeyService, RedisKeyView,
};
use tokio::sync::Notify;
use xxhash_rust::xxh3::xxh3_128;

use crate::keyspace::{MemberScope, ShardId, Shards, VacantChild, is_vacant_shard, plan_detachment};

/// A later command reports a collection again if there is no room for it.
const CONCURRENT_COLLECTIONS_MAX: usize = 8;
/// How long a shard must stay unchanged. A command that had read it before it became vacant has finished by then.
const QUIET_PERIOD: Duration = Duration::from_secs(20);
/// The pause after each parent's children, which keeps the work in the background.
const PAUSE: Duration = Duration::from_millis(2);
/// A larger collection is not sparse enough to be worth the memory.
const LOADED_BYTES_MAX: usize = 32 << 20;

/// A database and a key name.
type Collection = (u32, Bytes);

#[derive(Default)]
pub(super) struct SparseCollections {
    queue: Mutex<Queue>,
    added: Notify,
}

#[derive(Default)]
struct Queue {
    unfinished: BTreeSet<Collection>,
    unstarted: Vec<Collection>,
}

impl SparseCollections {
    pub(super) fn add(&self, database: u32, name: Bytes) {
        let mut queue = self.queue.lock();
        if queue.unfinished.len() < CONCURRENT_COLLECTIONS_MAX
            && queue.unfinished.insert((database, name.clone()))
        {
            queue.unstarted.push((database, name));
            self.added.notify_one();
        }
    }

    /// Shrinks the collections as they are added. `namespaces` is indexed by database number.
    pub(super) async fn shrink_continually(&self, keys: &Arc<RedisKeyService>, namespaces: &[String]) {
        let Self { queue, added } = self;
        let shrink = |collection: Collection| async {
            let (database, name) = &collection;
            if let Err(failure) = shrink_collection(keys, &namespaces[*database as usize], name).await {
                sojourn_base::debug!(reason = failure.reason().as_str(), "cannot shrink a collection");
            }
            // Commands keep reporting a collection that cannot shrink, for example during a network partition.
            tokio::time::sleep(QUIET_PERIOD).await;
            collection
        };
        let mut running = FuturesUnordered::new();
        loop {
            tokio::select! {
                biased;
                Some(finished) = running.next() => { queue.lock().unfinished.remove(&finished); }
                () = added.notified() => running.extend(std::mem::take(&mut queue.lock().unstarted).into_iter().map(shrink)),
            }
        }
    }
}

async fn shrink_collection(
    keys: &Arc<RedisKeyService>,
    namespace: &str,
    name: &Bytes,
) -> Result<(), Failure> {
    let caller = keys.internal_caller();
    let permit = RequestPermit::for_method(&caller, Method::new("SREM", Role::App), namespace)?;
    let tree = Tree { keys, permit, name };
    // Each pass makes the level above it vacant.
    while keys.may_detach_shards() && tree.detach_vacant_shards().await? {}
    Ok(())
}

struct Tree<'a> {
    keys: &'a Arc<RedisKeyService>,
    permit: RequestPermit<'a>,
    name: &'a Bytes,
}

impl Tree<'_> {
    /// Returns whether it has detached any.
    async fn detach_vacant_shards(&self) -> Result<bool, Failure> {
        let mut observed = Vec::new();
        for (parent, children) in self.find_vacant_children().await? {
            let Some(hashes) = self.hash_vacant_copies(&children).await? else { return Ok(false) };
            observed.push((parent, children, hashes));
        }
        tokio::time::sleep(QUIET_PERIOD).await;
        let mut has_detached = false;
        for (parent, children, before) in observed {
            let Some(after) = self.hash_vacant_copies(&children).await? else { break };
            let is_unchanged =
                before.into_iter().zip(after).map(|(before, after)| before.is_some() && before == after);
            let children: Vec<_> =
                children.into_iter().zip(is_unchanged).filter(|it| it.1).map(|it| it.0).collect();
            has_detached |= !children.is_empty() && self.detach(parent, &children).await?;
        }
        Ok(has_detached)
    }

    async fn find_vacant_children(&self) -> Result<Vec<(ShardId, Vec<VacantChild>)>, Failure> {
        const ROOT: ShardId = ShardId::Root(0);
        let mut shards = Shards::default();
        let mut level = vec![(ROOT, self.name.clone())];
        let mut bytes = 0;
        while !level.is_empty() {
            for (id, name) in level {
                let record = self.keys.read_snapshot(&self.permit, name).await?.map(|it| it.record);
                bytes += record.as_ref().map_or(0, Bytes::len);
                if bytes > LOADED_BYTES_MAX {
                    return Ok(Vec::new());
                }
                shards.add_snapshot(id, record.as_ref())?;
                tokio::task::yield_now().await;
            }
            shards.request(ROOT, &MemberScope::All);
            level = shards.take_missing();
        }
        Ok(shards.vacant_children())
    }

    /// Returns a child's copies in all regions, under every index secret. Returns `None` if a replica is unreachable.
    async fn read_all_copies(&self, child: &VacantChild) -> Result<Option<Vec<Bytes>>, Failure> {
        let mut copies = Vec::new();
        for key in self.keys.possible_record_keys(self.permit.namespace(), &child.name()) {
            let Some(found) = self.keys.read_all_copies(key).await? else { return Ok(None) };
            copies.extend(found);
        }
        Ok(Some(copies))
    }

    /// Returns a hash of each child's copies in all regions, if they are all vacant. Returns `None` if a replica is
    /// unreachable.
    async fn hash_vacant_copies(
        &self,
        children: &[VacantChild],
    ) -> Result<Option<Vec<Option<u128>>>, Failure> {
        let mut hashes = Vec::new();
        let reads: Vec<_> = children.iter().map(|child| self.read_all_copies(child)).collect();
        for copies in try_join_all(reads).await? {
            let Some(copies) = copies else { return Ok(None) };
            let mut hash = Some(0_u128);
            for copy in &copies {
                let is_vacant = is_vacant_shard(copy)?;
                hash = hash.filter(|_| is_vacant).map(|sum| sum.wrapping_add(xxh3_128(copy)));
            }
            hashes.push(hash);
        }
        tokio::time::sleep(PAUSE).await;
        Ok(Some(hashes))
    }

    /// Returns whether the parent still had any of the children.
    async fn detach(&self, parent: ShardId, children: &[VacantChild]) -> Result<bool, Failure> {
        let mut outcome = Ok(false);
        let decide = |keys: Vec<(&[u8], RedisKeyView<'_>)>, context: &KeyRequestContext<'_>| {
            let write =
                keys.first().map_or(Ok(None), |(_, view)| plan_detachment(view, children, context.now_ms));
            outcome = write.as_ref().map(Option::is_some).map_err(Failure::clone);
            CommandHandlerOutcome::Commit(write.into_iter().flatten().map(|write| (0, write)).collect())
        };
        let name = parent.name().unwrap_or_else(|| self.name.clone());
        let access =
            RedisKeyAccessMode { may_write: true, needs_cross_region_lookup: false, needs_locks: true };
        self.keys.execute_transaction(&self.permit, vec![name], access, None, decide).await?;
        outcome
    }
}
