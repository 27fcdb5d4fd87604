//! Claims a request at the region's replicas, and reports to them whether it was applied.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Poll;
use std::time::Duration;

use futures::FutureExt;
use futures::future::join_all;
use parking_lot::{Mutex, MutexGuard};
use sojourn_base::env::Rng;
use sojourn_base::status::{Failure, Reason};
use sojourn_model::session::{Dot, Key, Origin, Partition, ReplicaId};
use sojourn_proto::replication::v1 as pb;
use sojourn_replication::Replication;
use sojourn_replication::core::FailoverStatus;
use sojourn_storage::engine::Engine;

use super::keyed_write::KeyedWrite;
use super::table::{AppliedWrite, ClaimTable};
use super::verdict::{Report, Verdict, WitnessedClaim, decide};
use super::wire::{self, ClaimAction, ClaimMessage};
use crate::coordinator::{Deadline, RequestCoordinator};

/// The bounds of the exponential backoff between claims. It is randomized, because two concurrent attempts can
/// both withdraw.
const BACKOFF_MIN: Duration = Duration::from_millis(4);
const BACKOFF_MAX: Duration = Duration::from_millis(200);
/// How long an attempt waits for the last messages of a failed node, or for that node to respond again.
const IN_DOUBT_WAIT_MAX: Duration = Duration::from_millis(500);
/// Older reports count only while leases prove that the region has not evicted this node, and let a retry proceed.
const REPORT_AGE_MAX: Duration = Duration::from_millis(250);

/// Detects retries of writes that other replicas in the region have received.
pub(in crate::service) struct RetryDetector {
    pub(super) coordinator: Arc<RequestCoordinator>,
    pub(super) replication: Arc<Replication>,
    pub(super) claimed_write_count: AtomicU64,
    tables_by_partition: Box<[Mutex<ClaimTable>]>,
}

pub(super) enum ClaimOutcome<'a> {
    Granted(Claim<'a>),
    /// Another attempt has applied the write, and this replica has received it.
    AlreadyApplied,
}

/// This node's claim on a request. Dropping it reports the outcome, so that a canceled request does so too.
pub(super) struct Claim<'a> {
    detector: &'a RetryDetector,
    write: &'a KeyedWrite,
    is_granted: bool,
    asked_at: Duration,
    failover_when_asked: FailoverStatus,
}

impl RetryDetector {
    pub(in crate::service) fn new(
        coordinator: Arc<RequestCoordinator>,
        replication: Arc<Replication>,
    ) -> Self {
        let config = coordinator.engine.config();
        let window = Duration::from_millis(config.idempotency_window_ms);
        let new_table = |_| Mutex::new(ClaimTable::new(config.idempotency_items_max, window));
        // The range includes the global partition, so that any key from a peer has a table.
        let tables_by_partition = (0..=coordinator.partition_count).map(new_table).collect();
        Self { coordinator, replication, claimed_write_count: AtomicU64::new(0), tables_by_partition }
    }

    /// Waits until this attempt may apply `write`, or until another attempt's write has arrived.
    pub(super) async fn claim<'a>(
        &'a self,
        write: &'a KeyedWrite,
        deadline: Deadline,
    ) -> Result<ClaimOutcome<'a>, Failure> {
        self.claimed_write_count.fetch_add(1, Ordering::Relaxed);
        let RequestCoordinator { env, readiness, router, .. } = &*self.coordinator;
        let mut backoff = BACKOFF_MIN;
        let mut in_doubt_since = None;
        let outcome = loop {
            let verdict = match self.try_claim(write).await {
                Ok(claim) => break ClaimOutcome::Granted(claim),
                Err(verdict) => verdict,
            };
            let delay = env.rng.with(|rng| rng.random_range(Duration::ZERO..backoff));
            backoff = (backoff * 2).min(BACKOFF_MAX);
            if let Verdict::Applied(applied) = verdict {
                if self.wait_for_write(&write.key, applied, backoff).await {
                    break ClaimOutcome::AlreadyApplied;
                }
            } else {
                tokio::time::sleep(delay).await;
            }
            let now = self.now();
            in_doubt_since = (verdict == Verdict::InDoubt).then(|| in_doubt_since.unwrap_or(now));
            if in_doubt_since.is_some_and(|since| now >= since + IN_DOUBT_WAIT_MAX)
                || deadline.remaining_wait_time(&*env.clock).is_zero()
                || !readiness.is_ready()
            {
                return Err(unknown_outcome());
            }
        };
        if !router.serves_partition(write.partition) {
            let message = "the session's partition moved to other nodes during the request";
            return Err(Failure::new(Reason::NotReady, message));
        }
        Ok(outcome)
    }

    /// Returns the claim, or the verdict that denied it.
    async fn try_claim<'a>(&'a self, write: &'a KeyedWrite) -> Result<Claim<'a>, Verdict> {
        {
            let mut table = self.table(write.partition);
            table.trim(self.now());
            if let Some(applied) = table.applied_write(write.request_hash) {
                return Err(Verdict::Applied(applied));
            }
            if !table.try_add_own_claim(write.request_hash) {
                return Err(Verdict::Contended);
            }
        }
        let (asked_at, failover_when_asked) = Default::default();
        let mut claim = Claim { detector: self, write, is_granted: false, asked_at, failover_when_asked };
        let verdict = match claim.ask_replicas().await {
            Verdict::Granted if self.now() >= claim.expires_at() => Verdict::Contended,
            verdict => verdict,
        };
        claim.is_granted = verdict == Verdict::Granted;
        if claim.is_granted { Ok(claim) } else { Err(verdict) }
    }

    /// Returns what this replica knows about a request, for an attempt at `claimant`.
    pub(super) fn report(&self, partition: Partition, request_hash: u128, claimant: Origin) -> Report {
        let engine = &self.coordinator.engine;
        let mut table = self.table(partition);
        table.trim(self.now());
        let witness = |earliest_dot: Dot| WitnessedClaim {
            holder: earliest_dot.origin,
            has_later_write: engine.count_missing_entries(partition, &earliest_dot.into()) == 0,
        };
        let other_claims = table.peer_claims(request_hash).filter(|dot| dot.origin != claimant);
        Report {
            reporter: engine.origin(),
            // Only the engine knows a pinned write that was applied without a claim.
            applied: table.applied_write(request_hash).or_else(|| {
                self.find_local_write(partition, request_hash).filter(|write| write.dot.is_some())
            }),
            has_own_claim: table.has_own_claim(request_hash),
            witnessed_claims: other_claims.map(witness).collect(),
        }
    }

    /// Returns whether this replica has received `write` within `timeout`.
    pub(super) async fn wait_for_write(&self, key: &Key, write: AppliedWrite, timeout: Duration) -> bool {
        let Some(dot) = write.dot else { return true };
        self.coordinator.engine.wait_for_writes(key, &dot.into(), timeout).await.is_ok()
    }

    fn find_local_write(&self, partition: Partition, request_hash: u128) -> Option<AppliedWrite> {
        self.coordinator.engine.find_executed_request(partition, request_hash).map(|dot| AppliedWrite { dot })
    }

    pub(super) fn table(&self, partition: Partition) -> MutexGuard<'_, ClaimTable> {
        self.tables_by_partition[usize::from(partition.0)].lock()
    }

    fn failover_status(&self, now: Duration) -> FailoverStatus {
        self.replication.partition_owners_and_leases(now).failover_status()
    }

    pub(super) fn now(&self) -> Duration {
        self.coordinator.env.clock.monotonic()
    }
}

impl Claim<'_> {
    /// Runs `request`, and ends the claim as soon as its write is committed. The request may then wait much
    /// longer, for example for another region.
    pub(super) async fn hold_until_applied<T>(
        self,
        mut request: impl Future<Output = Result<T, Failure>> + Unpin,
        deadline: Deadline,
    ) -> Result<T, Failure> {
        let Self { detector, write, .. } = self;
        let flush = self.encode(ClaimAction::Flush);
        let mut claim = Some(self);
        let clock = &*detector.coordinator.env.clock;
        let response = loop {
            // The request may wait before its commit, for example for the writes of its causal token.
            let run_while_claimed = poll_fn(|cx| {
                let aging = claim.as_ref().filter(|_| !sojourn_model::injected_bug!(ClaimNeverAges));
                let expires_at = aging.map_or(Duration::MAX, Claim::expires_at);
                if detector.now() >= expires_at {
                    return Poll::Ready(None);
                }
                let response = Engine::run_under_claim(expires_at, || request.poll_unpin(cx));
                claim.take_if(|claim| response.is_ready() || claim.applied_write().is_some());
                response.map(Some)
            });
            if let Some(response) = run_while_claimed.await {
                break response?;
            }
            let is_renewed = match &mut claim {
                Some(claim) if !deadline.remaining_wait_time(clock).is_zero() => {
                    claim.ask_replicas().await == Verdict::Granted
                }
                _ => false,
            };
            if !is_renewed {
                return Err(unknown_outcome());
            }
        };
        // If the response overtook the notices, a crash could leave an acknowledged write in doubt. One peer
        // suffices, because a retry asks them all.
        let flush_to_one_peer = async {
            for peer in &write.peers {
                if detector.replication.send_write_claim(*peer, flush.clone()).await.is_some() {
                    break;
                }
            }
        };
        let wait = deadline.remaining_wait_time(clock);
        // The write has succeeded even if this times out.
        let _ = tokio::time::timeout(wait, flush_to_one_peer).await;
        Ok(response)
    }

    fn expires_at(&self) -> Duration {
        let failover = self.detector.failover_status(self.detector.now());
        self.failover_when_asked.no_failover_until(failover).max(self.asked_at + REPORT_AGE_MAX)
    }

    async fn ask_replicas(&mut self) -> Verdict {
        let Self { detector, write, .. } = *self;
        self.asked_at = detector.now();
        self.failover_when_asked = detector.failover_status(self.asked_at);
        let engine = &detector.coordinator.engine;
        let origin = engine.origin();
        let earliest_seq = engine.gap_free_version_vector(write.partition).0.get(&origin) + 1;
        let request = self.encode(ClaimAction::Claim { earliest_seq });
        let requests =
            write.peers.iter().map(|peer| detector.replication.send_write_claim(*peer, request.clone()));
        let responses = join_all(requests).await;
        let mut reports: Vec<Report> = responses.iter().flatten().filter_map(wire::decode_report).collect();
        reports.push(detector.report(write.partition, write.request_hash, origin));
        // This node may be the one that is isolated, while the silent ones have applied a retry and later writes.
        let is_accounted_for = |peer: &ReplicaId| {
            reports.iter().any(|report| report.reporter.replica == *peer)
                || detector.replication.serves_without(*peer)
                || sojourn_model::injected_bug!(ClaimSkipsSilentMembers) && write.marked_overwrite.is_none()
        };
        match decide(origin, &reports, write.repeatability) {
            Verdict::Granted if !write.peers.iter().all(is_accounted_for) => Verdict::Contended,
            Verdict::Granted => detector.rule_out_first_attempt(write).await,
            verdict => verdict,
        }
    }

    fn applied_write(&self) -> Option<AppliedWrite> {
        self.detector.find_local_write(self.write.partition, self.write.request_hash)
    }

    fn encode(&self, action: ClaimAction) -> pb::ClaimRequest {
        let KeyedWrite { key, request_hash, .. } = *self.write;
        let sender = self.detector.coordinator.engine.origin();
        wire::encode_message(ClaimMessage { key, request_hash, sender, action })
    }
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        let Self { detector, write, .. } = *self;
        // A denied attempt must not report the empty update with which a concurrent retry was answered.
        let applied = self.applied_write().filter(|_| self.is_granted);
        // Queue the notices first, so that they cannot follow the claim of this node's next attempt.
        let notice = self.encode(applied.map_or(ClaimAction::Release, ClaimAction::Applied));
        for peer in &write.peers {
            detector.replication.send_write_claim_notice(*peer, notice.clone());
        }
        let mut table = detector.table(write.partition);
        if let Some(applied) = applied {
            table.record_applied(write.request_hash, applied, detector.now());
        }
        table.remove_own_claim(write.request_hash);
    }
}

pub(super) fn unknown_outcome() -> Failure {
    Failure::new(Reason::TimedOut, "another attempt with this idempotency key may have applied the write")
}
