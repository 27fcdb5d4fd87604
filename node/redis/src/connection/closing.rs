//! Closes a connection at a moment when its client loses no command.
//!
//! The Redis protocol has no way to ask a client to reconnect, and most clients fail the commands that have
//! no reply when the connection closes. The connection therefore keeps serving until it is idle. It settles
//! for less if the client never pauses. Every command that has started still gets its reply.

use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use sojourn_base::env;
use tokio::io::AsyncReadExt;
use tokio_util::sync::CancellationToken;

/// How long a connection must be silent to count as idle. Closing right after a reply would be the worst
/// choice, because a reply often triggers the next command.
pub(super) const IDLE_TIME_MIN: Duration = Duration::from_millis(10);
/// How long a closing connection waits to become idle.
const IDLE_WAIT_MAX: Duration = Duration::from_millis(500);
/// How long it then waits for the rest of a partly received command or `MULTI` block.
const COMMAND_END_WAIT_MAX: Duration = Duration::from_secs(1);
/// How long a closed connection waits for more input to discard.
const LINGER_SILENCE_MAX: Duration = Duration::from_millis(100);

/// When a connection stops reading commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CloseCondition {
    Never,
    WhenIdle,
    BetweenCommands,
    Immediately,
    /// It uses too much buffer memory or its access was revoked, and it gets no more replies.
    Evicted,
}

/// Advances a connection's [`CloseCondition`] once the connection has been asked to close.
pub(super) struct CloseSchedule {
    pub(super) condition: CloseCondition,
    /// This polls a future only after it has woken. Polling a token takes two locks, which every command would pay for.
    steps: FuturesUnordered<BoxFuture<'static, CloseCondition>>,
}

impl CloseSchedule {
    pub(super) fn new(disconnect: &CancellationToken, evicted: CancellationToken) -> Self {
        let when =
            |token: CancellationToken, condition| token.cancelled_owned().map(move |()| condition).boxed();
        let steps =
            [when(disconnect.clone(), CloseCondition::WhenIdle), when(evicted, CloseCondition::Evicted)];
        Self { condition: CloseCondition::Never, steps: steps.into_iter().collect() }
    }

    /// Waits until the next condition applies. This method is cancel-safe.
    pub(super) async fn advance(&mut self) {
        self.condition = self.steps.next().await.unwrap_or(CloseCondition::Evicted);
        let (delay, next) = match self.condition {
            CloseCondition::WhenIdle => (IDLE_WAIT_MAX, CloseCondition::BetweenCommands),
            CloseCondition::BetweenCommands => (COMMAND_END_WAIT_MAX, CloseCondition::Immediately),
            CloseCondition::Never | CloseCondition::Immediately | CloseCondition::Evicted => return,
        };
        self.steps.push(tokio::time::sleep(delay).map(move |()| next).boxed());
    }
}

/// Completes when a connection that was asked to close may no longer continue its TLS handshake.
pub(crate) async fn handshake_deadline(disconnect: &CancellationToken) {
    disconnect.cancelled().await;
    tokio::time::sleep(IDLE_WAIT_MAX).await;
}

/// Discards input until the client closes the connection or falls silent. Closing a socket with unread input
/// resets the connection, and the client could lose its last replies.
pub(super) async fn discard_input(stream: &mut Box<dyn env::Connection>) {
    let mut buffer = vec![0; 4 << 10];
    while matches!(tokio::time::timeout(LINGER_SILENCE_MAX, stream.read(&mut buffer)).await, Ok(Ok(1..))) {}
}
