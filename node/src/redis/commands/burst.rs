//! The commands that most requests of a site send, answered where they were received if they need no wait.
//!
//! Nothing is refused here but by grants and limits: a command that is malformed, or whose key is not live in memory, is
//! left unchanged to the code that knows all cases.

use bytes::Bytes;

use super::arguments::{MILLISECONDS, Options, SECONDS, TimeForm, name_of, timeout};
use super::{Command, role_of};
use crate::redis::connection::{Connection, SEND_BYTES};
use crate::redis::keyspace::{Condition, KeyBurst, LocatedKey, Ttl};
use crate::redis::protocol::{Reader, Reply, Version};

const NAMES: [&str; 8] = ["GET", "SET", "EXPIRE", "SETEX", "PSETEX", "PEXPIRE", "EXPIREAT", "PEXPIREAT"];
/// Room for the replies of most bursts.
const REPLY_BYTES: usize = 12 << 10;

/// What a connection does after a burst.
pub(in crate::redis) enum Next {
    /// Another one.
    Burst,
    /// [`Connection::execute`] the next command.
    Execute,
    /// [`Connection::finish`] the next command.
    Finish,
}

impl Connection {
    /// Answers the commands that were read, up to the first one that may have to wait.
    pub(in crate::redis) fn execute_burst(&self, reader: &mut Reader, out: &mut Vec<u8>) -> Next {
        let is_plain = self.is_admitted() && self.queue.is_none() && self.subscriber.is_none();
        let is_known = reader.commands().next().and_then(known).is_some();
        let Some(mut burst) = (is_plain && is_known).then(|| self.keyspace.burst(self.database)).flatten()
        else {
            return Next::Execute;
        };
        out.reserve(REPLY_BYTES);
        let (answered, next) = self.answer_all(&mut burst, reader, out);
        reader.skip(answered);
        next
    }

    /// While one command is answered, the CPU loads the record of the next one, and the slot of the one after that.
    fn answer_all(&self, burst: &mut KeyBurst<'_>, reader: &Reader, out: &mut Vec<u8>) -> (usize, Next) {
        let mut commands = reader.commands().map_while(known).fuse();
        let mut locate =
            |burst: &KeyBurst<'_>| commands.next().map(|(name, key, rest)| (name, burst.locate(key), rest));
        let prefetch = |burst: &KeyBurst<'_>, command: &Option<(&str, LocatedKey<'_>, _)>| {
            command.iter().for_each(|(name, key, _)| burst.prefetch(*key, *name != "GET"));
        };
        let (mut first, mut second, mut answered) = (locate(burst), locate(burst), 0);
        prefetch(burst, &first);
        while let Some((name, key, rest)) = first.filter(|_| out.len() < SEND_BYTES) {
            prefetch(burst, &second);
            (first, second) = (second, locate(burst));
            let namespace = self.keyspace.namespace(self.database);
            if let Err(refused) = self.keyspace.caller().admit(name, role_of(name), namespace) {
                Reply::from(refused).write(self.version, out);
            } else if answer(burst, name, key, rest, out).is_none() {
                return (answered, Next::Finish);
            }
            answered += 1;
        }
        (answered, Next::Burst)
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
