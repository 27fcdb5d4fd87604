//! Whether the node takes a call now, and how long that call may take.

use std::future::Future;
use std::time::Duration;

use sojourn_base::status::{Failure, Reason};
use tokio::sync::SemaphorePermit;

use super::{Attempt, Coordinator, Deadline, Progress, Target};

/// Long enough for a catch-up of one round trip between regions.
const CATCH_UP_WAIT: Duration = Duration::from_millis(300);

impl Coordinator {
    /// Carries a call out within its deadline, if this node takes calls and has room for one more.
    ///
    /// # Errors
    /// The node is not ready or overloaded, the deadline passed, or the call failed.
    pub async fn admitted<T, Outcome: Future<Output = Result<T, Failure>>>(
        &self,
        timeout: Option<Duration>,
        call: impl FnOnce(Deadline) -> Outcome,
    ) -> Result<T, Failure> {
        let _slot = self.enter()?;
        self.in_time(timeout, call).await
    }

    /// Takes an in-flight slot, so that a node that stops waits for the request.
    pub(crate) fn enter(&self) -> Result<SemaphorePermit<'_>, Failure> {
        let slot = self.slots.try_acquire();
        // A node that stops becomes unready and then waits for all slots. In this order, no write is accepted after the
        // last one has been saved.
        self.refuse_if_unready()?;
        slot.map_err(|_| {
            let message = "this node has too many requests in flight (api.calls_max)";
            Failure::new(Reason::Overloaded, message)
        })
    }

    /// The wall clock in milliseconds. Admission decides what a client is told about a clock that cannot be trusted.
    pub(super) fn now_ms(&self, progress: &Progress) -> Attempt<u64> {
        self.engine.trusted_wall_ms().or_else(|error| {
            progress.require_admission()?;
            Err(error.into())
        })
    }

    /// Carries a call out within its deadline, also while this node takes no new calls.
    ///
    /// # Errors
    /// The deadline passed, or the call failed.
    pub async fn in_time<T, Outcome: Future<Output = Result<T, Failure>>>(
        &self,
        timeout: Option<Duration>,
        call: impl FnOnce(Deadline) -> Outcome,
    ) -> Result<T, Failure> {
        let deadline = Deadline::after(timeout, &self.config, &*self.env.clock);
        tokio::time::timeout(deadline.left(&*self.env.clock), call(deadline)).await.unwrap_or_else(|_| {
            let message = "the deadline was exceeded; a write may have been applied";
            Err(Failure::new(Reason::TimedOut, message))
        })
    }

    /// # Errors
    /// The node is starting or stopping, or its clock cannot be trusted.
    pub fn refuse_if_unready(&self) -> Result<(), Failure> {
        self.ready_wall_ms().map(drop)
    }

    pub(crate) fn ready_wall_ms(&self) -> Result<u64, Failure> {
        let now_ms = self.engine.trusted_wall_ms()?;
        if self.readiness.is_ready() {
            return Ok(now_ms);
        }
        Err(Failure::new(Reason::NotReady, "this node is starting or shutting down"))
    }

    /// Waits until this node has caught up, for a request that must be served from its own state.
    pub(crate) async fn wait_until_current(&self, timeout: Duration) -> Result<(), Failure> {
        if self.engine.is_current() {
            return Ok(());
        }
        let caught_up = tokio::time::timeout(timeout, self.engine.wait_current(true));
        match self.closing.run_until_cancelled(caught_up).await {
            Some(Ok(())) => Ok(()),
            _ => Err(Failure::new(Reason::NotReady, "this node is catching up with its peers")),
        }
    }

    /// As [`Self::wait_until_current`], but briefly, so that the client can still try another node.
    pub async fn require_current(&self) -> Result<(), Failure> {
        self.wait_until_current(CATCH_UP_WAIT).await
    }

    /// Whether a write with this idempotency key was made here.
    #[must_use]
    pub fn has_done(&self, target: Target, idempotency_key: &[u8]) -> bool {
        self.engine.has_done(&target.key, idempotency_key)
    }

    /// Waits until no call is under way. Further ones find the node not ready.
    pub async fn idle(&self) {
        let all = u32::try_from(self.config.calls_max).unwrap_or(u32::MAX);
        // It fails only if the semaphore is closed, which nobody does.
        let _ = self.slots.acquire_many(all).await;
    }
}
