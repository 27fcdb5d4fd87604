//! What each command does.

mod arguments;
mod burst;
mod channels;
mod hashes;
mod keys;
mod lists;
mod scripts;
mod server;
mod sets;
mod strings;

use bytes::Bytes;

pub(super) use burst::Next;

use self::arguments::{name_of, text};
use super::connection::{Connection, Shared};
use super::error::{Answer, error};
use super::keyspace::{Key, Keyspace};
use super::protocol::Reply;
use crate::access::Role;

/// Commands that need no login and are not queued.
const BEFORE_LOGIN: [&str; 4] = ["AUTH", "HELLO", "QUIT", "RESET"];

/// Commands of one transaction. Their replies are made before the first is sent.
const QUEUE_COMMANDS_MAX: usize = 256;
const QUEUE_BYTES_MAX: usize = 8 << 20;

/// Commands since `MULTI`.
#[derive(Default)]
pub(super) struct Queue {
    commands: Vec<Vec<Bytes>>,
    bytes: usize,
    is_refused: bool,
}

impl Queue {
    fn add(&mut self, parts: Vec<Bytes>) -> Reply {
        self.bytes += parts.iter().map(Bytes::len).sum::<usize>();
        if self.commands.len() >= QUEUE_COMMANDS_MAX || self.bytes > QUEUE_BYTES_MAX {
            (self.is_refused, self.commands) = (true, Vec::new());
            let limits = format!("{QUEUE_COMMANDS_MAX} commands and {QUEUE_BYTES_MAX} bytes");
            return Reply::Error(format!("ERR a transaction has at most {limits}"));
        }
        self.commands.push(parts);
        Reply::word("QUEUED")
    }
}

/// A command of a client or a script, with its name in capitals.
#[derive(Clone, Copy)]
struct Command<'a> {
    shared: &'a Shared,
    keyspace: &'a Keyspace,
    database: u32,
    name: &'a str,
    parts: &'a [Bytes],
}

impl Connection {
    /// Carries out one command. There is one reply, or more if it is about several channels.
    pub(super) async fn execute(&mut self, parts: &[Bytes], out: &mut Vec<u8>) {
        let Some((name, rest)) = parts.split_first() else { return Reply::Nil.write(self.version, out) };
        let name = name_of(name);
        if !self.is_admitted() && !BEFORE_LOGIN.contains(&name.as_ref()) {
            return Reply::Error("NOAUTH Authentication required.".to_owned()).write(self.version, out);
        }
        match self.of_subscriptions(&name, rest) {
            Some(replies) => replies.iter().for_each(|reply| reply.write(self.version, out)),
            None => self.execute_or_queue(&name, parts).await.write(self.version, out),
        }
    }

    async fn execute_or_queue(&mut self, name: &str, parts: &[Bytes]) -> Reply {
        match (name, &mut self.queue) {
            ("MULTI", Some(_)) => Reply::Error("ERR MULTI calls can not be nested".to_owned()),
            ("MULTI", queue) => {
                *queue = Some(Queue::default());
                Reply::OK
            }
            ("EXEC", queue) => match queue.take() {
                Some(queue) if queue.is_refused => {
                    Reply::Error("EXECABORT Transaction discarded because of previous errors.".to_owned())
                }
                Some(queue) => self.execute_all(queue.commands).await,
                None => Reply::Error("ERR EXEC without MULTI".to_owned()),
            },
            ("DISCARD", queue) => match queue.take() {
                Some(_) => Reply::OK,
                None => Reply::Error("ERR DISCARD without MULTI".to_owned()),
            },
            (_, Some(queue)) => queue.add(parts.to_vec()),
            _ => {
                let rest = parts.get(1..).unwrap_or_default();
                self.run(name, rest).await.unwrap_or_else(|refused| refused)
            }
        }
    }

    /// One command after the other. Others may be carried out between them: no session library relies on more.
    async fn execute_all(&mut self, commands: Vec<Vec<Bytes>>) -> Reply {
        let mut replies = Vec::with_capacity(commands.len());
        for parts in commands {
            let Some((name, rest)) = parts.split_first() else { continue };
            let reply = self.run(&name_of(name), rest).await;
            replies.push(reply.unwrap_or_else(|refused| refused));
        }
        Reply::Array(replies)
    }

    async fn run(&mut self, name: &str, parts: &[Bytes]) -> Answer {
        if let Some(answer) = self.of_connection(name, parts) {
            return answer;
        }
        let (shared, keyspace) = (&self.shared, &self.keyspace);
        let command = Command { shared, keyspace, database: self.database, name, parts };
        match name {
            "EVAL" | "EVALSHA" | "SCRIPT" => Box::pin(command.of_scripts()).await,
            _ => command.of_data().await,
        }
    }
}

/// The grant that a command needs in the namespace of its database.
fn role_of(name: &str) -> Role {
    match name {
        "GET" | "MGET" | "STRLEN" | "GETRANGE" | "HGET" | "HMGET" | "HGETALL" | "HKEYS" | "HVALS"
        | "HLEN" | "HEXISTS" | "SMEMBERS" | "SISMEMBER" | "SCARD" | "EXISTS" | "TTL" | "PTTL" | "TYPE" => {
            Role::Read
        }
        // Whoever has the name of a session's key has the session.
        "SCAN" | "KEYS" => Role::Export,
        "FLUSHDB" | "FLUSHALL" => Role::Admin,
        _ => Role::App,
    }
}

impl Command<'_> {
    /// A command about keys or messages. Scripts may call these.
    async fn of_data(&self) -> Answer {
        self.keyspace.caller().admit(
            self.name,
            role_of(self.name),
            self.keyspace.namespace(self.database),
        )?;
        self.of_admitted_data().await
    }

    /// The same once the client's grants and limit have admitted it.
    async fn of_admitted_data(&self) -> Answer {
        match self.name {
            "GET" | "SET" | "SETEX" | "PSETEX" | "SETNX" | "GETSET" | "GETDEL" | "GETEX" | "MGET"
            | "MSET" | "MSETNX" | "STRLEN" | "APPEND" | "GETRANGE" | "INCR" | "DECR" | "INCRBY"
            | "DECRBY" => self.of_strings().await,
            "HSET" | "HMSET" | "HSETNX" | "HGET" | "HMGET" | "HGETALL" | "HDEL" | "HKEYS" | "HVALS"
            | "HLEN" | "HEXISTS" => self.of_hashes().await,
            "SADD" | "SREM" | "SMEMBERS" | "SISMEMBER" | "SCARD" => self.of_sets().await,
            "DEL" | "UNLINK" | "EXISTS" | "EXPIRE" | "PEXPIRE" | "EXPIREAT" | "PEXPIREAT" | "PERSIST"
            | "TTL" | "PTTL" | "TYPE" | "RENAME" | "TOUCH" | "FLUSHDB" | "FLUSHALL" => self.of_keys().await,
            "SCAN" | "KEYS" => self.of_lists().await,
            "PUBLISH" | "PUBSUB" => self.of_channels(),
            name => error(format!("ERR unknown command '{}'", text(name.as_bytes()))),
        }
    }

    fn key(&self, name: &Bytes) -> Key {
        self.keyspace.key(self.database, name)
    }

    /// There are too few parts, or too many.
    fn wrong_count(&self) -> Answer {
        error(format!("ERR wrong number of arguments for '{}' command", self.name.to_lowercase()))
    }
}
