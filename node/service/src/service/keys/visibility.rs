//! Decides whether Redis clients see a live record as a key. They see neither a shard nor a collection without members.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::{BoxFuture, try_join_all};
use sojourn_base::status::Failure;
use sojourn_model::session::SessionView;
use sojourn_model::session::view::SessionFieldView;

use super::{KEY_NAME_ATTRIBUTE, RedisKeyService, RedisKeyStatus, name};
use crate::coordinator::{Deadline, RedisKeyPolicy};
use crate::shard_fields::{BRANCHES_SET, EMPTY_HINT_SET, ROOT_LINK_SET};
use crate::shard_tree::{Branch, Link, ShardId};

/// What a live record shows about its key without reading other records.
#[derive(Default)]
pub(crate) struct RecordSummary<'r> {
    pub(super) name: Option<&'r [u8]>,
    has_content: bool,
    is_shard: bool,
    has_empty_hint: bool,
    branches_and_links: Vec<Bytes>,
}

impl<'r> RecordSummary<'r> {
    pub(crate) fn read(record: &mut SessionView<'r>) -> Result<Self, Failure> {
        let mut summary = Self::default();
        record.for_each_entry(&[""; 0], |entry| match entry {
            SessionFieldView::Attribute(KEY_NAME_ATTRIBUTE, value) => summary.name = Some(value.bytes),
            SessionFieldView::Attribute(..) => summary.has_content = true,
            SessionFieldView::Set(ROOT_LINK_SET, members) => summary.is_shard = !members.is_empty(),
            SessionFieldView::Set(EMPTY_HINT_SET, members) => summary.has_empty_hint = !members.is_empty(),
            SessionFieldView::Set(BRANCHES_SET, members) => summary.branches_and_links = members,
            SessionFieldView::Set(_, members) => summary.has_content |= !members.is_empty(),
            SessionFieldView::Counter(..) => {}
        })?;
        Ok(summary)
    }

    /// Returns whether the key's last member was removed.
    pub(crate) fn was_emptied(&self) -> bool {
        !self.has_content && (self.branches_and_links.is_empty() || self.has_empty_hint)
    }

    /// As for commands, the first branch decides the type if regions have concurrently written different ones.
    fn attached_children(&self) -> Vec<ShardId> {
        let links: Vec<_> = self.branches_and_links.iter().filter_map(|it| Link::decode(it)).collect();
        let branches: Vec<_> = self.branches_and_links.iter().filter_map(|it| Branch::decode(it)).collect();
        let followed = branches.iter().filter(|branch| branch.kind == branches[0].kind);
        followed.flat_map(|branch| branch.attached_children(&links)).collect()
    }
}

impl RedisKeyService {
    /// If the key's own record has no member, this searches its shards. No mark on that record could replace the search,
    /// because two regions can each remove a part of the members, or one can add to a shard while the other empties it.
    pub(super) async fn is_visible(
        &self,
        (namespace, policy): (&str, &RedisKeyPolicy),
        summary: &RecordSummary<'_>,
        now_ms: u64,
    ) -> Result<bool, Failure> {
        if summary.is_shard || summary.has_content || summary.branches_and_links.is_empty() {
            return Ok(summary.has_content && !summary.is_shard);
        }
        self.has_member_below((namespace.into(), policy), summary.attached_children(), now_ms).await
    }

    /// Searches depth-first, with one parent's children at a time. The future is boxed, because a read of a shard and the
    /// scan that needs it are both requests to an owner.
    fn has_member_below<'a>(
        &'a self,
        (namespace, policy): (Arc<str>, &'a RedisKeyPolicy),
        children: Vec<ShardId>,
        now_ms: u64,
    ) -> BoxFuture<'a, Result<bool, Failure>> {
        Box::pin(async move {
            let deadline = self.default_deadline();
            // A gRPC client can write any branch into a record, including one that forms a cycle.
            let mut visited = BTreeSet::new();
            let mut families = vec![children];
            while let Some(mut siblings) = families.pop() {
                siblings.retain(|id| visited.insert(*id));
                let names = siblings.into_iter().filter_map(ShardId::name);
                let read = |name| self.read_live_shard((&namespace, policy), name, now_ms, deadline);
                for record in try_join_all(names.map(read).collect::<Vec<_>>()).await?.iter().flatten() {
                    let summary = RecordSummary::read(&mut SessionView::open(
                        record,
                        &self.coordinator.decode_limits,
                    )?)?;
                    if summary.has_content {
                        return Ok(true);
                    }
                    families.push(summary.attached_children());
                }
                tokio::task::consume_budget().await;
            }
            Ok(false)
        })
    }

    async fn read_live_shard(
        &self,
        (namespace, policy): (&Arc<str>, &RedisKeyPolicy),
        name: Bytes,
        now_ms: u64,
        deadline: Deadline,
    ) -> Result<Option<Bytes>, Failure> {
        let id = name::session_id_for_key_name(&name);
        let (key, record) = self.read_record_by_id(namespace, &id, deadline).await?;
        if record.is_empty() {
            return Ok(None);
        }
        let status = self.coordinator.load_key_status(key, &record, policy, now_ms).await?;
        Ok(matches!(status, RedisKeyStatus::Live { .. }).then_some(record))
    }
}
