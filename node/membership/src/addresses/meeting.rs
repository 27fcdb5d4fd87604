//! Nodes meet: each tells every other one where it is and what it knows of the rest.
//!
//! A node meets each member after each of its starts, and again when it has lost it, wherever that
//! was last and through the seeds. It tries until that has worked: so whoever has moved is found as
//! soon as one node that knows it can be reached, and whoever comes back without its disk is called.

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

/// A node's acquaintance with the others.
pub(crate) struct Meeting {
    /// The address book, for whoever follows it.
    pub(crate) book: watch::Sender<AddressBook>,
    /// Whom this node has met since it started, and not lost since.
    met: Mutex<BTreeSet<ReplicaId>>,
    lost: Notify,
    disk: Disk,
    kept: tokio::sync::Mutex<Contacts>,
}

impl Meeting {
    /// With what the disk holds now.
    pub(crate) fn new(disk: Disk, kept: Contacts) -> Self {
        let book = watch::Sender::new(kept.book.clone());
        let (met, lost, kept) = (Mutex::default(), Notify::new(), tokio::sync::Mutex::new(kept));
        Self { book, met, lost, disk, kept }
    }

    /// A node must be met again.
    pub(crate) fn lose(&self, replica: ReplicaId) {
        self.met.lock().remove(&replica);
        self.lost.notify_one();
    }

    /// Whether a node was met since this one started, so that its cluster key is known if it tells any.
    pub(crate) fn has_met(&self, replica: ReplicaId) -> bool {
        self.met.lock().contains(&replica)
    }

    /// Takes note of what a node has told.
    pub(crate) fn hear(&self, from: ReplicaId, told: Vec<pb::Announcement>) {
        let own_number = self.book.borrow().own_number();
        self.book.send_if_modified(|book| {
            let told = told.into_iter().filter_map(read);
            told.fold(false, |news, (replica, told)| book.hear(replica, told) || news)
        });
        let mut met = self.met.lock();
        if self.book.borrow().own_number() > own_number {
            // What others believe of this node is not so: all must hear it anew.
            met.clear();
        } else {
            met.insert(from);
        }
    }

    /// The members that are still to be met, each with its address.
    fn unmet(&self, membership: &Membership, own: ReplicaId) -> BTreeMap<ReplicaId, RaftPeer> {
        let met = self.met.lock();
        let others = membership.nodes.values().filter(|node| node.replica != own);
        let unmet = others.filter(|node| node.state != NodeState::Removed && !met.contains(&node.replica));
        unmet.map(|node| (node.replica, RaftPeer::of(node))).collect()
    }
}

/// All that a book holds, as it is sent.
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
    /// Meets every member; runs until the node shuts down.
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
                // Somebody was met, or has told where another one is: that one need not be waited for.
                let unmet = self.meeting.unmet(&view.borrow_and_update(), self.replica);
                if unmet != wanted || wanted.is_empty() {
                    break;
                }
            }
        }
    }

    /// Calls these members, and all seeds as long as one is missing.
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
        // None: a node of a release that tells nothing, which is let in as it was.
        self.meeting.hear(from, answer.map(|answer| answer.announcements).unwrap_or_default());
    }

    /// Writes down what has changed since the last time.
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
