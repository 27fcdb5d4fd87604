//! Looks for writes in the other replicas' logs. A node's own log lacks whatever it copied in bulk, such as everything
//! from before it joined.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use sojourn_model::session::{Partition, ReplicaId, RetiredOrigins, VersionVector};
use sojourn_storage::engine::LogEntry;
use sojourn_storage::internal::WantedWrites;

use crate::service::SessionRequestService;

/// How long a stream waits for an unreachable replica before it reports a gap.
const UNREACHABLE_WAIT_MAX: Duration = Duration::from_secs(2);
const RETRY_PAUSE: Duration = Duration::from_millis(200);

type Gaps = BTreeMap<Partition, WantedWrites>;

pub(super) enum GapResolution {
    Entries(Vec<LogEntry>),
    TryAgain,
    /// The start of each gap, up to the first write that a replica has.
    Lost(Gaps),
}

/// What one stream has learned about its node's peers.
#[derive(Default)]
pub(super) struct PeerLogs {
    /// Asked first, because it probably has the next page too.
    last_source: Option<ReplicaId>,
    /// The monotonic time of each peer's first failure since its last response.
    unreachable_since: BTreeMap<ReplicaId, Duration>,
}

impl PeerLogs {
    pub(super) async fn resolve(&mut self, service: &SessionRequestService, gaps: &Gaps) -> GapResolution {
        let coordinator = &service.coordinator;
        let (router, membership) = (&coordinator.router, coordinator.router.membership());
        let peers: BTreeSet<_> =
            gaps.keys().flat_map(|partition| router.other_replicas(*partition)).collect();
        let mut peers = Vec::from_iter(peers);
        peers.sort_by_key(|peer| {
            let is_remote =
                membership.nodes.get(peer).is_none_or(|node| node.region != router.local_region());
            (self.last_source != Some(*peer), self.unreachable_since.contains_key(peer), is_remote)
        });
        let (mut lost, mut should_wait) = (gaps.clone(), false);
        for peer in peers {
            let asked_at = coordinator.env.clock.monotonic();
            let Some((entries, log_starts)) = service.replication.read_peer_log(peer, gaps).await else {
                let since = *self.unreachable_since.entry(peer).or_insert(asked_at);
                should_wait |= asked_at < since + UNREACHABLE_WAIT_MAX;
                continue;
            };
            self.unreachable_since.remove(&peer);
            if !entries.is_empty() {
                self.last_source = Some(peer);
                return GapResolution::Entries(entries);
            }
            for (partition, log_start) in log_starts {
                lost.entry(partition).and_modify(|gap| end_gap_at(gap, log_start));
            }
        }
        if should_wait {
            tokio::time::sleep(RETRY_PAUSE).await;
            return GapResolution::TryAgain;
        }
        GapResolution::Lost(lost)
    }
}

fn end_gap_at(gap: &mut WantedWrites, log_start: VersionVector) {
    for (origin, seq) in log_start.dots {
        gap.until.dots.entry(origin).and_modify(|last| *last = seq.min(*last)).or_insert(seq);
        // Retiring the origin would skip the entries that the peer has.
        if gap.until_retired.contains(origin) {
            gap.until_retired = RetiredOrigins::default();
        }
    }
}
