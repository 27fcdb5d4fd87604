//! Stops serving the partitions whose acknowledged writes may exist only on excluded nodes.
//!
//! Two majorities share a node, but in a region with more nodes than replicas, that node need not store a given
//! partition. It can still report who was absent: each member records that the excluded nodes are *behind* the
//! members, until they report having caught up. A partition is served only if, for each of its excluded replicas, one
//! of its member replicas is not behind that one.

use std::collections::{BTreeMap, BTreeSet};

use sojourn_model::session::ReplicaId;

use super::{InSyncMachine, Nodes};

/// For a pair of nodes, the number of the last set that may have served without the first and with the second.
pub(crate) type MissedWrites = BTreeMap<(ReplicaId, ReplicaId), u64>;

/// What one node knows and reports about missed writes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Backlogs {
    pub(crate) missed: MissedWrites,
    /// For each neighbor, the set number before which this node has all of that neighbor's writes.
    pub(crate) caught_up: BTreeMap<ReplicaId, u64>,
}

fn raise<K: Ord>(numbers: &mut BTreeMap<K, u64>, key: K, number: u64) {
    let highest = numbers.entry(key).or_default();
    *highest = number.max(*highest);
}

impl InSyncMachine {
    pub(crate) fn missed_writes(&self) -> &MissedWrites {
        &self.backlogs.missed
    }

    pub(super) fn restore_backlogs(&mut self, saved: MissedWrites) {
        saved.into_iter().for_each(|(pair, number)| raise(&mut self.backlogs.missed, pair, number));
    }

    /// Returns the groups of replicas whose partitions must not be served. An operator who lets a minority serve has
    /// chosen availability instead.
    pub(crate) fn unavailable_groups(&self) -> BTreeSet<Nodes> {
        if self.is_minority_allowed || self.set.is_forced || self.set.members == self.roster.nodes {
            return BTreeSet::new();
        }
        let members = &self.set.members;
        let is_unavailable = |group: &&Nodes| {
            group.difference(members).any(|excluded| {
                group
                    .intersection(members)
                    .all(|member| self.backlogs.missed.contains_key(&(*member, *excluded)))
            })
        };
        self.roster.separable_groups.iter().filter(is_unavailable).cloned().collect()
    }

    /// Must run after a lease was granted or has taken effect, and before the set changes.
    pub(super) fn update_backlogs(&mut self) {
        if self.roster.separable_groups.is_empty() {
            return;
        }
        self.collect_backlogs();
        let has_writes_to_list = self.record_catch_up();
        self.drop_settled_backlogs();
        // A backlog from a concurrent proposal with the same number can be settled only under a higher one.
        let is_tied = |((behind, _), number): (&(ReplicaId, ReplicaId), &u64)| {
            *behind == self.me && *number >= self.set.number
        };
        // A majority outbids a minority's higher number, so the two would raise their numbers forever. A minority can
        // leave the tie: it serves only where backlogs are ignored, and its next proposal gets a higher number.
        let must_break_tie = self.has_majority() && self.backlogs.missed.iter().any(is_tied);
        if self.is_member(self.me) && (has_writes_to_list || must_break_tie) {
            self.propose(self.set.members.clone());
        }
        if self.now < self.leased_until()
            && !self.unavailable_groups().iter().any(|group| group.contains(&self.me))
        {
            // The members have listed every write of this node's partitions, including those of excluded nodes.
            self.backlogs.caught_up = self.neighbors().map(|id| (id, self.set.number)).collect();
        }
    }

    /// Copies the backlogs that other nodes report too, so that they survive a restart of those nodes.
    fn collect_backlogs(&mut self) {
        let may_have_served = self.is_member(self.me)
            && self.neighbors.values().any(|neighbor| neighbor.leases.was_granted_under(&self.set));
        let missed = &mut self.backlogs.missed;
        for behind in self.roster.nodes.difference(&self.set.members).filter(|_| may_have_served) {
            self.set.members.iter().for_each(|ahead| raise(missed, (*behind, *ahead), self.set.number));
        }
        for report in self.neighbors.values().filter_map(|neighbor| neighbor.report.as_ref()) {
            report.backlogs.missed.iter().for_each(|(pair, number)| raise(missed, *pair, *number));
        }
    }

    /// Returns whether this node has caught up with an excluded node. The other members get those writes only through
    /// the first leases of a new set.
    fn record_catch_up(&mut self) -> bool {
        let mut has_writes_to_list = false;
        let unavailable = self.unavailable_groups();
        for (id, neighbor) in &self.neighbors {
            let number = neighbor.leases.applied_set_number();
            let is_needed = unavailable.iter().any(|group| group.contains(id) && group.contains(&self.me))
                && self.backlogs.missed.get(&(self.me, *id)).is_some_and(|missed| {
                    *missed < number && self.backlogs.caught_up.get(id) <= Some(missed)
                });
            let is_member = self.is_member(*id);
            if is_member || is_needed {
                raise(&mut self.backlogs.caught_up, *id, number);
                has_writes_to_list |= !is_member;
            }
        }
        has_writes_to_list
    }

    fn drop_settled_backlogs(&mut self) {
        let Backlogs { missed, caught_up } = &mut self.backlogs;
        missed.retain(|(behind, ahead), number| {
            let is_open = |caught_up: &BTreeMap<ReplicaId, u64>| caught_up.get(ahead) <= Some(&*number);
            self.roster.nodes.contains(ahead)
                && match self.neighbors.get(behind) {
                    None => *behind == self.me && is_open(caught_up),
                    Some(neighbor) => {
                        neighbor.report.as_ref().is_none_or(|report| is_open(&report.backlogs.caught_up))
                    }
                }
        });
    }
}
