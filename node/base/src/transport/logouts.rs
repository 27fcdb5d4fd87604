//! Finishes logouts whose senders have hung up.
//!
//! hyper drops a request's handler when its stream or connection closes. That frees memory, but a logout that
//! is still waiting, for example for a provider's keys, would leave its sessions valid.

use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::{Semaphore, oneshot};

use super::buffers::ConnectionMemoryAccount;
use crate::env::Spawn;

/// The maximum number of logouts that continue without a sender. No connection or stream limit covers them.
const ABANDONED_LOGOUTS_MAX: usize = 1_024;

/// Runs logouts in their own tasks. Clones share the limit on logouts that have lost their sender.
#[derive(Clone)]
pub struct LogoutTasks {
    spawn: Arc<dyn Spawn>,
    abandoned_slots: Arc<Semaphore>,
}

impl LogoutTasks {
    /// Creates a group of tasks with its own limit.
    pub fn new(spawn: Arc<dyn Spawn>) -> Self {
        Self { spawn, abandoned_slots: Arc::new(Semaphore::new(ABANDONED_LOGOUTS_MAX)) }
    }

    /// Starts `logout`, and returns a future of its output. If that future is dropped, the logout continues
    /// until `account` is evicted, because no budget counts its memory after that.
    pub fn run<T: Send + 'static>(
        &self,
        mut logout: BoxFuture<'static, T>,
        account: Option<&ConnectionMemoryAccount>,
    ) -> BoxFuture<'static, T> {
        let (mut output_tx, output_rx) = oneshot::channel();
        let slots = self.abandoned_slots.clone();
        let evicted = account.map(|account| account.close_connection_token().clone()).unwrap_or_default();
        let task = async move {
            tokio::select! {
                biased;
                output = &mut logout => drop(output_tx.send(output)),
                () = output_tx.closed() => if let Ok(_slot) = slots.try_acquire() {
                    evicted.run_until_cancelled(logout).await;
                }
            }
        };
        self.spawn.spawn("transport.logout", task.boxed());
        Box::pin(async {
            match output_rx.await {
                Ok(output) => output,
                // The task was dropped, as at shutdown. The caller is dropped when its connection closes.
                Err(_) => std::future::pending().await,
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::ClientBufferBudget;
    use super::*;
    use crate::env::TokioSpawn;

    #[tokio::test]
    async fn abandoned_logouts_continue_up_to_the_limit_or_an_eviction() {
        let tasks = LogoutTasks::new(Arc::new(TokioSpawn));
        let account = ClientBufferBudget::new(0).register_connection(0);
        let abandon = |_| {
            let (finish_tx, finish_rx) = oneshot::channel::<()>();
            drop(tasks.run(finish_rx.boxed(), Some(&account)));
            finish_tx
        };
        let mut logouts: Vec<_> = (0..=ABANDONED_LOGOUTS_MAX).map(abandon).collect();
        logouts.pop().unwrap().closed().await;
        assert!(!logouts.iter().any(oneshot::Sender::is_closed));
        account.track_memory(1);
        logouts[0].closed().await;
    }
}
