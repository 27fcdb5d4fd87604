//! Starts commands on keys. Each gets a synchronous attempt; one that has to wait continues in a task of its own, so that
//! the commands behind it do not.

use std::sync::Arc;

use bytes::Bytes;
use smallvec::SmallVec;
use tokio::sync::oneshot;

use super::Connection;
use super::pipeline::{Footprint, Pipeline};
use crate::redis::client::{Client, Watched};
use crate::redis::commands::{Args, Command, KeyCommand, Kind, borrowed};
use crate::redis::error::Answer;
use crate::redis::keyspace::Transaction;
use crate::redis::protocol::{Reader, Reply, Version};
use crate::service::Permit;
use crate::service::keys::{Batch, PREFETCH_CALLS, Stop, Wait};
use crate::session::Key;

/// What a connection does after a burst.
pub(super) enum Next {
    Continue,
    /// Other connections get a turn first: a pipeline was served.
    Yield,
    /// The next command is not for a burst, or must wait for an earlier one.
    Execute,
}

/// A command on one key.
struct Request<'a> {
    command: Command,
    on_keys: &'static KeyCommand,
    args: SmallVec<[&'a [u8]; 6]>,
}

impl<'a> Request<'a> {
    #[inline]
    fn parse(parts: impl Iterator<Item = &'a [u8]>) -> Option<Self> {
        let args: SmallVec<[&[u8]; 6]> = parts.collect();
        let command = Command::parse(&args).ok()?;
        let Kind::Keys(on_keys) = &command.spec().kind else { return None };
        let has_one_key = on_keys.keys(&args).len() == 1;
        has_one_key.then_some(Self { command, on_keys, args })
    }
}

impl Connection {
    /// Starts the commands that have arrived, up to the first that is not about one key.
    pub(super) fn burst(&mut self, reader: &mut Reader) -> Next {
        if !self.is_admitted() || self.multi.is_open() || self.is_listening() {
            return Next::Execute;
        }
        let mut requests = reader.commands().map_while(Request::parse).fuse().peekable();
        let batch = requests.peek().and_then(|_| self.client.shared.keys.batch(self.client.namespace()));
        let Some(mut batch) = batch else { return Next::Execute };
        // Room for most replies: a session for `GET`, which has two parts, and a word for the others.
        self.pipeline
            .tail
            .reserve(reader.commands().map(|parts| if parts.len() == 2 { 768 } else { 8 }).sum());
        let mut started = 0;
        let mut group = SmallVec::<[_; PREFETCH_CALLS]>::new();
        let next = 'burst: loop {
            // The records of a group are loaded into the CPU's cache together.
            group.clear();
            group.extend(
                requests
                    .by_ref()
                    .take(PREFETCH_CALLS)
                    .map(|request| (batch.locate(request.args[1]), request)),
            );
            if group.is_empty() {
                break if started < PREFETCH_CALLS { Next::Continue } else { Next::Yield };
            }
            batch.prefetch(group.iter().map(|(key, request)| (*key, request.on_keys.access.writes)));
            for (key, request) in &group {
                if self.pipeline.conflicts(&[*key], request.on_keys.access.writes) {
                    break 'burst if started == 0 { Next::Execute } else { Next::Continue };
                }
                attempt(&self.client, &mut self.pipeline, self.version, &mut batch, *key, request);
                started += 1;
                if !self.pipeline.has_room() {
                    break 'burst Next::Continue;
                }
            }
        };
        drop((batch, group, requests));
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
        if let [key] = keys[..]
            && let Some(mut batch) = client.shared.keys.batch(client.namespace())
        {
            let request = Request { command, on_keys, args: args.into() };
            return attempt(client, &mut self.pipeline, self.version, &mut batch, key, &request);
        }
        match client.permit(command.spec().name, on_keys.role()) {
            Ok(permit) => {
                let request = Request { command, on_keys, args: args.into() };
                spawn(client, &mut self.pipeline, self.version, (permit, None), keys, &request);
            }
            Err(denied) => self.reply(command, &denied),
        }
    }
}

#[inline]
fn attempt(
    client: &Arc<Client>,
    pipeline: &mut Pipeline,
    version: Version,
    batch: &mut Batch<'_>,
    key: Key,
    request: &Request<'_>,
) {
    let Request { command, on_keys, args } = request;
    let start = pipeline.tail.len();
    let mut outcome: Answer<()> = Ok(());
    match client.permit(command.spec().name, on_keys.role()) {
        Ok(permit) => {
            let mut planner = client.planner();
            let attempted = batch.attempt(
                &permit,
                key,
                on_keys.access,
                &mut pipeline.unacknowledged,
                |opened, context| {
                    let run = || {
                        let mut transaction = Transaction::open([(args[1], opened)], context)?;
                        let ran = on_keys
                            .run(&mut transaction, args)
                            .map(|output| output.write(version, &mut pipeline.tail));
                        Ok((ran, transaction.finish_one(&mut planner)))
                    };
                    let write;
                    (outcome, write) = run().unwrap_or_else(|error| (Err(error), None));
                    write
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
    client.shared.keys.counters().redis().add_command(command.index, outcome.is_err());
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
    request: &Request<'_>,
) {
    let Request { command, on_keys, .. } = *request;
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
        // An error means that the client has gone.
        drop(done.send(out));
    };
    client.shared.env.spawn.spawn("redis.command", Box::pin(run));
    let footprint = Footprint { keys, writes: on_keys.access.writes };
    pipeline.start(&client.shared.keys, footprint, bytes, Box::pin(async { reply.await.ok() }));
}
