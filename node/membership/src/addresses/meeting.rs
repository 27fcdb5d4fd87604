//! Exchanges address books with the other members.
//!
//! A node contacts every member at startup, and contacts a member again after losing the connection to it. It
//! tries both the member's last known address and the seeds, and retries until it succeeds. A member that has
//! moved is therefore found as soon as any node that knows its new address is reachable. The retries also
//! inform a member that has lost its disk that the cluster exists.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::{join, join_all};
use parking_lot::Mutex;
use sojourn_base::security::KeyFingerprint;
use sojourn_base::transport::PeerExpectation;
use sojourn_model::session::ReplicaId;
use sojourn_proto::membership::v1::{self as pb, MeetResponse};
use tokio::sync::{Notify, watch};

use super::{AddressBook, Announcement, Contacts};
use crate::core::{Backoff, Core};
use crate::disk::Disk;
use crate::raft_types::RaftPeer;
use crate::{Membership, NodeState};

/// This node's address book, and its progress in exchanging addresses with the other members.
pub(crate) struct Meeting {
    /// The address book, in a watch channel so that other tasks can subscribe to changes.
    pub(crate) book: watch::Sender<AddressBook>,
    /// The peers with which this node has exchanged addresses since startup. A peer is removed when its
    /// connection is lost.
    met: Mutex<BTreeSet<ReplicaId>>,
    lost: Notify,
    disk: Disk,
    kept: tokio::sync::Mutex<Contacts>,
}

impl Meeting {
    /// Creates the exchange state from the contacts that are currently on disk.
    pub(crate) fn new(disk: Disk, kept: Contacts) -> Self {
        let book = watch::Sender::new(kept.book.clone());
        let (met, lost, kept) = (Mutex::default(), Notify::new(), tokio::sync::Mutex::new(kept));
        Self { book, met, lost, disk, kept }
    }

    /// Marks a peer as lost, so that the exchange task contacts it again.
    pub(crate) fn lose(&self, replica: ReplicaId) {
        self.met.lock().remove(&replica);
        self.lost.notify_one();
    }

    /// Returns whether this node has exchanged addresses with the peer. If so, the peer's key fingerprint is
    /// known, provided that its release announces one.
    pub(crate) fn has_met(&self, replica: ReplicaId) -> bool {
        self.met.lock().contains(&replica)
    }

    /// Merges the announcements that peer `from` sent into the address book, and marks the peer as contacted.
    pub(crate) fn hear(&self, from: ReplicaId, told: Vec<pb::Announcement>) {
        let own_number = self.book.borrow().own_number();
        self.book.send_if_modified(|book| {
            let told = told.into_iter().filter_map(read);
            told.fold(false, |news, (replica, told)| book.hear(replica, told) || news)
        });
        let mut met = self.met.lock();
        if self.book.borrow().own_number() > own_number {
            // This node has just overridden a wrong announcement about itself, so every peer must be
            // contacted again.
            met.clear();
        } else {
            met.insert(from);
        }
    }

    /// Returns the members that this node still has to contact, with their addresses.
    fn unmet(&self, membership: &Membership, own: ReplicaId) -> BTreeMap<ReplicaId, RaftPeer> {
        let met = self.met.lock();
        let others = membership.nodes.values().filter(|node| node.replica != own);
        let unmet = others.filter(|node| node.state != NodeState::Removed && !met.contains(&node.replica));
        unmet.map(|node| (node.replica, RaftPeer::of(node))).collect()
    }
}

/// Converts all announcements in the address book to protobuf messages.
pub(crate) fn announcements(book: &AddressBook) -> Vec<pb::Announcement> {
    let write = |(replica, told): (ReplicaId, &Announcement)| pb::Announcement {
        replica_id: replica.0.into(),
        address: told.address.clone(),
        number: told.number,
        supports_zones: told.supports_zones,
        key_fingerprint: told.key.map(KeyFingerprint::to_bytes).unwrap_or_default().into(),
    };
    book.iter().map(write).collect()
}

fn read(told: pb::Announcement) -> Option<(ReplicaId, Announcement)> {
    let replica = u16::try_from(told.replica_id).ok().filter(|id| *id > 0)?;
    let key = KeyFingerprint::from_bytes(&told.key_fingerprint);
    Some((
        ReplicaId(replica),
        Announcement { address: told.address, number: told.number, key, supports_zones: told.supports_zones },
    ))
}

impl Core {
    /// Exchanges addresses with every member that has not been contacted yet, and retries with backoff. Runs
    /// until the node shuts down.
    pub(crate) async fn meet_all(self: Arc<Self>) {
        let (mut view, mut book) = (self.view.clone(), self.meeting.book.subscribe());
        let (mut wanted, mut pause) = (BTreeMap::new(), Backoff::new(&self.config));
        loop {
            let unmet = self.meeting.unmet(&view.borrow_and_update(), self.replica);
            if unmet != wanted {
                (wanted, pause) = (unmet, Backoff::new(&self.config));
            }
            let attempt = async {
                self.meet(&wanted).await;
                self.keep_contacts().await;
                match wanted.is_empty() {
                    true => std::future::pending().await,
                    false => tokio::time::sleep(pause.next(&self.env)).await,
                }
            };
            tokio::pin!(attempt);
            loop {
                tokio::select! {
                    () = &mut attempt => break,
                    changed = view.changed() => if changed.is_err() { return },
                    changed = book.changed() => if changed.is_err() { return },
                    () = self.meeting.lost.notified() => {}
                }
                // Restart the attempt if a peer was contacted or an address changed, instead of waiting for
                // outdated requests. When no peer is pending, restart too, so that the changed address book
                // is saved.
                let unmet = self.meeting.unmet(&view.borrow_and_update(), self.replica);
                if unmet != wanted || wanted.is_empty() {
                    break;
                }
            }
        }
    }

    /// Exchanges addresses with all `targets` concurrently. Unless `targets` is empty, also contacts the
    /// seeds, which may know newer addresses.
    async fn meet(&self, wanted: &BTreeMap<ReplicaId, RaftPeer>) {
        let members = wanted.iter().map(|(replica, peer)| async {
            if let Ok(answer) = self.call(&peer.address, peer.expectation()).await {
                self.hear_answer(*replica, answer);
            }
        });
        let seeds = self.local.other_seeds().filter(|_| !wanted.is_empty()).map(|seed| async move {
            if let Ok(Some(answer)) = self.call(seed, PeerExpectation::AnyNode).await
                && let Some(replica) = u16::try_from(answer.replica_id).ok().filter(|id| *id > 0)
            {
                self.hear_answer(ReplicaId(replica), Some(answer));
            }
        });
        join(join_all(members), join_all(seeds)).await;
    }

    async fn call(
        &self,
        address: &str,
        expect: PeerExpectation,
    ) -> Result<Option<MeetResponse>, crate::MembershipError> {
        let told = announcements(&self.meeting.book.borrow());
        self.peers.meet(address, expect, self.replica, told).await
    }

    fn hear_answer(&self, from: ReplicaId, answer: Option<MeetResponse>) {
        // `None` comes from an earlier release without address exchange. The peer still counts as contacted,
        // so that it can be activated.
        self.meeting.hear(from, answer.map(|answer| answer.announcements).unwrap_or_default());
    }

    /// Saves the address book and the resolved addresses to disk if they have changed.
    async fn keep_contacts(&self) {
        let book = self.meeting.book.borrow().clone();
        let resolved = self.peers.channels.resolved();
        let contacts = Contacts { cluster_exists: true, book, resolved, ..Contacts::default() };
        let mut kept = self.meeting.kept.lock().await;
        if *kept == contacts {
            return;
        }
        match contacts.save(&self.meeting.disk).await {
            Ok(()) => *kept = contacts,
            Err(error) => sojourn_base::warn!(%error, "cannot save peer addresses to disk"),
        }
    }
}
