//! One connection: its state, and the loop that receives its commands and sends their replies.

mod burst;
mod dispatch;
mod pipeline;

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_util::sync::CancellationToken;

use self::burst::Next;
use self::pipeline::Pipeline;
use super::address::Address;
use super::channels::Subscriber;
use super::client::{Client, Shared};
use super::commands::Multi;
use super::error::{Answer, error};
use super::protocol::{Limits, Reader, Reply, Version};
use crate::env;

/// What a client may send before it has logged in, as with Redis.
const BEFORE_LOGIN: Limits = Limits { parts_max: 10, bytes_max: 16 << 10, commands_max: 1 };
/// The user of a client that has not named one.
const DEFAULT_USER: &str = "default";
/// How long a client may take to log in, and to read a reply.
const PATIENCE: Duration = Duration::from_secs(30);

pub(super) struct Connection {
    pub(super) id: i64,
    /// This node's address as the client knows it.
    pub(super) local_address: Address,
    /// Commands in flight keep the user and the database that they started with.
    pub(super) client: Arc<Client>,
    pub(super) name: Bytes,
    pub(super) version: Version,
    pub(super) multi: Multi,
    /// `None`: the client has no subscription.
    pub(super) subscriber: Option<Subscriber>,
    /// No further command is read.
    pub(super) is_over: bool,
    pipeline: Pipeline,
    has_logged_in: bool,
}

impl Connection {
    pub(super) fn new(shared: Arc<Shared>, id: i64, local_address: Address) -> Self {
        let caller = shared.keys.client(DEFAULT_USER);
        Self {
            id,
            local_address,
            client: Arc::new(Client::new(shared, caller)),
            name: Bytes::new(),
            version: Version::Two,
            multi: Multi::default(),
            subscriber: None,
            is_over: false,
            pipeline: Pipeline::default(),
            has_logged_in: false,
        }
    }

    /// Whether the client may send more than its login.
    pub(super) fn is_admitted(&self) -> bool {
        let shared = &self.client.shared;
        self.has_logged_in || shared.password.is_none() && shared.users.is_empty()
    }

    /// Whether only commands about subscriptions are allowed: in RESP2, messages and replies look alike.
    pub(super) fn is_listening(&self) -> bool {
        self.subscriber.is_some() && self.version == Version::Two
    }

    pub(super) fn reset(&mut self) {
        self.client.shared.channels.leave(self.subscriber.take());
        let pipeline = std::mem::take(&mut self.pipeline);
        *self =
            Self { pipeline, ..Self::new(self.client.shared.clone(), self.id, self.local_address.clone()) };
    }

    /// A user without a password of its own logs in with the common one, and has the grants of `default`.
    pub(super) fn log_in(&mut self, user: &[u8], password: &[u8]) -> Answer {
        let shared = &self.client.shared;
        let user = std::str::from_utf8(user).ok().filter(|user| shared.users.contains_key(*user));
        let own = user.and_then(|user| shared.users.get(user));
        let Some(expected) = own.or(shared.password.as_ref()) else {
            return error(
                "ERR AUTH <password> called without any password configured for the default user. Are you sure your configuration is correct?",
            );
        };
        // Hashes are compared, so that the time it takes reveals nothing.
        if blake3::hash(expected.as_bytes()) != blake3::hash(password) {
            return error("WRONGPASS invalid username-password pair or user is disabled.");
        }
        let caller = shared.keys.client(user.unwrap_or(DEFAULT_USER));
        self.client = Arc::new(Client { caller, ..Client::clone(&self.client) });
        self.has_logged_in = true;
        Ok(Reply::OK)
    }

    /// Serves commands until the client disconnects, or the node stops and nothing is in flight.
    pub(super) async fn serve(mut self, mut stream: Box<dyn env::Connection>, stopping: CancellationToken) {
        self.converse(&mut stream, stopping).await;
        self.client.shared.channels.leave(self.subscriber.take());
        // The client reads the last reply even if it has sent more.
        let _ = stream.shutdown().await;
    }

    async fn converse(&mut self, stream: &mut Box<dyn env::Connection>, stopping: CancellationToken) {
        let mut reader = Reader::default();
        // A token of this connection only: polling the common one takes a lock that all connections share.
        let mut stopped = pin!(stopping.child_token().cancelled_owned());
        loop {
            let has_commands = !self.is_over && self.fill(&mut reader);
            if has_commands && self.pipeline.has_room() {
                match self.burst(&mut reader) {
                    Next::Continue => {}
                    // Other connections whose commands have arrived are served first, and all replies leave together. Waking
                    // a client for each of its connections would take a tenth of the time of a pipeline.
                    Next::Yield => tokio::task::yield_now().await,
                    Next::Execute => self.execute(reader.take()).await,
                }
                continue;
            }
            self.pipeline.seal(&self.client.shared.keys);
            if !send(stream, self.pipeline.take_ready()).await || self.is_over && !self.pipeline.is_waiting()
            {
                return;
            }
            let has_room = !self.is_over && self.pipeline.has_room();
            if has_commands && has_room {
                continue;
            }
            let is_admitted = self.is_admitted();
            let is_waiting = self.pipeline.is_waiting();
            let receive = poll_fn(|cx| reader.receive(|input| pin!(stream.read_buf(input)).poll(cx)));
            tokio::select! {
                is_open = self.pipeline.advance(), if is_waiting => self.is_over |= !is_open,
                received = receive, if has_room => self.is_over = !received.is_ok_and(|bytes| bytes > 0),
                message = next_message(&mut self.subscriber), if has_room => match message {
                    Some(message) => message.write(self.version, &mut self.pipeline.tail),
                    None => return,
                },
                () = &mut stopped, if !self.is_over => self.is_over = true,
                () = async { tokio::time::sleep(PATIENCE).await }, if !is_admitted => return,
            }
        }
    }

    /// Whether a whole command has arrived. After a protocol error the connection ends.
    fn fill(&mut self, reader: &mut Reader) -> bool {
        let limits = if self.is_admitted() { self.client.shared.limits } else { BEFORE_LOGIN };
        reader.fill(limits).unwrap_or_else(|malformed| {
            Reply::Error(format!("ERR {malformed}")).write(self.version, &mut self.pipeline.tail);
            self.is_over = true;
            false
        })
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
async fn send(stream: &mut Box<dyn env::Connection>, output: Vec<u8>) -> bool {
    if output.is_empty() {
        return true;
    }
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
