//! One client: what it has said of itself, and its commands in their order.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_util::sync::CancellationToken;

use super::channels::{Channels, Subscriber};
use super::commands::{Next, Queue};
use super::error::{Answer, error};
use super::keyspace::Keyspace;
use super::protocol::{Limits, Reader, Reply, Version};
use super::script::Scripts;
use crate::env;

/// What a client may send that has not logged in yet, as with Redis.
const BEFORE_LOGIN: Limits = Limits { parts_max: 10, bytes_max: 16 << 10, commands_max: 1 };
/// Who a client is that has not said so.
const DEFAULT_USER: &str = "default";
/// How long a client may take to log in, and to read a reply.
const PATIENCE: Duration = Duration::from_secs(30);
/// Replies are sent once so many bytes wait.
pub(super) const SEND_BYTES: usize = 64 << 10;

/// What all connections of a node have in common.
pub(super) struct Shared {
    pub(super) keyspace: Keyspace,
    pub(super) channels: Arc<Channels>,
    pub(super) scripts: Scripts,
    /// That of the user `default`.
    pub(super) password: Option<String>,
    /// Those of all others.
    pub(super) users: BTreeMap<String, String>,
    pub(super) limits: Limits,
}

/// One connection.
pub(super) struct Connection {
    pub(super) shared: Arc<Shared>,
    pub(super) id: i64,
    /// What the client reads and writes, by its grants.
    pub(super) keyspace: Keyspace,
    pub(super) name: Bytes,
    pub(super) version: Version,
    pub(super) database: u32,
    pub(super) queue: Option<Queue>,
    /// None: the client listens to nothing.
    pub(super) subscriber: Option<Subscriber>,
    pub(super) is_over: bool,
    /// How many commands in a row have needed no wait of late; counted up to the size of a group.
    pub(super) answered_in_bursts: usize,
    has_logged_in: bool,
}

impl Connection {
    pub(super) fn new(shared: Arc<Shared>, id: i64) -> Self {
        let keyspace = shared.keyspace.of(DEFAULT_USER);
        Self {
            shared,
            id,
            keyspace,
            name: Bytes::new(),
            version: Version::Two,
            database: 0,
            queue: None,
            subscriber: None,
            is_over: false,
            answered_in_bursts: 0,
            has_logged_in: false,
        }
    }

    /// Whether keys may be read and written.
    pub(super) fn is_admitted(&self) -> bool {
        self.has_logged_in || self.shared.password.is_none() && self.shared.users.is_empty()
    }

    pub(super) fn reset(&mut self) {
        self.shared.channels.leave(self.subscriber.take());
        *self = Self::new(self.shared.clone(), self.id);
    }

    /// A user without a password of its own logs in with the common one, and has the grants of `default`.
    pub(super) fn log_in(&mut self, user: &[u8], password: &[u8]) -> Answer {
        let user = std::str::from_utf8(user).ok().filter(|user| self.shared.users.contains_key(*user));
        let own = user.and_then(|user| self.shared.users.get(user));
        let Some(expected) = own.or(self.shared.password.as_ref()) else {
            return error(
                "ERR AUTH <password> called without any password configured for the default user. Are you sure your configuration is correct?",
            );
        };
        // Hashes are compared, so that the time it takes tells nothing.
        if blake3::hash(expected.as_bytes()) != blake3::hash(password) {
            return error("WRONGPASS invalid username-password pair or user is disabled.");
        }
        self.keyspace = self.shared.keyspace.of(user.unwrap_or(DEFAULT_USER));
        self.has_logged_in = true;
        Ok(Reply::OK)
    }

    /// Answers commands until the client goes, or the node stops and nothing is under way.
    pub(super) async fn serve(mut self, mut stream: Box<dyn env::Connection>, stopping: CancellationToken) {
        self.converse(&mut stream, stopping).await;
        self.shared.channels.leave(self.subscriber.take());
        // The client reads the last reply even if it has sent more.
        let _ = stream.shutdown().await;
    }

    async fn converse(&mut self, stream: &mut Box<dyn env::Connection>, stopping: CancellationToken) {
        let (mut reader, mut output) = (Reader::default(), Vec::new());
        // Of this connection alone: to ask the common token takes a lock that all connections share.
        let mut stopped = pin!(stopping.child_token().cancelled_owned());
        while !self.is_over {
            let limits = if self.is_admitted() { self.shared.limits } else { BEFORE_LOGIN };
            if output.len() >= SEND_BYTES && !send(stream, &mut output).await {
                return;
            }
            match reader.fill(limits) {
                Ok(true) => match self.execute_burst(&mut reader, &mut output) {
                    Next::Burst => {}
                    // Other connections whose commands have arrived are answered first, and all replies leave together. To
                    // wake a client for each of its connections would take a tenth of the time of a pipeline.
                    Next::Yield => tokio::task::yield_now().await,
                    Next::Execute => self.execute(&reader.take(), &mut output).await,
                    Next::Finish => self.finish(&reader.take(), &mut output).await,
                },
                Ok(false) => {
                    if !send(stream, &mut output).await {
                        return;
                    }
                    let receive = poll_fn(|cx| reader.receive(|input| pin!(stream.read_buf(input)).poll(cx)));
                    let received = tokio::select! {
                        received = receive => received,
                        message = next_message(&mut self.subscriber) => match message {
                            Some(message) => {
                                message.write(self.version, &mut output);
                                continue;
                            }
                            None => return,
                        },
                        () = &mut stopped => return,
                        () = async { tokio::time::sleep(PATIENCE).await }, if !self.is_admitted() => return,
                    };
                    if !received.is_ok_and(|bytes| bytes > 0) {
                        return;
                    }
                }
                Err(refused) => {
                    Reply::Error(format!("ERR {refused}")).write(self.version, &mut output);
                    self.is_over = true;
                }
            }
        }
        send(stream, &mut output).await;
    }
}

/// A message for a client that listens. None: it was too far behind.
async fn next_message(subscriber: &mut Option<Subscriber>) -> Option<Reply> {
    match subscriber {
        Some(subscriber) => subscriber.next().await,
        None => std::future::pending().await,
    }
}

/// Sends what waits. False if the client does not take it.
async fn send(stream: &mut Box<dyn env::Connection>, output: &mut Vec<u8>) -> bool {
    if output.is_empty() {
        return true;
    }
    let output = std::mem::take(output);
    let mut sent = pin!(async {
        stream.write_all(&output).await?;
        stream.flush().await
    });
    // Most replies leave at once, and need no timer.
    match futures::poll!(&mut sent) {
        Poll::Ready(sent) => sent.is_ok(),
        Poll::Pending => matches!(tokio::time::timeout(PATIENCE, sent).await, Ok(Ok(()))),
    }
}
