//! Admission control: readiness checks, the in-flight limit and request deadlines.

use std::future::Future;
use std::pin::pin;
use std::time::Duration;

use sojourn_base::status::{Failure, Reason};
use tokio::sync::SemaphorePermit;

use super::{AttemptResult, Deadline, RequestCoordinator, RequestedSession, ResumableRequestState};

/// The maximum time that a request waits for this node to catch up on replicated writes. It is long enough
/// for one round trip between regions.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(300);

/// How much longer a logout runs each time that it finds the disk stalled.
const STALLED_LOGOUT_EXTENSION: Duration = Duration::from_secs(5);

/// The number of in-flight slots, beyond `api.calls_max`, that only logouts may use.
pub(super) const LOGOUT_SLOT_COUNT: u32 = 1_024;

/// Determines whether a request is still admitted when its client or this node has reached a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequestPriority {
    Normal,
    /// A rejected logout leaves a session usable, so an overload of other requests must not cause that.
    Logout,
}

fn deadline_exceeded() -> Failure {
    Failure::new(Reason::TimedOut, "the deadline was exceeded; a write may have been applied")
}

impl RequestCoordinator {
    /// Runs a request with a deadline, if this node is ready and has a free in-flight slot.
    ///
    /// # Errors
    /// The node is not ready or is overloaded, the deadline passed, or the request failed.
    pub async fn run_with_in_flight_slot<T, Outcome: Future<Output = Result<T, Failure>>>(
        &self,
        timeout: Option<Duration>,
        handler: impl FnOnce(Deadline) -> Outcome,
    ) -> Result<T, Failure> {
        self.run_with_priority(RequestPriority::Normal, timeout, handler).await
    }

    /// Like [`Self::run_with_priority`], but a logout outlasts its deadline while the disk does not return records.
    /// Canceling it would leave the session valid after the stall. If the client gives up, the front end continues it.
    pub(crate) async fn run_through_read_stall<T, Outcome: Future<Output = Result<T, Failure>>>(
        &self,
        priority: RequestPriority,
        timeout: Option<Duration>,
        handler: impl FnOnce(Deadline) -> Outcome,
    ) -> Result<T, Failure> {
        let _slot = self.acquire_in_flight_slot(priority)?;
        let deadline = Deadline::after(timeout, &self.config, &*self.env.clock);
        let mut work = pin!(handler(deadline));
        let mut wait = deadline.remaining(&*self.env.clock);
        let mut was_stalled = false;
        loop {
            if let Ok(result) = tokio::time::timeout(wait, &mut work).await {
                return result;
            }
            let is_stalled = priority == RequestPriority::Logout && self.engine.monitor().are_reads_stalled();
            // After the stall, the logout needs time for its remaining reads.
            if !std::mem::replace(&mut was_stalled, is_stalled) && !is_stalled {
                return Err(deadline_exceeded());
            }
            wait = STALLED_LOGOUT_EXTENSION;
        }
    }

    /// Runs a request like [`Self::run_with_in_flight_slot`], but with the given priority.
    pub(crate) async fn run_with_priority<T, Outcome: Future<Output = Result<T, Failure>>>(
        &self,
        priority: RequestPriority,
        timeout: Option<Duration>,
        handler: impl FnOnce(Deadline) -> Outcome,
    ) -> Result<T, Failure> {
        let _slot = self.acquire_in_flight_slot(priority)?;
        self.run_with_deadline(timeout, handler).await
    }

    /// Acquires one of this node's slots for in-flight requests. A graceful shutdown waits until the slot is
    /// released. Fails if the node is not ready or has no free slot.
    pub(crate) fn acquire_in_flight_slot(
        &self,
        priority: RequestPriority,
    ) -> Result<SemaphorePermit<'_>, Failure> {
        let slot = self.in_flight_request_permits.try_acquire().or_else(|error| match priority {
            RequestPriority::Logout => self.logout_permits.try_acquire(),
            RequestPriority::Normal => Err(error),
        });
        // Shutdown marks the node as not ready and then waits for all slots. Taking the slot before the
        // readiness check ensures that no write is accepted after the final flush to disk.
        self.check_ready()?;
        slot.map_err(|_| {
            let message = "this node has too many requests in flight (api.calls_max)";
            Failure::new(Reason::Overloaded, message)
        })
    }

    /// Returns the number of requests that have a regular in-flight slot.
    pub(crate) fn in_flight_request_count(&self) -> usize {
        self.config.calls_max.saturating_sub(self.in_flight_request_permits.available_permits())
    }

    /// Returns the wall-clock time in milliseconds since the Unix epoch. Fails if this node's clock cannot be
    /// trusted.
    ///
    /// If the request has not passed admission control yet, the failure is `MustWait`, so that admission
    /// control runs and rejects the request.
    pub(super) fn now_ms_if_clock_trusted(&self, progress: &ResumableRequestState) -> AttemptResult<u64> {
        self.engine.trusted_wall_ms().or_else(|error| {
            progress.require_admission()?;
            Err(error.into())
        })
    }

    /// Runs a request with a deadline, even if this node is not accepting new requests.
    ///
    /// # Errors
    /// The deadline passed, or the request failed.
    pub async fn run_with_deadline<T, Outcome: Future<Output = Result<T, Failure>>>(
        &self,
        timeout: Option<Duration>,
        handler: impl FnOnce(Deadline) -> Outcome,
    ) -> Result<T, Failure> {
        let deadline = Deadline::after(timeout, &self.config, &*self.env.clock);
        let outcome = tokio::time::timeout(deadline.remaining(&*self.env.clock), handler(deadline)).await;
        outcome.unwrap_or_else(|_| Err(deadline_exceeded()))
    }

    /// Checks that this node is ready to serve requests, or is drained and may forward the current request.
    ///
    /// # Errors
    /// The node does not accept requests, or its clock cannot be trusted.
    pub fn check_ready(&self) -> Result<(), Failure> {
        self.wall_clock_ms_if_node_ready().map(drop).or_else(|not_ready| {
            if !self.may_forward_while_drained() {
                return Err(not_ready);
            }
            self.engine.trusted_wall_ms()?;
            Ok(())
        })
    }

    /// Returns the wall-clock time in milliseconds since the Unix epoch, or an error if this node is not
    /// ready.
    pub(crate) fn wall_clock_ms_if_node_ready(&self) -> Result<u64, Failure> {
        let now_ms = self.engine.trusted_wall_ms()?;
        if self.readiness.is_ready() {
            return Ok(now_ms);
        }
        // A failed disk is the more useful explanation.
        self.engine.monitor().check_writable()?;
        Err(Failure::new(Reason::NotReady, "this node is not ready; `sojourn status` shows the reason"))
    }

    /// Waits until this node has caught up with its peers, so that a request can be served from local state.
    pub(crate) async fn wait_until_caught_up(&self, timeout: Duration) -> Result<(), Failure> {
        if self.engine.monitor().is_caught_up() {
            return Ok(());
        }
        let caught_up =
            tokio::time::timeout(timeout, self.engine.monitor().wait_until_caught_up_or_behind(true));
        let mut accepts_requests = self.readiness.watch();
        tokio::select! {
            biased;
            outcome = caught_up => if outcome.is_ok() { return Ok(()) },
            () = self.shutdown_token.cancelled() => {}
            // Leave the client the rest of its deadline to try another node.
            _ = accepts_requests.wait_for(|accepts| !accepts) => {}
        }
        Err(Failure::new(Reason::NotReady, "this node is catching up with its peers"))
    }

    /// Waits up to `CATCH_UP_TIMEOUT` for this node to catch up with its peers, and otherwise fails. The
    /// timeout is short, so that the client still has time to try another node.
    pub async fn require_caught_up(&self) -> Result<(), Failure> {
        self.wait_until_caught_up(CATCH_UP_TIMEOUT).await
    }

    /// Returns whether this node has recently applied a write with this idempotency key to the `target`
    /// session.
    #[must_use]
    pub fn has_applied_write(&self, target: RequestedSession, idempotency_key: &[u8]) -> bool {
        self.engine.is_duplicate_request(&target.key, idempotency_key)
    }

    /// Waits until no request is in flight. The caller must first mark the node as not ready, so that new
    /// requests are rejected.
    pub async fn wait_until_idle(&self) {
        let slot_count = u32::try_from(self.config.calls_max).unwrap_or(u32::MAX);
        // Acquiring fails only if the semaphore is closed, and it is never closed.
        let _ = self.in_flight_request_permits.acquire_many(slot_count).await;
        let _ = self.logout_permits.acquire_many(LOGOUT_SLOT_COUNT).await;
    }
}
