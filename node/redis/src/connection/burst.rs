//! Starts key commands. Each command is first attempted synchronously. A command that must wait continues in
//! its own task, so that it does not block the commands behind it.

use std::sync::Arc;

use bytes::Bytes;
use smallvec::SmallVec;
use sojourn_base::telemetry::CommandTally;
use sojourn_model::session::Key;
use sojourn_service::service::Permit;
use sojourn_service::service::keys::{Batch, PREFETCH_CALLS, Stop, Wait};
use tokio::sync::oneshot;

use super::Connection;
use super::pipeline::{Footprint, Pipeline};
use crate::client::{Client, Watched};
use crate::commands::{Args, Command, KeyCommand, borrowed};
use crate::error::Answer;
use crate::keyspace::Transaction;
use crate::protocol::{Parts, Reader, Reply, Version};

/// The connection's next step after it has started a batch of single-key commands.
pub(super) enum Next {
    Continue,
    /// Yield to other connections, because the batch was large.
    Yield,
    /// Dispatch the next command individually, because it cannot be batched or must wait for an earlier
    /// command.
    Execute,
}

/// A key command with its arguments.
#[derive(Clone, Copy)]
struct Request<'a> {
    command: Command,
    on_keys: &'static KeyCommand,
    args: Args<'a>,
}

/// A single-key command whose arguments are still in the receive buffer.
struct Received<'a> {
    key: Key,
    command: Command,
    on_keys: &'static KeyCommand,
    parts: Parts<'a>,
}

/// Returns the command and its key name, or `None` unless it is a valid single-key command.
#[inline]
fn parse(parts: Parts<'_>) -> Option<(Command, &'static KeyCommand, &[u8])> {
    let mut parts = parts.iter();
    let count = parts.len();
    let (command, on_keys) = Command::with_one_key(parts.next()?, count)?;
    Some((command, on_keys, parts.next()?))
}

impl Connection {
    /// Starts the received single-key commands as one batch. Stops at the first other command, at a conflict
    /// with an in-flight command, or when the pipeline is full.
    pub(super) fn burst(&mut self, reader: &mut Reader) -> Next {
        if !self.is_admitted() || self.multi.is_open() || self.is_listening() {
            return Next::Execute;
        }
        let keys = &self.client.shared.keys;
        let first = reader.commands().next().and_then(parse);
        let Some(mut batch) = first.and_then(|_| keys.batch(self.client.namespace())) else {
            return Next::Execute;
        };
        // Reserve space for typical replies: a session for a command with one argument, such as `GET`, and a
        // short status for the others.
        let reply_bytes = |parts: Parts<'_>| if parts.iter().len() == 2 { 768 } else { 8 };
        self.pipeline.tail.reserve(reader.commands().map(reply_bytes).sum());
        let mut tally = keys.counters().redis().tally();
        let mut started = 0;
        let mut commands = reader.commands();
        let mut has_ended = false;
        let mut group = SmallVec::<[Received<'_>; PREFETCH_CALLS]>::new();
        let mut args = SmallVec::<[&[u8]; 6]>::new();
        let next = 'burst: loop {
            // Process commands in groups, so that the records of each group are prefetched into the CPU cache
            // together.
            group.clear();
            while !has_ended && group.len() < PREFETCH_CALLS {
                match commands.next().and_then(|parts| Some((parts, parse(parts)?))) {
                    Some((parts, (command, on_keys, name))) => {
                        group.push(Received { key: batch.locate(name), command, on_keys, parts });
                    }
                    None => has_ended = true,
                }
            }
            if group.is_empty() {
                break if started < PREFETCH_CALLS { Next::Continue } else { Next::Yield };
            }
            batch.prefetch(group.iter().map(|received| (received.key, received.on_keys.access.writes)));
            for &Received { key, command, on_keys, parts } in &group {
                if self.pipeline.conflicts(&[key], on_keys.access.writes) {
                    break 'burst if started == 0 { Next::Execute } else { Next::Continue };
                }
                args.clear();
                parts.iter().for_each(|part| args.push(part));
                let request = Request { command, on_keys, args: &args };
                attempt(
                    &self.client,
                    &mut self.pipeline,
                    self.version,
                    (&mut batch, &mut tally),
                    key,
                    request,
                );
                started += 1;
                if !self.pipeline.has_room() {
                    break 'burst Next::Continue;
                }
            }
        };
        // Release the borrows of `reader` before it is advanced.
        drop((batch, tally, group, args, commands));
        reader.skip(started);
        next
    }

    /// Starts a command with any number of keys, after waiting for the earlier commands that conflict with
    /// it.
    pub(super) async fn start(&mut self, command: Command, on_keys: &'static KeyCommand, args: Args<'_>) {
        let client = &self.client;
        let mut keys: SmallVec<[Key; 1]> =
            on_keys.keys(args).map(|name| client.shared.keys.locate(client.namespace(), name)).collect();
        keys.sort_unstable();
        self.pipeline.finish_conflicts(&keys, on_keys.access.writes).await;
        let request = Request { command, on_keys, args };
        if let [key] = keys[..]
            && let Some(mut batch) = client.shared.keys.batch(client.namespace())
        {
            let mut tally = client.shared.keys.counters().redis().tally();
            return attempt(client, &mut self.pipeline, self.version, (&mut batch, &mut tally), key, request);
        }
        match client.permit(command.audit_name(), on_keys.role()) {
            Ok(permit) => spawn(client, &mut self.pipeline, self.version, (permit, None), keys, request),
            Err(denied) => self.reply(command, &denied),
        }
    }
}

/// Tries to run a single-key command synchronously, and appends its reply to the pipeline. Spawns a task if
/// the command must wait.
#[inline]
fn attempt(
    client: &Arc<Client>,
    pipeline: &mut Pipeline,
    version: Version,
    (batch, tally): (&mut Batch<'_>, &mut CommandTally<'_>),
    key: Key,
    request: Request<'_>,
) {
    let Request { command, on_keys, args } = request;
    let start = pipeline.tail.len();
    let mut outcome: Answer<()> = Ok(());
    match client.permit(command.audit_name(), on_keys.role()) {
        Ok(permit) => {
            let mut planner = client.planner();
            let attempted = batch.attempt(
                &permit,
                key,
                on_keys.access,
                &mut pipeline.unacknowledged,
                |opened, context| {
                    let mut transaction = Transaction::of_one(args[1], context);
                    if let Err(error) = transaction.key(args[1]).load(opened) {
                        outcome = Err(error);
                        return None;
                    }
                    match on_keys.run(&mut transaction, args) {
                        Ok(output) => output.write(version, &mut pipeline.tail),
                        Err(error) => outcome = Err(error),
                    }
                    transaction.finish_one(&mut planner)
                },
            );
            match attempted {
                Ok(()) => client.report(planner.effects),
                Err(Stop::Failed(failure)) => outcome = Err(failure.into()),
                Err(Stop::Wait(wait)) => {
                    // The attempt may already have written a reply, but it changed nothing. The task produces
                    // the real reply.
                    pipeline.tail.truncate(start);
                    return spawn(
                        client,
                        pipeline,
                        version,
                        (permit, Some(wait)),
                        smallvec::smallvec![key],
                        request,
                    );
                }
            }
        }
        Err(denied) => outcome = Err(denied),
    }
    tally.add(command.index, outcome.is_err());
    if let Err(error) = outcome {
        // The write can fail after the handler has written a success reply, so remove that reply first.
        pipeline.tail.truncate(start);
        error.write(version, &mut pipeline.tail);
    }
}

/// Runs a key command in its own task, and adds its pending reply to the pipeline. The task completes even if
/// the client disconnects, so that it releases its locks.
fn spawn(
    client: &Arc<Client>,
    pipeline: &mut Pipeline,
    version: Version,
    (permit, wait): (Permit<'_>, Option<Wait>),
    keys: SmallVec<[Key; 1]>,
    request: Request<'_>,
) {
    let Request { command, on_keys, .. } = request;
    let parts: Vec<Bytes> = request.args.iter().map(|part| Bytes::copy_from_slice(part)).collect();
    let bytes = parts.iter().map(Bytes::len).sum();
    let permit = permit.into_owned();
    let (done, reply) = oneshot::channel();
    let running = client.clone();
    let run = async move {
        let args = borrowed(&parts);
        let names: Vec<Bytes> = on_keys.keys(&args).map(Bytes::copy_from_slice).collect();
        let run = |keys: &mut Transaction<'_>| {
            Ok(on_keys.run(keys, &args).map_or_else(|error| error, |output| output.into_reply()))
        };
        let outcome = running.transact(&permit, names, (on_keys.access, wait), &Watched::new(), run).await;
        let reply = outcome.unwrap_or_else(Some).unwrap_or(Reply::Nil);
        running.count(command, &reply);
        let mut out = Vec::new();
        reply.write(version, &mut out);
        // The charge travels with the reply, so the reply counts against the memory budget until the pipeline
        // receives it.
        let charge = running.account.charge(out.len());
        // Sending fails only if the connection has closed.
        drop(done.send((out, charge)));
    };
    client.shared.env.spawn.spawn("redis.command", Box::pin(run));
    let footprint = Footprint { keys, writes: on_keys.access.writes };
    pipeline.start(
        &client.shared.keys,
        footprint,
        bytes,
        Box::pin(async { reply.await.ok().map(|(out, _)| out) }),
    );
}
