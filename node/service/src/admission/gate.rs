//! The gate at which clients' requests wait for CPU time.
//!
//! The runtime runs tasks in the order in which they wake, so thousands of connections would delay leases and probes until
//! a busy node looked dead. The gate hands out a limited number of *turns*, and then lets every other runnable task run
//! once. That is a *round*. The number adapts so that rounds stay short.
//!
//! A turn is one request, or a brief batch of pipelined ones. Nothing is returned afterward, so requests that wait for a
//! disk or another region cannot block the gate. Peers' requests need no turn, because their own node has admitted them.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use parking_lot::Mutex;
use sojourn_base::env::Environment;
use sojourn_base::status::{Failure, Reason};
use tokio::sync::oneshot;

use super::backlogs::LateConnections;
use super::queues::{Lane, Queues, Waiting};

/// Renewing a lease takes about six rounds.
const ROUND_DURATION_TARGET: Duration = Duration::from_millis(4);
const TURNS_PER_ROUND_MIN: u32 = 2;
/// A tokio worker queues 256 tasks, and moves any excess to a queue that it rarely checks.
const TURNS_PER_ROUND_MAX: u32 = 128;
/// A round starts while this many turns are left, so that a node with few runnable requests queues none.
const EARLY_ROUND_FREE_TURNS: u32 = TURNS_PER_ROUND_MAX / 2;
const REJECTIONS_PER_TURN_MAX: u32 = 8;
/// How long a request may wait if it has no timeout, and at most.
const WAIT_DEFAULT: Duration = Duration::from_secs(1);
const WAIT_MAX: Duration = Duration::from_secs(2);
/// How long after a rejection the node reports that it is overloaded.
const OVERLOAD_REPORT_DURATION: Duration = Duration::from_secs(10);

/// Paces the requests of all front ends.
pub struct AdmissionGate {
    env: Environment,
    /// Zero while any request waits.
    free_turns: AtomicU32,
    state: Mutex<GateState>,
}

struct GateState {
    /// Dropping a sender rejects its request.
    queues: Queues<oneshot::Sender<()>>,
    turns_per_round: u32,
    /// The requests that were queued in this round.
    arrivals: u32,
    is_dispatching: bool,
    late_connections: LateConnections,
    overloaded_until: Duration,
}

/// A place in a queue. It resolves to `OVERLOADED` if the request has waited too long.
pub struct Turn(oneshot::Receiver<()>);

impl Future for Turn {
    type Output = Result<(), Failure>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(cx).map_err(|_| AdmissionGate::rejection())
    }
}

impl AdmissionGate {
    pub(crate) fn new(env: Environment) -> Arc<Self> {
        let state = GateState {
            queues: Queues::new(),
            turns_per_round: TURNS_PER_ROUND_MAX,
            arrivals: 0,
            is_dispatching: false,
            late_connections: LateConnections::default(),
            overloaded_until: Duration::ZERO,
        };
        Arc::new(Self { env, free_turns: AtomicU32::new(TURNS_PER_ROUND_MAX), state: Mutex::new(state) })
    }

    /// Returns the error for a request that has waited too long.
    #[must_use]
    pub fn rejection() -> Failure {
        Failure::new(Reason::Overloaded, "this node is overloaded; the request was not run")
    }

    /// Takes a turn if one is free.
    #[inline]
    pub fn try_enter(self: &Arc<Self>) -> bool {
        let taken =
            self.free_turns.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |turns| turns.checked_sub(1));
        if taken == Ok(EARLY_ROUND_FREE_TURNS) {
            self.start_round(&mut self.state.lock(), self.env.clock.monotonic());
        }
        taken.is_ok()
    }

    /// Waits for a turn.
    ///
    /// # Errors
    /// The request has used up three quarters of its `timeout`, or has reached the longest wait.
    pub async fn enter(self: &Arc<Self>, lane: Lane, timeout: Option<Duration>) -> Result<(), Failure> {
        if self.try_enter() {
            return Ok(());
        }
        let quarters = |count| timeout.map_or(WAIT_DEFAULT, |timeout| WAIT_MAX.min(timeout / 4 * count));
        self.enqueue_with_limits(lane, quarters(2), quarters(3)).await
    }

    /// Queues a request after [`Self::try_enter`] has failed. Even a hopeless one waits, because a quick rejection would
    /// only make its connection send the next.
    pub fn enqueue(self: &Arc<Self>, lane: Lane, wait_max: Option<Duration>) -> Turn {
        let wait_max = wait_max.unwrap_or(Duration::MAX);
        self.enqueue_with_limits(lane, wait_max, wait_max)
    }

    fn enqueue_with_limits(self: &Arc<Self>, lane: Lane, stale_after: Duration, wait_max: Duration) -> Turn {
        let (request, turn) = oneshot::channel();
        let since = self.env.clock.monotonic();
        let after = |wait| if lane == Lane::Urgent { Duration::MAX } else { since.saturating_add(wait) };
        let mut state = self.state.lock();
        self.free_turns.store(0, Ordering::Relaxed);
        state.arrivals = state.arrivals.saturating_add(1);
        state
            .queues
            .push(lane, Waiting { request, since, stale_at: after(stale_after), deadline: after(wait_max) });
        self.start_round(&mut state, since);
        Turn(turn)
    }

    fn start_round(self: &Arc<Self>, state: &mut GateState, now: Duration) {
        if !std::mem::replace(&mut state.is_dispatching, true) {
            self.env.spawn.spawn("admission.gate", Box::pin(self.clone().dispatch(now)));
        }
    }

    /// Returns whether to reject commands that have waited for `wait` in their connection.
    pub fn rejects_backlog(&self, connection: i64, wait: Duration, timeout: Duration) -> bool {
        let now = self.env.clock.monotonic();
        let is_late = self.state.lock().late_connections.should_shed(connection, wait, now, timeout);
        if is_late {
            self.record_overload(now);
        }
        is_late
    }

    /// Records that a pipelined request was rejected for its wait.
    pub fn record_overload(&self, now: Duration) {
        self.state.lock().overloaded_until = now + OVERLOAD_REPORT_DURATION;
    }

    /// Returns whether a request was rejected recently.
    pub fn is_overloaded(&self) -> bool {
        self.env.clock.monotonic() < self.state.lock().overloaded_until
    }

    /// Returns how long the oldest request has waited.
    pub fn queue_delay(&self) -> Duration {
        let since = self.state.lock().queues.oldest_arrival();
        since.map_or(Duration::ZERO, |since| self.env.clock.monotonic().saturating_sub(since))
    }

    async fn dispatch(self: Arc<Self>, mut round_started_at: Duration) {
        loop {
            let_other_tasks_run().await;
            let now = self.env.clock.monotonic();
            let mut state = self.state.lock();
            state.adapt_to_round(now.saturating_sub(std::mem::replace(&mut round_started_at, now)));
            let unused_turns = state.hand_out_turns(now);
            if state.queues.oldest_arrival().is_none() {
                state.is_dispatching = false;
                return self.free_turns.store(unused_turns, Ordering::Relaxed);
            }
        }
    }
}

impl GateState {
    fn adapt_to_round(&mut self, duration: Duration) {
        let turns = self.turns_per_round;
        let next = match duration {
            // A CPU quota has paused the process, so several rounds must fit between two pauses.
            _ if duration > ROUND_DURATION_TARGET * 10 => turns / 2,
            _ if duration > ROUND_DURATION_TARGET => turns * 3 / 4,
            _ => turns + 1 + turns / 16,
        };
        self.turns_per_round = next.clamp(TURNS_PER_ROUND_MIN, TURNS_PER_ROUND_MAX);
    }

    /// Returns the number of turns that nobody needed.
    fn hand_out_turns(&mut self, now: Duration) -> u32 {
        let mut turns = self.turns_per_round;
        // If rejections fell behind the arrivals, clients would time out and reconnect. That costs more than a rejection, so
        // rounds would get longer and reject even fewer.
        let arrivals = std::mem::take(&mut self.arrivals);
        let mut rejections = TURNS_PER_ROUND_MAX.min(turns * REJECTIONS_PER_TURN_MAX + arrivals);
        while turns > 0 {
            if rejections > 0
                && let Some(late) = self.queues.pop_late(now)
            {
                rejections -= u32::from(!late.is_closed());
                self.overloaded_until = now + OVERLOAD_REPORT_DURATION;
                continue;
            }
            let Some(next) = self.queues.pop_next() else { break };
            turns -= u32::from(next.send(()).is_ok());
        }
        turns
    }
}

/// tokio's `yield_now` polls the sockets and timers, but may then resume ahead of the queued tasks. A task that wakes itself
/// goes behind them.
async fn let_other_tasks_run() {
    tokio::task::yield_now().await;
    let mut has_yielded = false;
    poll_fn(|cx| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn short_round_rejects_as_many_late_requests_as_have_arrived() {
        let gate = AdmissionGate::new(Environment::real());
        let late: Vec<Turn> = (0..100).map(|_| gate.enqueue(Lane::Existing, Some(Duration::ZERO))).collect();
        let mut state = gate.state.lock();
        state.turns_per_round = TURNS_PER_ROUND_MIN;
        state.hand_out_turns(gate.env.clock.monotonic());
        assert!(late.into_iter().all(|turn| turn.now_or_never().is_some_and(|outcome| outcome.is_err())));
    }

    #[tokio::test]
    async fn logout_overtakes_a_crowd_and_is_never_late() {
        let gate = AdmissionGate::new(Environment::real());
        let late = gate.enqueue(Lane::Existing, Some(Duration::ZERO));
        let mut crowd: Vec<Turn> = (0..3_000).map(|_| gate.enqueue(Lane::Existing, None)).collect();
        gate.enter(Lane::Urgent, Some(Duration::ZERO)).await.unwrap();
        assert_eq!(late.await.unwrap_err().reason(), Reason::Overloaded);
        assert!((&mut crowd[1_000]).now_or_never().is_none());
        assert!(gate.is_overloaded() && !gate.try_enter());
        futures::future::try_join_all(crowd).await.unwrap();
        assert_eq!(gate.queue_delay(), Duration::ZERO);
    }
}
