//! The commands that most requests of a site send, answered where they were received if they need no wait.
//!
//! Nothing is refused here but by grants and limits: a command that is malformed, or whose key is not live in memory, is
//! left unchanged to the code that knows all cases.

use bytes::Bytes;
use smallvec::SmallVec;

use super::arguments::{MILLISECONDS, Options, SECONDS, TimeForm, name_of, timeout};
use super::{Command, role_of};
use crate::coordinator::PREFETCH_CALLS;
use crate::redis::connection::{Connection, SEND_BYTES};
use crate::redis::keyspace::{Condition, KeyBurst, LocatedKey, Ttl};
use crate::redis::protocol::{Reader, Reply, Version};

const NAMES: [&str; 8] = ["GET", "SET", "EXPIRE", "SETEX", "PSETEX", "PEXPIRE", "EXPIREAT", "PEXPIREAT"];

/// What a connection does after a burst.
pub(in crate::redis) enum Next {
    /// Another one.
    Burst,
    /// Another one, after other connections have had their turn: a pipeline was answered.
    Yield,
    /// [`Connection::execute`] the next command.
    Execute,
    /// [`Connection::finish`] the next command.
    Finish,
}

impl Connection {
    /// Answers the commands that were read, up to the first one that may have to wait.
    pub(in crate::redis) fn execute_burst(&mut self, reader: &mut Reader, out: &mut Vec<u8>) -> Next {
        let is_plain = self.is_admitted() && self.queue.is_none() && self.subscriber.is_none();
        let is_known = reader.commands().next().and_then(known).is_some();
        let burst = if is_plain && is_known { self.keyspace.burst(self.database) } else { None };
        let Some(mut burst) = burst else { return Next::Execute };
        out.reserve(reader.commands().map(reply_bytes).sum());
        let (answered, next) = self.answer_all(&mut burst, reader, out);
        drop(burst);
        reader.skip(answered);
        let earlier = if matches!(next, Next::Finish) { 0 } else { self.answered_in_bursts };
        self.answered_in_bursts = PREFETCH_CALLS.min(earlier + answered);
        next
    }

    /// The records of a group of commands are loaded together. That work is lost for commands behind one that has to wait,
    /// so a group is no longer than the run of commands that needed no wait.
    fn answer_all(&self, burst: &mut KeyBurst<'_>, reader: &Reader, out: &mut Vec<u8>) -> (usize, Next) {
        let (mut commands, mut answered) = (reader.commands().map_while(known).fuse(), 0);
        let mut group = SmallVec::<[_; PREFETCH_CALLS]>::new();
        loop {
            let next = commands.by_ref().take((self.answered_in_bursts + answered).clamp(1, PREFETCH_CALLS));
            group.extend(next.map(|(name, key, rest)| (name, burst.locate(key), rest)));
            if group.is_empty() {
                return (answered, if answered < PREFETCH_CALLS { Next::Burst } else { Next::Yield });
            }
            burst.prefetch(group.iter().map(|(name, key, _)| (*key, *name != "GET")));
            for (name, key, rest) in group.drain(..) {
                let namespace = self.keyspace.namespace(self.database);
                if let Err(refused) = self.keyspace.caller().admit(name, role_of(name), namespace) {
                    Reply::from(refused).write(self.version, out);
                } else if answer(burst, name, key, rest, out).is_none() {
                    return (answered, Next::Finish);
                }
                answered += 1;
                if out.len() >= SEND_BYTES {
                    return (answered, Next::Burst);
                }
            }
        }
    }

    /// Carries out a command that a burst has admitted, so that it counts once against the client's limit.
    pub(in crate::redis) async fn finish(&mut self, parts: &[Bytes], out: &mut Vec<u8>) {
        let Some((name, parts)) = parts.split_first() else { return };
        let (shared, keyspace) = (&self.shared, &self.keyspace);
        let command = Command { shared, keyspace, database: self.database, name: &name_of(name), parts };
        command.of_admitted_data().await.unwrap_or_else(|refused| refused).write(self.version, out);
    }
}

/// The name of a command that a burst may answer, its key, and its other parts.
fn known<'a, Parts: Iterator<Item = &'a [u8]>>(mut parts: Parts) -> Option<(&'static str, &'a [u8], Parts)> {
    let (name, key) = (parts.next()?, parts.next()?);
    Some((NAMES.into_iter().find(|known| name.eq_ignore_ascii_case(known.as_bytes()))?, key, parts))
}

/// Room for the reply to most commands: a session for `GET`, which has two parts, and a word for the others.
fn reply_bytes(parts: impl ExactSizeIterator) -> usize {
    if parts.len() == 2 { 768 } else { 8 }
}

/// None: nothing has changed, and nothing was answered.
fn answer<'a>(
    burst: &mut KeyBurst<'_>,
    name: &str,
    key: LocatedKey<'_>,
    mut rest: impl ExactSizeIterator<Item = &'a [u8]>,
    out: &mut Vec<u8>,
) -> Option<()> {
    let now_ms = burst.now_ms();
    let unit = if name.starts_with('P') { MILLISECONDS } else { SECONDS };
    let reply = match (name, rest.next(), rest.len()) {
        ("GET", None, _) => return burst.get(key, |value| Reply::write_bulk(value, out)),
        ("SET", Some(value), _) => {
            let options = Options::read(name, rest, now_ms).ok()?;
            if options.returns_old || options.condition == Condition::IfAbsent {
                return None;
            }
            burst.replace(key, value, options.ttl.unwrap_or(Ttl::Longest))?;
            Reply::OK
        }
        ("SETEX" | "PSETEX", Some(time), 1) => {
            burst.replace(key, rest.next()?, timeout(name, unit, time, now_ms).ok()?)?;
            Reply::OK
        }
        ("EXPIRE" | "PEXPIRE" | "EXPIREAT" | "PEXPIREAT", Some(time), 0) => {
            let timeout_ms =
                TimeForm { is_from_now: !name.ends_with("AT"), ..unit }.read(time, now_ms).ok()?;
            burst.expire(key, u64::try_from(timeout_ms).ok().filter(|timeout_ms| *timeout_ms > 0)?)?;
            Reply::Integer(1)
        }
        _ => return None,
    };
    // These replies are the same in both versions.
    reply.write(Version::Two, out);
    Some(())
}
