//! Decides when a change feed consumer disconnects, and for how long.

use std::time::Duration;

use sojourn_client::{Watch, WatchCall, WatchCursor};
use sojourn_node::env::{Rng, SeedableRng, StdRng};

use super::super::blackboard::SimulationPhase;
use super::{ClientContext, RETRY_INTERVAL};

const BATCHES_PER_CONNECTION_MAX: u32 = 16;
/// How long opening the feed may take before the client retries.
const OPEN_TIMEOUT_MS: u32 = 5_000;

pub(super) struct FeedPauses {
    context: ClientContext,
    rng: StdRng,
    pause_ms_max: u64,
}

impl FeedPauses {
    pub(super) fn new(context: &ClientContext, seed: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(context.plan.seed ^ seed);
        // Some consumers only reconnect, and so are present for most faults.
        let pause_ms_max = (context.plan.chaos_duration_ms * 2) >> rng.random_range(0..8u32);
        Self { context: context.clone(), rng, pause_ms_max }
    }

    /// Returns how many batches to read before the next pause. That can be none.
    pub(super) fn batch_count(&mut self) -> u32 {
        self.rng.random_range(0..BATCHES_PER_CONNECTION_MAX).saturating_sub(2)
    }

    /// Closes `watch`, and returns its cursor after a pause. The longest pauses last until all faults have ended.
    pub(super) async fn pause(&mut self, watch: Watch) -> WatchCursor {
        let cursor = watch.cursor();
        drop(watch);
        let pause_ms_max = self.pause_ms_max >> self.rng.random_range(0..8u32);
        let pause = Duration::from_millis(self.rng.random_range(0..=pause_ms_max));
        let mut phase = self.context.shared_state.phase.subscribe();
        let recovered = phase
            .wait_for(|it| matches!(it, SimulationPhase::LivenessCheck | SimulationPhase::ReplicaComparison));
        drop(tokio::time::timeout(pause, recovered).await);
        cursor
    }
}

/// Retries `call` until the feed opens.
pub(super) async fn open_feed<'c>(call: impl Fn() -> WatchCall<'c>, cursor: WatchCursor) -> Watch {
    loop {
        match call().from_cursor(cursor.clone()).timeout_ms(OPEN_TIMEOUT_MS).await {
            Ok(watch) => return watch,
            Err(_) => tokio::time::sleep(RETRY_INTERVAL).await,
        }
    }
}
