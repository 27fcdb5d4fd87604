//! Detaches empty shards from their parents, so that commands stop reading them.
//!
//! A shard is *vacant* if it has no member and no attached child. A write that adds to a vacant shard also adds a new
//! attachment to the parent. Detaching removes only the attachments that preceded a check of all of the shard's
//! replicas, so it loses to every write that this check has missed.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use bytes::Bytes;
use sojourn_base::status::Failure;
use sojourn_model::command::{Changes, RedisKeyAction, RedisKeyWrite, SetMemberChanges, TtlChange};
use sojourn_model::session::{DecodeLimits, SessionView};
use sojourn_service::internal::shards::{BRANCHES_SET, Link};
use sojourn_service::service::keys::RedisKeyView;

use super::record::Shard;
use super::{ShardId, Shards};

/// The number of vacant shards from which a command's reads are worth a cleanup.
const VACANT_SHARDS_MIN: usize = 8;

/// A shard that this region has found vacant.
pub(crate) struct VacantChild {
    id: u128,
    attachments: Vec<Link>,
}

impl VacantChild {
    pub(crate) fn name(&self) -> Bytes {
        ShardId::Child(self.id).name().unwrap_or_default()
    }
}

impl Shard {
    fn links_to(&self, child: ShardId) -> impl Iterator<Item = &Link> {
        self.links.iter().filter(move |link| ShardId::Child(link.child) == child)
    }

    pub(super) fn is_attached(&self, child: ShardId) -> bool {
        self.links_to(child).map(|link| link.attached_ms.is_some()).max().unwrap_or(true)
    }

    /// Returns the shard to which this record passes on a new member. Without one, it takes the member while it has room.
    pub(super) fn attached_child_for(&self, member: &[u8]) -> Option<ShardId> {
        Some(self.branches.first()?.child_for(member)).filter(|child| self.is_attached(*child))
    }

    pub(super) fn attached_children(&self) -> impl Iterator<Item = ShardId> {
        self.branches.iter().flat_map(|branch| branch.attached_children(&self.links))
    }

    pub(super) fn is_vacant(&self) -> bool {
        self.entries.is_empty() && self.attached_children().next().is_none()
    }

    /// Replaces the child's attachments with a new one.
    pub(super) fn attach(&mut self, child: ShardId, now_ms: u64) {
        let ShardId::Child(child) = child else { return };
        let replaced = self.links.extract_if(.., |link| link.child == child && link.attached_ms.is_some());
        let attached_ms = replaced.filter_map(|link| link.attached_ms?.checked_add(1)).fold(now_ms, u64::max);
        self.links.push(Link { child, attached_ms: Some(attached_ms) });
    }
}

impl Shards {
    /// Returns whether most of the loaded shards were read for nothing.
    pub(crate) fn are_mostly_vacant(&self) -> bool {
        let vacant_min = VACANT_SHARDS_MIN.max(self.loaded.len() / 2);
        self.loaded.len() > vacant_min
            && self.loaded.values().filter(|it| it.is_vacant()).count() >= vacant_min
    }

    /// Returns the vacant children of each loaded record that has any.
    pub(crate) fn vacant_children(&self) -> Vec<(ShardId, Vec<VacantChild>)> {
        let of_parent = |(id, parent): (&ShardId, &Shard)| {
            let view = SessionView::open(parent.record.as_ref()?, &DecodeLimits::default()).ok()?;
            let is_restored = view.created().origin.is_from_another_cluster();
            let if_vacant = |child| {
                let shard = self.loaded.get(&child).filter(|shard| shard.is_vacant())?;
                let attachments: Vec<_> =
                    parent.links_to(child).filter(|link| link.attached_ms.is_some()).copied().collect();
                // An interrupted restore may still bring a record that has existed.
                let may_be_restored = shard.record.is_none() && (is_restored || !attachments.is_empty());
                let ShardId::Child(id) = child else { return None };
                (!may_be_restored).then_some(VacantChild { id, attachments })
            };
            let children: Vec<_> = parent.attached_children().filter_map(if_vacant).collect();
            (!children.is_empty()).then_some((*id, children))
        };
        self.loaded.iter().filter_map(of_parent).collect()
    }
}

pub(crate) fn is_vacant_shard(record: &Bytes) -> Result<bool, Failure> {
    Ok(Shard::decode(Some(record))?.is_vacant())
}

/// Returns the write that detaches those of `children` that `parent` still has.
pub(crate) fn plan_detachment(
    parent: &RedisKeyView<'_>,
    children: &[VacantChild],
    now_ms: u64,
) -> Result<Option<RedisKeyWrite>, Failure> {
    let stored = Shard::decode(parent.live_key.as_ref().map(|live| live.record_view.record()))?;
    let mut links = SetMemberChanges { name: BRANCHES_SET.into(), add: Vec::new(), remove: Vec::new() };
    for child in children.iter().filter(|it| stored.attached_children().any(|id| id == ShardId::Child(it.id)))
    {
        links.add.push(Link { child: child.id, attached_ms: None }.encode());
        links.remove.extend(child.attachments.iter().map(|link| link.encode()));
    }
    Ok((!links.add.is_empty()).then(|| RedisKeyWrite {
        action: RedisKeyAction::Update,
        observed_generation: parent.redis_key_generation,
        now_ms,
        changes: Changes { change_sets: vec![links], ..Changes::default() },
        ttl_change: TtlChange::Keep,
    }))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use sojourn_service::internal::shards::{Branch, CollectionKind};

    use super::*;

    proptest! {
        #[test]
        fn branch_lists_exactly_its_attached_children(
            links in proptest::collection::vec((0..48_u128, any::<Option<u64>>()), 0..40),
            id in 0..48_u128,
        ) {
            let links = links.into_iter().map(|(child, attached_ms)| Link { child, attached_ms }).collect();
            let parent = Shard { links, ..Shard::default() };
            let branch = Branch { kind: CollectionKind::Set, id };
            let children = (0..16).map(|digit| ShardId::Child(id ^ digit));
            prop_assert!(branch.attached_children(&parent.links).eq(children.filter(|it| parent.is_attached(*it))));
        }
    }

    #[test]
    fn new_attachment_differs_from_those_that_a_detachment_may_remove() {
        let child = ShardId::Child(7);
        let mut parent = Shard { links: vec![Link { child: 7, attached_ms: None }], ..Shard::default() };
        assert_eq!((parent.is_attached(child), parent.is_attached(ShardId::Child(8))), (false, true));
        parent.attach(child, 100);
        parent.attach(child, 90);
        assert_eq!(parent.links, [None, Some(101)].map(|attached_ms| Link { child: 7, attached_ms }));
        assert!(parent.is_attached(child));
    }
}
