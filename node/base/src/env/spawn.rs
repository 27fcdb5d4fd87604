//! Tasks.

use std::future::Future;
use std::pin::Pin;

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::oneshot;

/// Starts tasks; the simulation's implementation ties them to a simulated host.
pub trait Spawn: Send + Sync + 'static {
    /// Runs a task in the background until it ends or the runtime does.
    fn spawn(&self, name: &'static str, task: Pin<Box<dyn Future<Output = ()> + Send>>);

    /// Runs work that may wait for a disk, where it does not hold up other tasks.
    fn blocking(&self, work: Box<dyn FnOnce() + Send>);

    /// Runs a long computation on this thread, after moving other tasks off it. Simulated time stands still meanwhile.
    fn compute(&self, work: &mut dyn FnMut()) {
        work();
    }
}

impl dyn Spawn {
    /// The result of work that may wait for a disk; none if the runtime ends before. The work is done even if whoever waits
    /// for it goes.
    pub async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let (done, result) = oneshot::channel();
        self.blocking(Box::new(move || drop(done.send(work()))));
        result.await.ok()
    }
}

/// Tasks on the current tokio runtime.
#[derive(Debug)]
pub struct TokioSpawn;

impl Spawn for TokioSpawn {
    #[allow(clippy::disallowed_methods, reason = "this is the seam")]
    fn spawn(&self, name: &'static str, task: Pin<Box<dyn Future<Output = ()> + Send>>) {
        tokio::spawn(async move {
            task.await;
            crate::trace!(task = name, "task ended");
        });
    }

    fn blocking(&self, work: Box<dyn FnOnce() + Send>) {
        tokio::task::spawn_blocking(work);
    }

    fn compute(&self, work: &mut dyn FnMut()) {
        match Handle::current().runtime_flavor() {
            RuntimeFlavor::MultiThread => tokio::task::block_in_place(work),
            _ => work(),
        }
    }
}
