//! Limits the requests in flight on one stream, and lowers that limit while the node is overloaded.
//!
//! Rejecting a request costs the node a fraction of serving it. If clients kept sending several times what it
//! can serve, rejections would take much of its time. Each rejection therefore removes a place from the window,
//! and the excess requests fail in the client.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout_at};

use crate::runtime;

/// Rejections never shrink the window below this many requests.
const WINDOW_SIZE_MIN: usize = 8;
/// A reduced window grows by one place after this many responses, so about one request in this many is rejected
/// during a lasting overload.
const RESPONSES_PER_GROWTH: u32 = 16;
/// The window returns to its full size after this long without a rejection.
const OVERLOAD_MEMORY: Duration = Duration::from_secs(2);
/// A request waits for a reduced window for its remaining time divided by this value. The rest is for the node.
const WAIT_TIME_DIVISOR: u32 = 4;

/// The reason why a request got no place in the window.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum WindowError {
    Closed,
    DeadlineExceeded,
    NodeOverloaded,
}

pub(super) struct RequestWindow {
    full_size: usize,
    permits: Semaphore,
    /// Whether `reduction` is `Some`. Checking it keeps the lock off the normal path.
    is_reduced: AtomicBool,
    reduction: Mutex<Option<Reduction>>,
}

struct Reduction {
    withheld_permits: usize,
    responses_since_growth: u32,
    last_rejection_at: Instant,
}

impl RequestWindow {
    pub(super) fn new(full_size: usize) -> Self {
        Self {
            full_size,
            permits: Semaphore::new(full_size),
            is_reduced: false.into(),
            reduction: Mutex::new(None),
        }
    }

    pub(super) fn close(&self) {
        self.permits.close();
    }

    pub(super) fn is_closed(&self) -> bool {
        self.permits.is_closed()
    }

    /// Waits for a place in the window. A logout waits until its deadline even if the node is overloaded.
    pub(super) async fn acquire(
        &self,
        deadline: Instant,
        is_logout: bool,
    ) -> Result<SemaphorePermit<'_>, WindowError> {
        if let Ok(permit) = self.permits.try_acquire() {
            return Ok(permit);
        }
        let mut acquire = std::pin::pin!(self.permits.acquire());
        let now = runtime::now();
        let give_up_at = now + deadline.saturating_duration_since(now) / WAIT_TIME_DIVISOR;
        self.restore_if_overload_has_ended();
        let acquired = match timeout_at(give_up_at, &mut acquire).await {
            Ok(acquired) => acquired,
            Err(_) => {
                self.restore_if_overload_has_ended();
                if self.is_reduced.load(Ordering::Relaxed) && !is_logout {
                    return Err(WindowError::NodeOverloaded);
                }
                timeout_at(deadline, acquire).await.map_err(|_| WindowError::DeadlineExceeded)?
            }
        };
        acquired.map_err(|_| WindowError::Closed)
    }

    /// Shrinks the window to the requests that are still in flight, because the node rejected one as overloaded.
    pub(super) fn on_rejected(&self, permit: SemaphorePermit<'_>) {
        let last_rejection_at = runtime::now();
        let mut reduction = self.reduction.lock();
        let withheld_before = reduction.as_ref().map_or(0, |reduction| reduction.withheld_permits);
        let withheld_max = self.full_size.saturating_sub(WINDOW_SIZE_MIN);
        let mut withheld_permits = withheld_before;
        if withheld_permits < withheld_max {
            permit.forget();
            withheld_permits += 1;
            withheld_permits += self.permits.forget_permits(withheld_max - withheld_permits);
        }
        *reduction = Some(Reduction { withheld_permits, responses_since_growth: 0, last_rejection_at });
        self.is_reduced.store(true, Ordering::Relaxed);
    }

    /// Treats a timeout like a rejection if the node is known to be overloaded. Otherwise, a timeout says nothing
    /// about load, because the request may have waited for another region.
    pub(super) fn on_timed_out(&self, permit: SemaphorePermit<'_>) {
        if self.is_reduced.load(Ordering::Relaxed) {
            self.on_rejected(permit);
        }
    }

    /// Lets a reduced window grow, because the node has served a request.
    pub(super) fn on_served(&self) {
        if !self.is_reduced.load(Ordering::Relaxed) {
            return;
        }
        if let Some(reduction) = self.reduction.lock().as_mut() {
            reduction.responses_since_growth = (reduction.responses_since_growth + 1) % RESPONSES_PER_GROWTH;
            if reduction.responses_since_growth == 0 && reduction.withheld_permits > 0 {
                reduction.withheld_permits -= 1;
                self.permits.add_permits(1);
            }
        }
        self.restore_if_overload_has_ended();
    }

    fn restore_if_overload_has_ended(&self) {
        let mut reduction = self.reduction.lock();
        if let Some(ended) = reduction.take_if(|it| runtime::now() >= it.last_rejection_at + OVERLOAD_MEMORY)
        {
            self.is_reduced.store(false, Ordering::Relaxed);
            self.permits.add_permits(ended.withheld_permits);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn window_shrinks_after_a_rejection_and_recovers() {
        let window = RequestWindow::new(100);
        let acquire = |is_logout| window.acquire(runtime::now() + TIMEOUT, is_logout);
        let mut in_flight = Vec::new();
        for _ in 0..20 {
            in_flight.push(acquire(false).await.unwrap());
        }
        window.on_rejected(in_flight.pop().unwrap());
        assert_eq!(acquire(false).await.unwrap_err(), WindowError::NodeOverloaded);
        assert_eq!(acquire(true).await.unwrap_err(), WindowError::DeadlineExceeded);

        (0..RESPONSES_PER_GROWTH).for_each(|_| window.on_served());
        assert_eq!(window.permits.available_permits(), 1);
        in_flight.into_iter().for_each(|permit| window.on_rejected(permit));
        assert_eq!(window.permits.available_permits(), WINDOW_SIZE_MIN);

        tokio::time::advance(OVERLOAD_MEMORY).await;
        window.on_served();
        assert_eq!(window.permits.available_permits(), 100);
    }
}
