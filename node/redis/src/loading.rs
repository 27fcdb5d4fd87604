//! Responds to clients while the node starts, so that they try another node instead of waiting in the accept queue.

use std::future::poll_fn;
use std::pin::pin;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_util::sync::CancellationToken;

use super::commands::startup_info_reply;
use super::error::LOADING_ERROR;
use super::listener::{EstablishedConnection, IncomingConnection, RedisListener};
use super::protocol::{CommandLimits, CommandReader, ProtocolVersion, Reply};

/// The command size limits while the node is starting. They are small, because clients cannot authenticate
/// yet.
const COMMAND_LIMITS_DURING_STARTUP: CommandLimits = CommandLimits {
    arguments_per_command_max: 1 << 10,
    bytes_per_command_max: 64 << 10,
    read_ahead_commands_max: 1,
};
const CONNECTION_AGE_MAX_DURING_STARTUP: Duration = Duration::from_secs(30);

impl RedisListener {
    /// Replies to clients with a `LOADING` error until the future `start` completes, and returns its output.
    /// The connections that were accepted meanwhile are then closed, so that clients reconnect and repeat
    /// their `AUTH` and `SELECT` commands.
    pub async fn reply_with_loading_error_until<T>(&mut self, start: impl Future<Output = T>) -> T {
        let started = CancellationToken::new();
        let _close_connections = started.clone().drop_guard();
        let mut start = pin!(start);
        loop {
            let incoming = tokio::select! {
                biased;
                outcome = &mut start => return outcome,
                incoming = self.accept() => incoming,
            };
            if let Some(incoming) = incoming {
                let serve =
                    tokio::time::timeout(CONNECTION_AGE_MAX_DURING_STARTUP, serve_while_loading(incoming));
                let serve = started.clone().run_until_cancelled_owned(serve);
                self.env.spawn.spawn("redis.loading", Box::pin(async { _ = serve.await }));
            }
        }
    }
}

/// Replies to `INFO` with `loading:1`, and to every other command with a `LOADING` error.
async fn serve_while_loading(incoming: IncomingConnection) -> Option<()> {
    let EstablishedConnection { mut stream, _connection_slot, .. } = incoming.establish().await?;
    let mut reader = CommandReader::default();
    loop {
        while reader.parse_commands(COMMAND_LIMITS_DURING_STARTUP).ok()? {
            let is_info = reader.pop_command().first().is_some_and(|name| name.eq_ignore_ascii_case(b"info"));
            let reply = if is_info { startup_info_reply() } else { Reply::Error(LOADING_ERROR.to_owned()) };
            let mut output = Vec::new();
            reply.encode(ProtocolVersion::Resp2, &mut output);
            stream.write_all(&output).await.ok()?;
        }
        stream.flush().await.ok()?;
        let received =
            poll_fn(|cx| reader.receive_input(|input| pin!(stream.read_buf(input)).poll(cx))).await;
        received.ok().filter(|bytes| *bytes > 0)?;
    }
}
