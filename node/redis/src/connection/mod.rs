//! A client connection: its state, and the loop that receives commands and sends replies.

mod burst;
mod dispatch;
mod login;
mod pipeline;

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use sojourn_base::env;
use sojourn_base::transport::Charge;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_util::sync::CancellationToken;

use self::burst::Next;
use self::login::{DEFAULT_USER, LOGIN_TIMEOUT, Login, expulsion};
use self::pipeline::Pipeline;
use super::address::Address;
use super::channels::Subscriber;
use super::client::{Client, Shared};
use super::commands::Multi;
use super::listener::Established;
use super::protocol::{Limits, Reader, Reply, Version};

/// The command size limits for a client that has not authenticated yet, as in Redis.
const BEFORE_LOGIN: Limits = Limits { parts_max: 10, bytes_max: 16 << 10, commands_max: 1 };
/// How long a client may take to read a reply.
const SEND_TIMEOUT: Duration = Duration::from_secs(30);
/// The timeout for closing a connection. Closing a TLS connection sends a message, which blocks if the client
/// does not read.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct Connection {
    pub(super) id: i64,
    /// The address that the client used to reach this node.
    pub(super) local_address: Address,
    /// The current user and database. `AUTH` and `SELECT` replace the `Arc`, so in-flight commands keep the
    /// context that they started with.
    pub(super) client: Arc<Client>,
    pub(super) name: Bytes,
    pub(super) version: Version,
    pub(super) multi: Multi,
    /// The connection's pub/sub subscriptions, or `None` if it has none.
    pub(super) subscriber: Option<Subscriber>,
    /// Whether the connection has stopped reading commands. It closes once the pending replies are sent.
    pub(super) is_over: bool,
    pipeline: Pipeline,
    peer: String,
    login: Login,
    /// Whether the client has authenticated since it connected or last sent `RESET`.
    is_logged_in: bool,
    /// Canceled when the client first authenticates.
    has_logged_in: CancellationToken,
    /// Charges the read buffer, the pending replies and the `MULTI` queue to the connection's memory account.
    buffers: Charge,
}

impl Connection {
    /// Serves commands until the client disconnects, or until `stopping` is canceled and no command is in
    /// flight.
    pub(super) async fn serve(
        shared: Arc<Shared>,
        id: i64,
        established: Established,
        stopping: CancellationToken,
    ) {
        let Established { mut stream, address, peer, anonymous, _slot } = established;
        let caller = shared.keys.access().client(DEFAULT_USER);
        let client = Arc::new(Client::new(shared, caller.clone()));
        let mut connection = Self {
            id,
            local_address: address,
            buffers: client.account.charge(0),
            client,
            name: Bytes::new(),
            version: Version::Two,
            multi: Multi::default(),
            subscriber: None,
            is_over: false,
            pipeline: Pipeline::default(),
            peer,
            login: Login::default(),
            is_logged_in: false,
            has_logged_in: CancellationToken::new(),
        };
        // Without passwords there is no `AUTH`, so the default user's connection limit is applied here.
        if connection.is_admitted()
            && let Err(rejected) = connection.count_against(&caller)
        {
            rejected.write(Version::Two, &mut connection.pipeline.tail);
        }
        tokio::select! {
            biased;
            () = expulsion(anonymous, connection.has_logged_in.clone()) => {}
            () = connection.converse(&mut stream, stopping) => {}
        }
        connection.client.shared.channels.leave(connection.subscriber.take());
        drop(connection);
        // Shut down gracefully, so that the client can read the last reply even if it has sent more commands.
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, stream.shutdown()).await;
    }

    /// Returns whether the connection is in RESP2 subscribed mode. That mode rejects most commands, because
    /// RESP2 clients cannot distinguish messages from replies.
    pub(super) fn is_listening(&self) -> bool {
        self.subscriber.is_some() && self.version == Version::Two
    }

    pub(super) fn reset(&mut self) {
        self.client.shared.channels.leave(self.subscriber.take());
        let caller = self.client.shared.keys.access().client(DEFAULT_USER);
        self.client =
            Arc::new(Client { caller, database: 0, reads: Arc::default(), ..Client::clone(&self.client) });
        self.name = Bytes::new();
        self.version = Version::Two;
        self.multi = Multi::default();
        self.is_logged_in = false;
    }

    async fn converse(&mut self, stream: &mut Box<dyn env::Connection>, stopping: CancellationToken) {
        let mut reader = Reader::default();
        // Use a child token, because polling the shared token takes a lock that all connections contend for.
        let mut stopped = pin!(stopping.child_token().cancelled_owned());
        // Eviction interrupts only waits for the client. It never interrupts a command, because a commit at
        // several owners must not stop halfway.
        let evicted = self.client.account.evicted().clone();
        let mut eviction = pin!(evicted.cancelled());
        loop {
            let has_commands = !self.is_over && self.fill(&mut reader);
            if has_commands && self.pipeline.has_room() {
                match self.burst(&mut reader) {
                    Next::Continue => {}
                    // Let other connections run their pending commands first, so that all replies are sent
                    // together. Waking a client separately for each of its connections would cost a tenth of
                    // a pipeline's time.
                    Next::Yield => tokio::task::yield_now().await,
                    Next::Execute => {
                        self.execute(reader.take()).await;
                        // Yield periodically, because a pipeline of commands that never wait would otherwise
                        // starve other clients on this thread.
                        tokio::task::consume_budget().await;
                    }
                }
                continue;
            }
            // No further command can start now, so send the replies that are ready.
            self.pipeline.seal(&self.client.shared.keys);
            self.charge_buffers(&reader);
            if !send(stream, self.pipeline.take_ready(), &evicted).await
                || self.is_over && !self.pipeline.is_waiting()
            {
                return;
            }
            self.charge_buffers(&reader);
            let has_room = !self.is_over && self.pipeline.has_room();
            if has_commands && has_room {
                continue;
            }
            let is_admitted = self.is_admitted();
            let is_waiting = self.pipeline.is_waiting();
            let receive = poll_fn(|cx| reader.receive(|input| pin!(stream.read_buf(input)).poll(cx)));
            // Input and pub/sub messages are read only while the pipeline has capacity, which applies
            // backpressure.
            tokio::select! {
                is_open = self.pipeline.advance(), if is_waiting => self.is_over |= !is_open,
                received = receive, if has_room => self.is_over = !received.is_ok_and(|bytes| bytes > 0),
                message = next_message(&mut self.subscriber), if has_room => match message {
                    Some(message) => message.write(self.version, &mut self.pipeline.tail),
                    None => return,
                },
                () = &mut stopped, if !self.is_over => self.is_over = true,
                () = self.login.password_changed.cancelled(), if self.is_logged_in && !self.is_over => self.is_over = true,
                () = &mut eviction => return,
                () = async { tokio::time::sleep(LOGIN_TIMEOUT).await }, if !is_admitted => return,
            }
        }
    }

    fn charge_buffers(&mut self, reader: &Reader) {
        self.buffers.set(reader.bytes() + self.pipeline.bytes() + self.multi.bytes());
    }

    /// Parses the received bytes, and returns whether a complete command is available. After a protocol
    /// error, queues the error reply and marks the connection as closing.
    fn fill(&mut self, reader: &mut Reader) -> bool {
        let limits = if self.is_admitted() { self.client.shared.limits } else { BEFORE_LOGIN };
        reader.fill(limits).unwrap_or_else(|malformed| {
            Reply::Error(format!("ERR {malformed}")).write(self.version, &mut self.pipeline.tail);
            self.is_over = true;
            false
        })
    }
}

/// Waits for the next pub/sub message. Never completes if the connection has no subscriptions.
async fn next_message(subscriber: &mut Option<Subscriber>) -> Option<Reply> {
    match subscriber {
        Some(subscriber) => subscriber.next().await,
        None => std::future::pending().await,
    }
}

/// Writes `output` to the client. Returns `false` if the write fails or times out, or if the connection is
/// evicted.
async fn send(stream: &mut Box<dyn env::Connection>, output: Vec<u8>, evicted: &CancellationToken) -> bool {
    if output.is_empty() {
        return true;
    }
    let mut sent = pin!(async {
        stream.write_all(&output).await?;
        stream.flush().await
    });
    // Poll once before creating a timer, because most writes complete immediately.
    match futures::poll!(&mut sent) {
        Poll::Ready(sent) => sent.is_ok(),
        Poll::Pending => matches!(
            evicted.run_until_cancelled(tokio::time::timeout(SEND_TIMEOUT, sent)).await,
            Some(Ok(Ok(())))
        ),
    }
}
