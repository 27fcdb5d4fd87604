//! A client connection: its state, and the loop that receives commands and sends replies.

mod admission;
mod backlog;
mod closing;
mod dispatch;
mod key_commands;
mod login;
mod multi;
mod pipeline;
mod pubsub;
mod request;
mod sentinel;
mod server_commands;
mod waiting_command;

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use sojourn_base::env;
use sojourn_base::transport::BufferMemoryGuard;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_util::sync::CancellationToken;

use self::admission::Admission;
use self::backlog::Backlog;
pub(super) use self::closing::handshake_deadline;
use self::closing::{CloseCondition, CloseSchedule, IDLE_TIME_MIN, discard_input};
use self::key_commands::ActionAfterCommandBatch;
use self::login::{DEFAULT_USER, LoginState, TIME_TO_AUTHENTICATE_MAX, wait_for_login_timeout_or_eviction};
use self::multi::MultiExecState;
use self::pipeline::ReplyPipeline;
use self::sentinel::SentinelHistory;
use super::address::HostPort;
use super::channels::Subscriber;
use super::client::{ClientContext, SharedServerState};
use super::listener::EstablishedConnection;
use super::protocol::{CommandLimits, CommandReader, ProtocolVersion, Reply};

/// The command size limits for a client that has not authenticated yet, as in Redis.
const UNAUTHENTICATED_COMMAND_LIMITS: CommandLimits = CommandLimits {
    arguments_per_command_max: 10,
    bytes_per_command_max: 16 << 10,
    read_ahead_commands_max: 1,
};
/// The size of the unsent replies at which a client that has not authenticated yet must read them.
const UNAUTHENTICATED_REPLY_BYTES_MAX: usize = 4 << 10;
/// How long sending replies may block on a client that does not read. The connection is closed after this
/// time.
const REPLY_SEND_TIMEOUT: Duration = Duration::from_secs(30);
/// The timeout for closing a connection. Closing a TLS connection sends a message, which blocks if the client
/// does not read.
const CONNECTION_CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct Connection {
    id: i64,
    /// The address that Sentinel discovery returns: `redis.advertise`, or else the one that the client used.
    advertised_address: HostPort,
    /// The connection's current user and database. `AUTH` and `SELECT` replace the whole `Arc`, so in-flight
    /// commands keep the user and database that they started with.
    client_context: Arc<ClientContext>,
    client_name: Bytes,
    protocol_version: ProtocolVersion,
    multi_exec_state: MultiExecState,
    /// The connection's pub/sub subscriptions, or `None` if it has none.
    subscriber: Option<Subscriber>,
    /// Whether the connection has stopped reading commands. It closes once the pending replies are sent.
    is_closing: bool,
    sentinel_history: SentinelHistory,
    pipeline: ReplyPipeline,
    peer_address: String,
    login_state: LoginState,
    /// Whether the client has authenticated since it connected or last sent `RESET`.
    has_authenticated: bool,
    /// A one-time signal that the client has authenticated, which stops the login timeout. The signal is sent
    /// by canceling this token.
    canceled_on_first_login: CancellationToken,
    /// Closes the connection without further replies, because it was evicted or its user's access was revoked.
    abort: CancellationToken,
    /// The memory that the read buffer, the unsent replies and the `MULTI` queue use, as counted against the
    /// node's limit for client buffers.
    buffer_memory_usage: BufferMemoryGuard,
}

impl Connection {
    /// Serves a connection's commands until the client disconnects. Once `disconnect` is canceled, the
    /// connection closes gracefully, as the `closing` module describes.
    pub(super) async fn serve(
        shared: Arc<SharedServerState>,
        id: i64,
        established: EstablishedConnection,
        disconnect: CancellationToken,
    ) {
        let EstablishedConnection {
            mut stream,
            local_address,
            peer_address,
            unauthenticated_connection_slot,
            _connection_slot,
        } = established;
        let caller = shared.key_service.access_control().caller_for_client(DEFAULT_USER);
        let advertised_address = HostPort::parse(&shared.config.advertise).unwrap_or(local_address);
        let client_context = Arc::new(ClientContext::new(shared, caller.clone()));
        let mut connection = Self {
            id,
            advertised_address,
            abort: client_context.buffer_memory_account.close_connection_token().child_token(),
            buffer_memory_usage: client_context.buffer_memory_account.track_memory(0),
            client_context,
            client_name: Bytes::new(),
            protocol_version: ProtocolVersion::Resp2,
            multi_exec_state: MultiExecState::default(),
            subscriber: None,
            is_closing: false,
            sentinel_history: SentinelHistory::default(),
            pipeline: ReplyPipeline::default(),
            peer_address,
            login_state: LoginState::default(),
            has_authenticated: false,
            canceled_on_first_login: CancellationToken::new(),
        };
        // Without passwords there is no `AUTH`, so the default user's connection limit is applied here.
        if connection.is_authenticated()
            && let Err(rejected) = connection.enforce_user_connection_limit(&caller)
        {
            rejected.encode(ProtocolVersion::Resp2, &mut connection.pipeline.staged_replies);
        }
        tokio::select! {
            biased;
            () = wait_for_login_timeout_or_eviction(unauthenticated_connection_slot, connection.canceled_on_first_login.clone()) => {}
            () = connection.run_command_loop(&mut stream, &disconnect) => {}
        }
        connection.client_context.server_state.pubsub_broker.remove_subscriber(connection.subscriber.take());
        drop(connection);
        // Shut down gracefully, so that the client can read the last reply even if it has sent more commands.
        let close = async {
            if stream.shutdown().await.is_ok() && disconnect.is_cancelled() {
                discard_input(&mut stream).await;
            }
        };
        let _ = tokio::time::timeout(CONNECTION_CLOSE_TIMEOUT, close).await;
    }

    /// Returns whether the connection uses RESP2 and has at least one subscription. Such a connection rejects
    /// most commands, because a RESP2 client cannot distinguish pub/sub messages from replies.
    fn is_in_subscribed_mode(&self) -> bool {
        self.subscriber.is_some() && self.protocol_version == ProtocolVersion::Resp2
    }

    fn reset_client_state(&mut self) {
        self.client_context.server_state.pubsub_broker.remove_subscriber(self.subscriber.take());
        let caller =
            self.client_context.server_state.key_service.access_control().caller_for_client(DEFAULT_USER);
        self.client_context = Arc::new(ClientContext {
            caller,
            selected_database: 0,
            recently_read_keys: Arc::default(),
            ..ClientContext::clone(&self.client_context)
        });
        self.client_name = Bytes::new();
        self.protocol_version = ProtocolVersion::Resp2;
        self.multi_exec_state = MultiExecState::default();
        self.has_authenticated = false;
    }

    async fn run_command_loop(
        &mut self,
        stream: &mut Box<dyn env::Connection>,
        disconnect: &CancellationToken,
    ) {
        let mut reader = CommandReader::default();
        let mut admission = Admission::default();
        let mut backlog = Backlog::default();
        let clock = self.client_context.server_state.env.clock.clone();
        let queue_timeout = self.client_context.server_state.key_service.settings().queue_timeout;
        // Eviction interrupts only waits for the client. It never interrupts a command, because a commit at
        // several owners must not stop halfway.
        let evicted = self.abort.clone();
        let mut close_schedule = CloseSchedule::new(disconnect, evicted.clone());
        loop {
            let has_commands = !self.is_closing && self.try_parse_commands(&mut reader);
            if has_commands && self.may_start_command() && !admission.is_waiting() {
                if !self.admit(&mut admission, &mut reader, &mut backlog) {
                    continue;
                }
                match self.start_command_batch(&mut reader) {
                    ActionAfterCommandBatch::ContinueCommandLoop => {}
                    // Let other connections run their pending commands first, so that all replies are sent
                    // together. Waking a client separately for each of its connections would cost a tenth of
                    // a pipeline's time.
                    ActionAfterCommandBatch::YieldToOtherTasks => {
                        admission = Admission::Outside;
                        tokio::task::yield_now().await;
                    }
                    ActionAfterCommandBatch::DispatchSingleCommand => {
                        self.dispatch_command(reader.pop_command()).await;
                        // Yield periodically, because a pipeline of commands that never wait would otherwise
                        // starve other clients on this thread.
                        tokio::task::consume_budget().await;
                    }
                }
                continue;
            }
            let is_between_commands =
                !has_commands && !reader.has_partial_command() && !self.multi_exec_state.is_in_multi_block();
            self.is_closing |= match close_schedule.condition {
                CloseCondition::Never | CloseCondition::WhenIdle => false,
                CloseCondition::BetweenCommands => is_between_commands,
                CloseCondition::Immediately | CloseCondition::Evicted => true,
            };
            // Commands that start after the waits below need the current time.
            backlog.take_read_time();
            // No further command can start now, so send the replies that are ready.
            self.pipeline.queue_latest_replies_for_sending(&self.client_context.server_state.key_service);
            self.update_buffer_memory_usage(&reader);
            if !send_output(stream, self.pipeline.take_ready_replies(), &evicted).await
                || self.is_closing && !self.pipeline.has_queued_replies()
            {
                return;
            }
            self.update_buffer_memory_usage(&reader);
            let has_room = !self.is_closing && self.may_start_command();
            if !has_commands {
                admission = Admission::Outside;
            } else if has_room && !admission.is_waiting() {
                continue;
            }
            let may_run_commands = self.is_authenticated();
            let is_waiting = self.pipeline.has_queued_replies();
            let closes_if_idle =
                close_schedule.condition == CloseCondition::WhenIdle && is_between_commands && !is_waiting;
            let read_ahead_bytes = if may_run_commands && backlog.may_have_more() {
                backlog.read_ahead_bytes(clock.monotonic(), queue_timeout)
            } else {
                0
            };
            let receive = poll_fn(|cx| {
                reader.receive_input(|input| {
                    input.reserve_exact(read_ahead_bytes);
                    let bytes = std::task::ready!(pin!(stream.read_buf(input)).poll(cx)).unwrap_or(0);
                    backlog.on_read(bytes, input.len() == input.capacity(), clock.monotonic(), queue_timeout);
                    Poll::Ready(bytes)
                })
            });
            // Input and pub/sub messages are read only while the pipeline has capacity, which applies
            // backpressure.
            tokio::select! {
                is_open = self.pipeline.wait_for_next_replies(), if is_waiting => self.is_closing |= !is_open,
                () = admission.wait(), if admission.is_waiting() => {}
                received_bytes = receive, if has_room && !has_commands => self.is_closing = received_bytes == 0,
                message = next_pubsub_message(&mut self.subscriber), if has_room => match message {
                    Some(message) => message.encode(self.protocol_version, &mut self.pipeline.staged_replies),
                    None => return,
                },
                () = close_schedule.advance() => if close_schedule.condition == CloseCondition::Evicted {
                    return;
                },
                () = async { tokio::time::sleep(IDLE_TIME_MIN).await }, if closes_if_idle => return,
                () = self.login_state.password_change_signal.cancelled(), if self.has_authenticated && !self.is_closing => self.is_closing = true,
                () = async { tokio::time::sleep(TIME_TO_AUTHENTICATE_MAX).await }, if !may_run_commands => return,
            }
        }
    }

    fn may_start_command(&self) -> bool {
        self.pipeline.has_capacity(&self.client_context.server_state.key_service)
            && (self.pipeline.staged_replies.len() < UNAUTHENTICATED_REPLY_BYTES_MAX
                || self.is_authenticated())
    }

    fn update_buffer_memory_usage(&mut self, reader: &CommandReader) {
        self.buffer_memory_usage.resize(
            reader.memory_bytes() + self.pipeline.memory_bytes() + self.multi_exec_state.memory_bytes(),
        );
    }

    /// Parses the received bytes, and returns whether a complete command is available. After a protocol
    /// error, queues the error reply and marks the connection as closing.
    fn try_parse_commands(&mut self, reader: &mut CommandReader) -> bool {
        let limits = if self.is_authenticated() {
            self.client_context.server_state.command_limits
        } else {
            UNAUTHENTICATED_COMMAND_LIMITS
        };
        reader.parse_commands(limits).unwrap_or_else(|malformed| {
            Reply::Error(format!("ERR {malformed}"))
                .encode(self.protocol_version, &mut self.pipeline.staged_replies);
            self.is_closing = true;
            false
        })
    }
}

/// Waits for the next pub/sub message. Never completes if the connection has no subscriptions.
async fn next_pubsub_message(subscriber: &mut Option<Subscriber>) -> Option<Reply> {
    match subscriber {
        Some(subscriber) => subscriber.next_message().await,
        None => std::future::pending().await,
    }
}

/// Writes `output` to the client. Returns `false` if the write times out, or if `evicted` is canceled.
///
/// A failed write only discards the output. The client has hung up, but its remaining commands may include a
/// logout. The connection ends when they have been read.
async fn send_output(
    stream: &mut Box<dyn env::Connection>,
    output: Vec<u8>,
    evicted: &CancellationToken,
) -> bool {
    if output.is_empty() {
        return true;
    }
    let mut sent = pin!(async {
        stream.write_all(&output).await?;
        stream.flush().await
    });
    // Poll once before creating a timer, because most writes complete immediately.
    match futures::poll!(&mut sent) {
        Poll::Ready(_) => true,
        Poll::Pending => matches!(
            evicted.run_until_cancelled(tokio::time::timeout(REPLY_SEND_TIMEOUT, sent)).await,
            Some(Ok(_))
        ),
    }
}
