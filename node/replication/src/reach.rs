//! Calls that need other replicas end early when too few of them can be reached.

use std::future::Future;
use std::time::Duration;

use sojourn_membership::MembershipWatch;
use sojourn_model::session::{Dot, Key, Partition, ReplicaId};

use super::Consistency;
use super::acks::{AckShortfall, Acks};
use super::driver::{Replication, Shared};
use super::fetch::{Fetched, Wanted};
use super::quorum::Quorums;

/// How long one silent node may hold up a caller, beyond the expected round trip.
pub(super) const SILENCE_MAX: Duration = Duration::from_millis(300);

impl Replication {
    /// Waits until as many replicas have this node's write on their disks as the
    /// level asks for, this node counting as one of them; the write must have
    /// been made with its `ack` flag set.
    ///
    /// # Errors
    /// Too few confirmed within `timeout`, or too few are linked to this node to do so; the write keeps
    /// spreading.
    pub async fn wait_acks(
        &self,
        partition: Partition,
        dot: Dot,
        level: Consistency,
        timeout: Duration,
    ) -> Result<(), AckShortfall> {
        let shared = &self.shared;
        let write = (partition, dot);
        wait_acks(&shared.acks, &shared.membership, write, level, timeout, || shared.connected()).await
    }

    /// How long a call that is passed on to a replica may be without an answer before that is suspicious.
    #[must_use]
    pub fn patience(&self, replica: ReplicaId) -> Duration {
        self.shared.state.lock().core.round_trip(replica) + SILENCE_MAX
    }
}

/// Waits until as many replicas have confirmed a write of this node as a level asks for. `linked` gives the
/// replicas that have a link to this node.
///
/// # Errors
/// Too few confirmed within `timeout`, or too few are linked to do so.
pub async fn wait_acks(
    acks: &Acks,
    membership: &MembershipWatch,
    (partition, dot): (Partition, Dot),
    level: Consistency,
    timeout: Duration,
    linked: impl Fn() -> Vec<ReplicaId>,
) -> Result<(), AckShortfall> {
    let wait = |timeout| acks.wait_level(partition, dot, level, membership.clone(), timeout);
    // A replica confirms on its link alone.
    let out_of_reach = async {
        loop {
            // First of all: a link that has just broken is often back within this time.
            tokio::time::sleep(SILENCE_MAX).await;
            let linked = linked();
            let quorums = Quorums::new(level, dot.origin.replica, &membership.borrow(), partition);
            let write = (partition, dot.origin, dot.seq);
            let has_hope = |quorums| acks.may_reach(write, &quorums, |replica| linked.contains(&replica));
            if !quorums.is_none_or(has_hope) {
                return;
            }
        }
    };
    tokio::select! {
        biased;
        outcome = wait(timeout) => outcome,
        () = out_of_reach => wait(Duration::ZERO).await,
    }
}

/// What a replica answers. One without a link to this node is asked, too, but not waited for: it may be gone.
pub async fn unless_silent<T>(is_linked: bool, answer: impl Future<Output = Option<T>>) -> Option<T> {
    if is_linked {
        return answer.await;
    }
    tokio::time::timeout(SILENCE_MAX, answer).await.ok().flatten()
}

impl Shared {
    /// The state of a record from a replica, and the newest layout that the replica knows.
    pub(super) async fn fetch_state(&self, replica: ReplicaId, key: Key) -> Option<(u64, Vec<Fetched>)> {
        let keys = [key];
        let fetched = async { self.fetch_from(replica, &keys, Wanted::State).await.ok() };
        unless_silent(self.connected().contains(&replica), fetched).await
    }
}
