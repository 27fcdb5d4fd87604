//! Starts commands on keys. Each gets a synchronous attempt; one that has to wait continues in a task of its own, so that
//! the commands behind it do not.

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

/// What a connection does after a burst.
pub(super) enum Next {
    Continue,
    /// Other connections get a turn first: a pipeline was served.
    Yield,
    /// The next command is not for a burst, or must wait for an earlier one.
    Execute,
}

/// A command on keys.
#[derive(Clone, Copy)]
struct Request<'a> {
    command: Command,
    on_keys: &'static KeyCommand,
    args: Args<'a>,
}

/// A command on one key that is still in the receive buffer.
struct Received<'a> {
    key: Key,
    command: Command,
    on_keys: &'static KeyCommand,
    parts: Parts<'a>,
}

/// The command and the name of its key, if it has exactly one.
#[inline]
fn parse(parts: Parts<'_>) -> Option<(Command, &'static KeyCommand, &[u8])> {
    let mut parts = parts.iter();
    let count = parts.len();
    let (command, on_keys) = Command::with_one_key(parts.next()?, count)?;
    Some((command, on_keys, parts.next()?))
}

impl Connection {
    /// Starts the commands that have arrived, up to the first that is not about one key.
    pub(super) fn burst(&mut self, reader: &mut Reader) -> Next {
        if !self.is_admitted() || self.multi.is_open() || self.is_listening() {
            return Next::Execute;
        }
        let keys = &self.client.shared.keys;
        let first = reader.commands().next().and_then(parse);
        let Some(mut batch) = first.and_then(|_| keys.batch(self.client.namespace())) else {
            return Next::Execute;
        };
        // Room for most replies: a session for `GET`, which has two parts, and a word for the others.
        let reply_bytes = |parts: Parts<'_>| if parts.iter().len() == 2 { 768 } else { 8 };
        self.pipeline.tail.reserve(reader.commands().map(reply_bytes).sum());
        let mut tally = keys.counters().redis().tally();
        let mut started = 0;
        let mut commands = reader.commands();
        let mut has_ended = false;
        let mut group = SmallVec::<[Received<'_>; PREFETCH_CALLS]>::new();
        let mut args = SmallVec::<[&[u8]; 6]>::new();
        let next = 'burst: loop {
            // The records of a group are loaded into the CPU's cache together.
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
        drop((batch, tally, group, args, commands));
        reader.skip(started);
        next
    }

    /// Starts a command on any keys, once the earlier commands on those keys have finished.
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
        pipeline.tail.truncate(start);
        error.write(version, &mut pipeline.tail);
    }
}

/// The task runs to its end even if the client disconnects, so that it releases its locks.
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
        let charge = running.account.charge(out.len());
        // An error means that the client has gone.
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
