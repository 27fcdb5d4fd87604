//! Tracks the commands that this node forwards, until each has an outcome.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use sojourn_model::session::ReplicaId;
use sojourn_proto::replication::v1 as pb;

use super::{CommandAccess, CommandOutcome};
use crate::GRPC_MESSAGE_TARGET_BYTES;

/// Bounds how long the owner runs one batch without a break.
const COMMANDS_PER_BATCH_MAX: usize = 256;
/// How long an owner gets no commands after it has reported that it runs none.
const PAUSE_AFTER_REFUSAL: Duration = Duration::from_secs(1);
/// How long a batch outlasts its owner's membership. A third node may report that the owner has left before the
/// owner's own last messages arrive.
const LAST_MESSAGE_WAIT: Duration = Duration::from_millis(100);

/// The commands that have finished, each as its caller's handle.
pub(super) type Finished<C> = Vec<(C, CommandOutcome)>;

pub(super) struct PendingCommands<C> {
    owners: BTreeMap<ReplicaId, Owner>,
    batches: BTreeMap<u64, Batch<C>>,
    /// The batches that have not been sent, each with its owner and link.
    unsent: Vec<(ReplicaId, u64, pb::RedisCommands)>,
    next_batch_id: u64,
    bytes_per_owner_max: usize,
}

/// A neighbor whose open link accepts commands.
struct Owner {
    link_id: u64,
    pending_bytes: usize,
    paused_until: Duration,
}

struct Batch<C> {
    owner: ReplicaId,
    callers: Vec<(C, CommandAccess)>,
    bytes: usize,
    deadline: Duration,
    /// The owner's response, without the commands that have finished.
    response: Option<pb::RedisReplies>,
    receipts: Vec<u32>,
}

impl<C> PendingCommands<C> {
    pub(super) fn new(next_batch_id: u64, bytes_per_owner_max: usize) -> Self {
        Self {
            owners: BTreeMap::new(),
            batches: BTreeMap::new(),
            unsent: Vec::new(),
            next_batch_id,
            bytes_per_owner_max,
        }
    }

    pub(super) fn open_link(&mut self, owner: ReplicaId, link_id: u64) -> Finished<C> {
        let replaced = self.owners.get(&owner).map(|owner| owner.link_id);
        let finished = replaced.map(|replaced| self.close_link(owner, replaced, false)).unwrap_or_default();
        self.owners.insert(owner, Owner { link_id, pending_bytes: 0, paused_until: Duration::ZERO });
        finished
    }

    /// `has_answered_all` means that the owner runs none of the commands that it has not responded to.
    pub(super) fn close_link(
        &mut self,
        owner: ReplicaId,
        link_id: u64,
        has_answered_all: bool,
    ) -> Finished<C> {
        if self.owners.get(&owner).is_none_or(|owner| owner.link_id != link_id) {
            return Vec::new();
        }
        self.owners.remove(&owner);
        self.abandon(|batch| batch.owner == owner, has_answered_all)
    }

    pub(super) fn accepts_commands(&self, owner: ReplicaId, now: Duration) -> bool {
        self.owners
            .get(&owner)
            .is_some_and(|owner| now >= owner.paused_until && owner.pending_bytes < self.bytes_per_owner_max)
    }

    /// Queues a command. Returns `caller` if the owner's link has closed.
    pub(super) fn push(
        &mut self,
        to: ReplicaId,
        command: pb::RedisCommand,
        access: CommandAccess,
        deadline: Duration,
        caller: C,
    ) -> Result<(), C> {
        let Some(owner) = self.owners.get_mut(&to) else { return Err(caller) };
        let bytes = prost::Message::encoded_len(&command);
        owner.pending_bytes += bytes;
        if let Some((_, _, frame)) = self.unsent.iter_mut().rfind(|(owner, ..)| *owner == to)
            && let Some(batch) = self.batches.get_mut(&frame.batch_id)
            && batch.callers.len() < COMMANDS_PER_BATCH_MAX
            && batch.bytes < GRPC_MESSAGE_TARGET_BYTES
        {
            frame.commands.push(command);
            batch.callers.push((caller, access));
            batch.bytes += bytes;
            return Ok(());
        }
        let batch_id = self.next_batch_id;
        self.next_batch_id = batch_id.wrapping_add(1);
        self.unsent.push((to, owner.link_id, pb::RedisCommands { batch_id, commands: vec![command] }));
        let batch = Batch {
            owner: to,
            callers: vec![(caller, access)],
            bytes,
            deadline,
            response: None,
            receipts: Vec::new(),
        };
        self.batches.insert(batch_id, batch);
        Ok(())
    }

    pub(super) fn take_unsent(&mut self) -> Vec<(ReplicaId, u64, pb::RedisCommands)> {
        std::mem::take(&mut self.unsent)
    }

    pub(super) fn record_replies(
        &mut self,
        from: ReplicaId,
        mut response: pb::RedisReplies,
        now: Duration,
    ) -> Finished<C> {
        let batch_id = response.batch_id;
        let Some(batch) = self.batches.get_mut(&batch_id).filter(|batch| batch.owner == from) else {
            return Vec::new();
        };
        if response.replies.is_empty() {
            response.replies.resize_with(batch.callers.len(), pb::RedisReply::default);
            self.owners.entry(from).and_modify(|owner| owner.paused_until = now + PAUSE_AFTER_REFUSAL);
        }
        if response.replies.len() != batch.callers.len() {
            return self.finish(batch_id, false);
        }
        let mut finished = Vec::new();
        let callers = std::mem::take(&mut batch.callers);
        for ((caller, access), reply) in callers.into_iter().zip(std::mem::take(&mut response.replies)) {
            if reply.effect == i32::from(pb::RedisEffect::Unspecified) {
                finished.push((caller, CommandOutcome::Declined));
            } else if access == CommandAccess::Read {
                finished.push((caller, CommandOutcome::Acknowledged(reply)));
            } else {
                batch.callers.push((caller, access));
                response.replies.push(reply);
            }
        }
        batch.response = Some(response);
        if batch.callers.is_empty() {
            self.remove(batch_id);
        }
        finished
    }

    pub(super) fn record_receipt(&mut self, from: ReplicaId, batch_id: u64) {
        self.batches.entry(batch_id).and_modify(|batch| batch.receipts.push(from.0.into()));
    }

    /// `serving_hash` identifies the in-sync set under which this node has leases now, if it has them.
    pub(super) fn finish_if_witnessed(&mut self, batch_id: u64, serving_hash: Option<u64>) -> Finished<C> {
        let is_witnessed = |batch: &Batch<C>| {
            batch.response.as_ref().is_some_and(|response| {
                serving_hash == Some(response.in_sync_hash)
                    && !response.witnesses.is_empty()
                    && response.witnesses.iter().all(|witness| batch.receipts.contains(witness))
            })
        };
        if self.batches.get(&batch_id).is_some_and(is_witnessed) {
            self.finish(batch_id, true)
        } else {
            Vec::new()
        }
    }

    pub(super) fn finish(&mut self, batch_id: u64, is_acknowledged: bool) -> Finished<C> {
        let Some(batch) = self.remove(batch_id) else { return Vec::new() };
        let mut replies = batch.response.filter(|_| is_acknowledged).unwrap_or_default().replies.into_iter();
        let with_outcome = |(caller, access): (C, CommandAccess)| {
            (caller, replies.next().map_or(access.outcome_without_reply(), CommandOutcome::Acknowledged))
        };
        batch.callers.into_iter().map(with_outcome).collect()
    }

    /// Gives up on the batches that have timed out, or whose owners were evicted.
    pub(super) fn expire(&mut self, is_member: impl Fn(ReplicaId) -> bool, now: Duration) -> Finished<C> {
        for batch in self.batches.values_mut().filter(|batch| !is_member(batch.owner)) {
            batch.deadline = batch.deadline.min(now + LAST_MESSAGE_WAIT);
        }
        self.abandon(|batch| now >= batch.deadline, false)
    }

    fn abandon(&mut self, is_affected: impl Fn(&Batch<C>) -> bool, has_answered_all: bool) -> Finished<C> {
        let ids: Vec<u64> =
            self.batches.iter().filter(|(_, batch)| is_affected(batch)).map(|(id, _)| *id).collect();
        let mut finished = Vec::new();
        for id in ids {
            let Some(batch) = self.remove(id) else { continue };
            let was_unsent = self.unsent.extract_if(.., |(_, _, frame)| frame.batch_id == id).count() > 0;
            let has_not_run = was_unsent || has_answered_all && batch.response.is_none();
            let outcome = |access: CommandAccess| match has_not_run {
                true => CommandOutcome::Declined,
                false => access.outcome_without_reply(),
            };
            finished.extend(batch.callers.into_iter().map(|(caller, access)| (caller, outcome(access))));
        }
        finished
    }

    fn remove(&mut self, batch_id: u64) -> Option<Batch<C>> {
        let batch = self.batches.remove(&batch_id)?;
        self.owners.entry(batch.owner).and_modify(|owner| owner.pending_bytes -= batch.bytes);
        Some(batch)
    }
}

#[cfg(test)]
mod tests {
    use super::CommandOutcome::{Acknowledged, Declined, Unknown};
    use super::*;

    const OWNER: ReplicaId = ReplicaId(2);
    const LINK: u64 = 7;
    const HASH: u64 = 99;
    const NOW: Duration = Duration::ZERO;

    fn push(pending: &mut PendingCommands<char>, caller: char) {
        let command = pb::RedisCommand { parts: vec![vec![0; 600].into()], ..Default::default() };
        pending.push(OWNER, command, CommandAccess::Write, Duration::from_secs(5), caller).unwrap();
    }

    /// Returns the state after sending commands `a` and `b` as batch 0.
    fn sent() -> PendingCommands<char> {
        let mut pending = PendingCommands::new(0, 1_000);
        pending.open_link(OWNER, LINK);
        push(&mut pending, 'a');
        push(&mut pending, 'b');
        assert_eq!(pending.take_unsent().len(), 1);
        pending
    }

    fn reply() -> pb::RedisReply {
        pb::RedisReply { effect: pb::RedisEffect::Updated.into(), ..Default::default() }
    }

    /// Returns the state after the owner has declined `a` and run `b`.
    fn answered(witnesses: &[u32]) -> PendingCommands<char> {
        let mut pending = sent();
        let replies = vec![pb::RedisReply::default(), reply()];
        let response =
            pb::RedisReplies { batch_id: 0, replies, witnesses: witnesses.to_vec(), in_sync_hash: HASH };
        assert_eq!(pending.record_replies(OWNER, response, NOW), [('a', Declined)]);
        pending
    }

    #[test]
    fn reply_needs_all_receipts_and_leases_under_the_owners_set() {
        let mut pending = answered(&[1, 3]);
        pending.record_receipt(ReplicaId(3), 0);
        assert_eq!(pending.finish_if_witnessed(0, Some(HASH)), []);
        pending.record_receipt(ReplicaId(1), 0);
        assert_eq!(pending.finish_if_witnessed(0, None), []);
        assert_eq!(pending.finish_if_witnessed(0, Some(HASH + 1)), []);
        assert!(!pending.accepts_commands(OWNER, NOW));
        assert_eq!(pending.finish_if_witnessed(0, Some(HASH)), [('b', Acknowledged(reply()))]);
        assert!(pending.accepts_commands(OWNER, NOW));
    }

    #[test]
    fn verdict_decides_without_witnesses() {
        assert_eq!(answered(&[]).finish_if_witnessed(0, Some(HASH)), []);
        assert_eq!(answered(&[]).finish(0, true), [('b', Acknowledged(reply()))]);
        assert_eq!(answered(&[]).finish(0, false), [('b', Unknown)]);
    }

    #[test]
    fn only_commands_that_cannot_have_run_are_declined() {
        let mut pending = sent();
        push(&mut pending, 'c');
        assert_eq!(pending.close_link(OWNER, LINK - 1, false), []);
        assert_eq!(pending.open_link(OWNER, LINK + 1), [('a', Unknown), ('b', Unknown), ('c', Declined)]);
        assert_eq!(pending.take_unsent(), []);
        assert_eq!(sent().close_link(OWNER, LINK, true), [('a', Declined), ('b', Declined)]);
        assert_eq!(answered(&[]).close_link(OWNER, LINK, true), [('b', Unknown)]);
    }

    #[test]
    fn read_waits_for_no_write_and_may_be_repeated() {
        let with_read = || {
            let mut pending = PendingCommands::new(0, 1_000);
            pending.open_link(OWNER, LINK);
            push(&mut pending, 'w');
            pending
                .push(OWNER, pb::RedisCommand::default(), CommandAccess::Read, Duration::MAX, 'r')
                .unwrap();
            pending.take_unsent();
            pending
        };
        assert_eq!(with_read().close_link(OWNER, LINK, false), [('w', Unknown), ('r', Declined)]);
        let mut pending = with_read();
        let value = pb::RedisReply { effect: pb::RedisEffect::Read.into(), ..Default::default() };
        let response = pb::RedisReplies { replies: vec![reply(), value.clone()], ..Default::default() };
        assert_eq!(pending.record_replies(OWNER, response, NOW), [('r', Acknowledged(value))]);
        assert_eq!(pending.finish(0, true), [('w', Acknowledged(reply()))]);
    }

    #[test]
    fn eviction_of_the_owner_ends_the_wait() {
        let mut pending = sent();
        assert_eq!(pending.expire(|_| false, NOW), []);
        assert_eq!(pending.expire(|_| false, LAST_MESSAGE_WAIT), [('a', Unknown), ('b', Unknown)]);
    }

    #[test]
    fn owner_without_a_redis_port_is_left_alone() {
        let mut pending = sent();
        assert_eq!(
            pending.record_replies(OWNER, pb::RedisReplies::default(), NOW),
            [('a', Declined), ('b', Declined)]
        );
        assert!(!pending.accepts_commands(OWNER, NOW));
        assert!(pending.accepts_commands(OWNER, PAUSE_AFTER_REFUSAL));
    }
}
