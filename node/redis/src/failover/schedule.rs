//! Decides when a node announces itself as the new master.
//!
//! Some clients reconnect on every announcement, even if their node is healthy, so there are as few as possible.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use sojourn_model::session::ReplicaId;
use sojourn_service::internal::readiness::RegionView;

/// How long after its notice a node's departure from the in-sync set needs no further announcement.
const NOTICE_LIFETIME: Duration = Duration::from_secs(5);
/// When the majority repeats its announcement for a node that has sent no notice. Such a node may be isolated,
/// and may have named itself to clients before it found that out.
const REPEAT_DELAY: Duration = Duration::from_secs(6);

#[derive(Default)]
pub(crate) struct AnnouncementSchedule {
    in_sync_peers: BTreeSet<ReplicaId>,
    notice_times: BTreeMap<ReplicaId, Duration>,
    repeat_times: BTreeMap<ReplicaId, Duration>,
    is_due: bool,
}

impl AnnouncementSchedule {
    /// Records that `peer` is about to close its connections. Notices from other regions are ignored.
    pub(super) fn record_notice(&mut self, peer: ReplicaId, region: &RegionView, now: Duration) {
        if self.in_sync_peers.contains(&peer) {
            self.notice_times.insert(peer, now);
        }
        self.repeat_times.remove(&peer);
        self.is_due |= region.in_sync_peers.contains(&peer) || region.excluded_peers.contains(&peer);
    }

    /// Returns whether to announce now. An announcement waits until this node `can_be_master`.
    pub(super) fn poll(&mut self, region: &RegionView, can_be_master: bool, now: Duration) -> bool {
        for peer in self.in_sync_peers.difference(&region.in_sync_peers) {
            if self.notice_times.remove(peer).is_none_or(|at| now >= at + NOTICE_LIFETIME) {
                self.is_due = true;
                self.repeat_times.insert(*peer, now + REPEAT_DELAY);
            }
        }
        self.in_sync_peers.clone_from(&region.in_sync_peers);
        self.repeat_times.retain(|peer, _| region.excluded_peers.contains(peer));
        self.is_due |= region.has_majority && self.repeat_times.values().any(|at| now >= *at);
        self.repeat_times.retain(|_, at| now < *at);
        can_be_master && std::mem::take(&mut self.is_due)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: ReplicaId = ReplicaId(2);
    const START: Duration = Duration::ZERO;

    fn with_peer() -> RegionView {
        RegionView { in_sync_peers: [PEER].into(), has_majority: true, ..RegionView::default() }
    }

    fn without_peer() -> RegionView {
        RegionView { excluded_peers: [PEER].into(), has_majority: true, ..RegionView::default() }
    }

    fn new_schedule() -> AnnouncementSchedule {
        let mut schedule = AnnouncementSchedule::default();
        assert!(!schedule.poll(&with_peer(), true, START));
        schedule
    }

    #[test]
    fn planned_departure_is_announced_once_and_only_in_its_region() {
        let mut schedule = new_schedule();
        schedule.record_notice(ReplicaId(9), &with_peer(), START);
        assert!(!schedule.poll(&with_peer(), true, START));
        schedule.record_notice(PEER, &with_peer(), START);
        assert!(schedule.poll(&with_peer(), true, START));
        assert!(!schedule.poll(&without_peer(), true, START));
        // The notice does not cover a crash after the restart.
        assert!(!schedule.poll(&with_peer(), true, START));
        assert!(schedule.poll(&without_peer(), true, START));
    }

    #[test]
    fn eviction_is_announced_once_possible_and_repeated_by_the_majority() {
        let minority = RegionView { has_majority: false, ..without_peer() };
        for (later, is_repeated) in [(without_peer(), true), (minority, false), (with_peer(), false)] {
            let mut schedule = new_schedule();
            assert!(!schedule.poll(&without_peer(), false, START));
            assert!(schedule.poll(&without_peer(), true, START));
            assert!(!schedule.poll(&later, true, REPEAT_DELAY / 2));
            assert_eq!(schedule.poll(&later, true, REPEAT_DELAY), is_repeated);
            assert!(!schedule.poll(&later, true, REPEAT_DELAY * 3));
        }
    }
}
