//! Limits the requests in flight on one stream, and lowers that limit while the node is overloaded.
//!
//! An overloaded node wastes its time on requests that it must reject, or whose callers have given up. The window
//! therefore shrinks while the node reports congestion, and the excess requests fail in the client.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout_at};

use crate::runtime;

/// Congestion never shrinks the window below this many requests.
const WINDOW_SIZE_MIN: f64 = 8.0;
/// Responses that report congestion halve the window within one round trip.
const SHRINKAGE_PER_RESPONSE: f64 = 0.5;
/// Other responses grow it by an eighth.
const GROWTH_PER_RESPONSE: f64 = 0.125;
/// The window also doubles after each such period without congestion, so that it recovers under a light load.
const DOUBLING_PERIOD: Duration = Duration::from_secs(2);
/// Requests fail early only once congestion has lasted this long. A short burst merely waits.
const LASTING_CONGESTION: Duration = Duration::from_millis(500);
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
    size: f64,
    /// The permits that are free or in use. This exceeds `size` until enough requests have finished.
    permit_count: usize,
    first_congested_at: Instant,
    last_congested_at: Instant,
    next_doubling_at: Instant,
}

/// A request's place in the window.
pub(super) struct WindowPermit<'a> {
    window: &'a RequestWindow,
    permit: Option<SemaphorePermit<'a>>,
}

impl Drop for WindowPermit<'_> {
    fn drop(&mut self) {
        if self.window.is_reduced.load(Ordering::Relaxed)
            && let Some(reduction) = self.window.reduction.lock().as_mut()
            && reduction.permit_count > reduction.size as usize
            && let Some(permit) = self.permit.take()
        {
            reduction.permit_count -= 1;
            permit.forget();
        }
    }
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
    ) -> Result<WindowPermit<'_>, WindowError> {
        let wrap = |permit| WindowPermit { window: self, permit: Some(permit) };
        if let Ok(permit) = self.permits.try_acquire() {
            return Ok(wrap(permit));
        }
        let mut acquire = std::pin::pin!(self.permits.acquire());
        let now = runtime::now();
        let give_up_at = now + deadline.saturating_duration_since(now) / WAIT_TIME_DIVISOR;
        // The window may be due to double, although no response has arrived.
        self.grow(0);
        let acquired = match timeout_at(give_up_at, &mut acquire).await {
            Ok(acquired) => acquired,
            Err(_) if !is_logout && self.has_lasting_congestion() => return Err(WindowError::NodeOverloaded),
            Err(_) => timeout_at(deadline, acquire).await.map_err(|_| WindowError::DeadlineExceeded)?,
        };
        acquired.map(wrap).map_err(|_| WindowError::Closed)
    }

    /// Shrinks the window, because a message with `response_count` responses has reported congestion.
    pub(super) fn shrink(&self, response_count: usize) {
        let now = runtime::now();
        let mut state = self.reduction.lock();
        let reduction = state.get_or_insert(Reduction {
            size: self.full_size as f64,
            permit_count: self.full_size,
            first_congested_at: now,
            last_congested_at: now,
            next_doubling_at: now,
        });
        reduction.last_congested_at = now;
        reduction.next_doubling_at = now + DOUBLING_PERIOD;
        // Removing only unused places would not relieve the node.
        let in_flight_count = reduction.permit_count.saturating_sub(self.permits.available_permits());
        let used_size = reduction.size.min(in_flight_count as f64);
        reduction.size = (used_size - SHRINKAGE_PER_RESPONSE * response_count as f64).max(WINDOW_SIZE_MIN);
        self.adjust_permits(&mut state);
    }

    /// Grows a reduced window for `response_count` responses without congestion, and for the elapsed time.
    pub(super) fn grow(&self, response_count: usize) {
        if !self.is_reduced.load(Ordering::Relaxed) {
            return;
        }
        let now = runtime::now();
        let mut state = self.reduction.lock();
        let Some(reduction) = state.as_mut() else { return };
        reduction.size += GROWTH_PER_RESPONSE * response_count as f64;
        while now >= reduction.next_doubling_at && reduction.size < self.full_size as f64 {
            reduction.size *= 2.0;
            reduction.next_doubling_at += DOUBLING_PERIOD;
        }
        self.adjust_permits(&mut state);
    }

    /// Adds or removes free permits to match the window's size, and ends the reduction at the full size.
    fn adjust_permits(&self, state: &mut Option<Reduction>) {
        let Some(reduction) = state else { return };
        let size = (reduction.size as usize).min(self.full_size);
        if size >= reduction.permit_count {
            self.permits.add_permits(size - reduction.permit_count);
            reduction.permit_count = size;
        } else {
            reduction.permit_count -= self.permits.forget_permits(reduction.permit_count - size);
        }
        if size == self.full_size {
            *state = None;
        }
        self.is_reduced.store(state.is_some(), Ordering::Relaxed);
    }

    fn has_lasting_congestion(&self) -> bool {
        let state = self.reduction.lock();
        state.as_ref().is_some_and(|it| it.last_congested_at >= it.first_congested_at + LASTING_CONGESTION)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn acquire(window: &RequestWindow, is_logout: bool) -> Result<WindowPermit<'_>, WindowError> {
        window.acquire(runtime::now() + Duration::from_secs(1), is_logout).await
    }

    async fn fill(window: &RequestWindow, count: usize) -> Vec<WindowPermit<'_>> {
        futures::future::try_join_all((0..count).map(|_| acquire(window, false))).await.unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn window_shrinks_under_congestion_and_recovers_gradually() {
        let window = RequestWindow::new(100);
        let in_flight = fill(&window, 40).await;
        window.shrink(40);
        assert_eq!(window.permits.available_permits(), 0);
        drop(in_flight);
        assert_eq!(window.permits.available_permits(), 20);
        window.grow(16);
        assert_eq!(window.permits.available_permits(), 22);
        window.shrink(1_000);
        for size in [8, 16, 32, 64, 100, 100] {
            assert_eq!(window.permits.available_permits(), size);
            tokio::time::advance(DOUBLING_PERIOD).await;
            window.grow(0);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_lasting_congestion_fails_requests_early_and_never_logouts() {
        let window = RequestWindow::new(100);
        let _in_flight = fill(&window, 20).await;
        window.shrink(1);
        assert_eq!(acquire(&window, false).await.err(), Some(WindowError::DeadlineExceeded));
        window.shrink(1);
        assert_eq!(acquire(&window, false).await.err(), Some(WindowError::NodeOverloaded));
        assert_eq!(acquire(&window, true).await.err(), Some(WindowError::DeadlineExceeded));
    }

    #[tokio::test(start_paused = true)]
    async fn window_never_exceeds_a_size_below_the_minimum() {
        let window = RequestWindow::new(2);
        window.shrink(1);
        window.grow(100);
        assert_eq!(window.permits.available_permits(), 2);
    }
}
