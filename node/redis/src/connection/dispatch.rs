//! Dispatches each command to the handler for its kind.

use bytes::Bytes;

use super::Connection;
use crate::commands::{Command, Kind, borrowed};
use crate::error::Answer;
use crate::protocol::Reply;

/// The commands that a client may send before it has authenticated.
const BEFORE_LOGIN: [&str; 4] = ["auth", "hello", "quit", "reset"];

impl Connection {
    pub(super) async fn execute(&mut self, parts: Vec<Bytes>) {
        let args = borrowed(&parts);
        // Close the connection on an HTTP request, as Redis does. A web page can make a browser send a
        // request to this port, and its body would run as commands.
        if args
            .first()
            .is_some_and(|name| name.eq_ignore_ascii_case(b"post") || name.eq_ignore_ascii_case(b"host:"))
        {
            self.is_over = true;
            return self.client.shared.report_http_request(&self.peer);
        }
        let command = match Command::parse(&args) {
            Ok(command) => command,
            Err(error) => {
                return self.multi.reject(&args, error).write(self.version, &mut self.pipeline.tail);
            }
        };
        if !self.is_admitted() && !BEFORE_LOGIN.contains(&command.name) {
            return self.reply(command, &Reply::Error("NOAUTH Authentication required.".to_owned()));
        }
        if let Some(replies) = self.of_subscriptions(command, &parts[1..]) {
            let (last, others) = replies.split_last().unwrap_or((&Reply::Nil, &[]));
            others.iter().for_each(|reply| reply.write(self.version, &mut self.pipeline.tail));
            return self.reply(command, last);
        }
        let is_queued = !matches!(command.kind, Kind::Multi) && !matches!(command.name, "quit" | "reset");
        if self.multi.is_open() && is_queued {
            return self
                .multi
                .queue(&self.client, command, parts)
                .write(self.version, &mut self.pipeline.tail);
        }
        let service = self.client.shared.keys.clone();
        match &command.spec().kind {
            Kind::Keys(on_keys) => return self.start(command, on_keys, &args).await,
            Kind::Connection | Kind::Subscription => {}
            Kind::Multi if matches!(command.name, "multi" | "discard") => {}
            Kind::Database => self.pipeline.finish_earlier(&service, true).await,
            // Wait only for earlier writes, because reads of unrelated keys may be waiting for another
            // region. `wait_for_commands_on_keys` later waits for the reads of a transaction's own keys.
            Kind::Eval | Kind::Multi | Kind::Channels => self.pipeline.finish_earlier(&service, false).await,
        }
        let reply = self.run(command, &parts).await.unwrap_or_else(|error| error);
        self.reply(command, &reply);
    }

    /// Runs a command to completion and returns its reply. Ordinary key commands do not use this path.
    pub(crate) async fn run(&mut self, command: Command, parts: &[Bytes]) -> Answer {
        match command.kind {
            Kind::Connection => self.of_connection(command.spec().name, &parts[1..]).await,
            Kind::Channels => self.client.of_channels(command, &parts[1..]),
            Kind::Database => Box::pin(self.client.of_database(command.spec().name, &borrowed(parts))).await,
            Kind::Multi => Box::pin(self.of_multi(command.spec().name, &parts[1..])).await,
            Kind::Eval | Kind::Keys(_) | Kind::Subscription => Box::pin(self.run_alone(command, parts)).await,
        }
    }

    /// Waits for the in-flight commands that use any of the named keys, so that a transaction can write those
    /// keys.
    pub(crate) async fn finish_reads_of(&mut self, names: &[Bytes]) {
        if self.pipeline.is_waiting() {
            let client = &self.client;
            let mut keys: Vec<_> =
                names.iter().map(|name| client.shared.keys.locate(client.namespace(), name)).collect();
            keys.sort_unstable();
            self.pipeline.finish_conflicts(&keys, true).await;
        }
    }

    pub(super) fn reply(&mut self, command: Command, reply: &Reply) {
        self.client.count(command, reply);
        reply.write(self.version, &mut self.pipeline.tail);
    }
}
