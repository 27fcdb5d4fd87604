//! Spawns tasks on a simulated host.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use sojourn_node::env::Spawn;

use super::disk::DiskLatencyModel;
use super::freeze::HostFreezer;

/// Spawns tasks that are suspended while their host is frozen, and dropped when it crashes. Blocking work
/// runs after a simulated disk latency.
pub(crate) struct SimTaskSpawner {
    pub(crate) freezer: Arc<HostFreezer>,
    pub(crate) disk_latency: Arc<DiskLatencyModel>,
}

impl Spawn for SimTaskSpawner {
    #[allow(clippy::disallowed_methods, reason = "this is the seam")]
    fn spawn(&self, _name: &'static str, task: Pin<Box<dyn Future<Output = ()> + Send>>) {
        tokio::spawn(FreezableFuture { freezer: self.freezer.clone(), task });
    }

    fn blocking(&self, work: Box<dyn FnOnce() + Send>) {
        let wait = self.disk_latency.sample_latency();
        let disk = self.disk_latency.clone();
        self.spawn(
            "disk",
            Box::pin(async move {
                // Skip shorter latencies, because tokio's timers have a resolution of one millisecond.
                if wait >= Duration::from_millis(1) {
                    disk.delay_operation(wait).await;
                }
                work();
            }),
        );
    }
}

/// A future that is not polled while its host is frozen.
pub(crate) struct FreezableFuture<F> {
    pub(crate) freezer: Arc<HostFreezer>,
    pub(crate) task: F,
}

impl<F: Future + Unpin> Future for FreezableFuture<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        if self.freezer.park_if_frozen(context.waker()) {
            return Poll::Pending;
        }
        Pin::new(&mut self.task).poll(context)
    }
}
