//! Runs scripts inside a transaction.
//!
//! A script runs once if it declares its keys. If it uses other keys, or lists keys, that run is dropped without any
//! effect, the missing input is fetched, and it runs again.

use bytes::Bytes;

use super::arguments::{count, integer, name_of, text, wrong_count};
use super::server::stateless;
use super::{Args, Command, Kind, Output, borrowed};
use crate::access::Role;
use crate::redis::client::Client;
use crate::redis::error::{Answer, error};
use crate::redis::keyspace::Transaction;
use crate::redis::protocol::Reply;
use crate::redis::script::{self, Script};
use crate::service::Permit;

/// The messages that the scripts of one transaction may publish, in bytes.
const MESSAGE_BYTES_MAX: usize = 16 << 20;

/// The state of one transaction's scripts across its runs.
pub(in crate::redis) struct Evaluation<'a> {
    client: &'a Client,
    permit: &'a Permit<'a>,
    /// `KEYS`, `SCAN` and `DBSIZE` commands with their replies.
    listings: Vec<(Vec<Bytes>, Reply)>,
    missing_listing: Option<(Command, Vec<Bytes>)>,
    /// `PUBLISH` commands, which take effect after the commit.
    messages: Vec<[Bytes; 2]>,
}

/// The keys and the other arguments of `EVAL` or `EVALSHA`.
pub(super) fn declared_keys(args: Args<'_>) -> Answer<(Args<'_>, Args<'_>)> {
    let Ok(count) = usize::try_from(integer(args[2])?) else {
        return error("ERR Number of keys can't be negative");
    };
    args[3..]
        .split_at_checked(count)
        .map_or_else(|| error("ERR Number of keys can't be greater than number of args"), Ok)
}

impl<'a> Evaluation<'a> {
    pub(super) fn new(client: &'a Client, permit: &'a Permit<'a>) -> Self {
        Self { client, permit, listings: Vec::new(), missing_listing: None, messages: Vec::new() }
    }

    /// Forgets the effects of a run that did not count.
    pub(super) fn restart(&mut self) {
        self.missing_listing = None;
        self.messages.clear();
    }

    pub(super) fn needs_listing(&self) -> bool {
        self.missing_listing.is_some()
    }

    /// Returns whether the last run lacked a listing.
    pub(super) async fn fetch_listing(&mut self) -> bool {
        let Some((command, parts)) = self.missing_listing.take() else { return false };
        let reply = self.client.of_database(command.spec().name, &borrowed(&parts)).await;
        self.listings.push((parts, reply.unwrap_or_else(|error| error)));
        true
    }

    pub(super) fn publish(self) {
        for [channel, message] in &self.messages {
            self.client.shared.channels.publish(channel, message);
        }
    }

    /// Runs a command on keys, or a script.
    pub(super) fn run(&mut self, keys: &mut Transaction<'_>, command: Command, args: Args<'_>) -> Reply {
        let outcome = match &command.kind {
            Kind::Keys(on_keys) => match self.permit.require(on_keys.role()) {
                Ok(()) => on_keys.run(keys, args).map(Output::into_reply),
                Err(denied) => Err(denied.into()),
            },
            _ => self.eval(keys, command, args),
        };
        outcome.unwrap_or_else(|error| error)
    }

    fn eval(&mut self, keys: &mut Transaction<'_>, command: Command, args: Args<'_>) -> Answer {
        const UNKNOWN: &str = "NOSCRIPT No matching script. Please use EVAL.";
        let scripts = &self.client.shared.scripts;
        let is_hash = command.name == "evalsha";
        if is_hash && args[1].len() != 40 {
            return error(UNKNOWN);
        }
        let (names, arguments) = declared_keys(args)?;
        let text = if is_hash { scripts.get(args[1]) } else { Some(Bytes::copy_from_slice(args[1])) };
        let Some(text) = text else { return error(UNKNOWN) };
        let script = Script { text: &text, keys: names, arguments };
        let reply = script::run(&script, &mut |args| self.call(keys, args).unwrap_or_else(|error| error));
        if !is_hash && (!matches!(reply, Reply::Error(_)) || script::check(&text).is_ok()) {
            scripts.keep(&text);
        }
        Ok(reply)
    }

    /// `redis.call`.
    fn call(&mut self, keys: &mut Transaction<'_>, args: Args<'_>) -> Answer {
        let command = match Command::parse(args) {
            Ok(command) => command,
            Err(_) if args.first().is_some_and(|name| Command::find(name).is_some()) => {
                return error("ERR Wrong number of args calling Redis command from script");
            }
            Err(_) => return error("ERR Unknown Redis command called from script"),
        };
        let owned = || args.iter().map(|part| Bytes::copy_from_slice(part)).collect::<Vec<_>>();
        match (&command.kind, command.name) {
            (Kind::Keys(_), _) => Ok(self.run(keys, command, args)),
            (_, "publish") => {
                self.permit.require(Role::App)?;
                let message = [args[1], args[2]].map(Bytes::copy_from_slice);
                if self.messages.iter().chain([&message]).flatten().map(Bytes::len).sum::<usize>()
                    > MESSAGE_BYTES_MAX
                {
                    return error(format!("ERR a script may publish at most {MESSAGE_BYTES_MAX} bytes"));
                }
                let receivers = self.client.shared.channels.receivers(&message[0]);
                self.messages.push(message);
                Ok(count(receivers))
            }
            (_, "pubsub") => self.client.of_channels(command, &owned()[1..]),
            (_, "keys" | "scan" | "dbsize") => match self.listings.iter().find(|(parts, _)| parts == args) {
                Some((_, reply)) => Ok(reply.clone()),
                None => {
                    self.missing_listing.get_or_insert_with(|| (command, owned()));
                    error("ERR the script will run again with this listing")
                }
            },
            (_, name) => stateless(name, &owned()[1..], keys.now_ms())
                .unwrap_or_else(|| error("ERR This Redis command is not allowed from script")),
        }
    }
}

impl Client {
    /// `SCRIPT`.
    pub(super) fn of_script_cache(&self, args: Args<'_>) -> Answer {
        let scripts = &self.shared.scripts;
        let action = name_of(args[1]);
        self.permit("SCRIPT", if action == "FLUSH" { Role::App } else { Role::Read })?;
        match (action.as_ref(), &args[2..]) {
            ("LOAD", [text]) => {
                script::check(text)?;
                Ok(Reply::bulk(scripts.keep(&Bytes::copy_from_slice(text))))
            }
            ("EXISTS", hashes @ [_, ..]) => Ok(Reply::Array(
                hashes.iter().map(|hash| Reply::Integer(scripts.get(hash).is_some().into())).collect(),
            )),
            ("FLUSH", options) if !super::database::is_flush_mode(options) => {
                error("ERR SCRIPT FLUSH only support SYNC|ASYNC option")
            }
            ("FLUSH", _) => {
                scripts.forget();
                Ok(Reply::OK)
            }
            ("LOAD" | "EXISTS", _) => wrong_count(&format!("script|{}", action.to_lowercase())),
            _ => error(format!("ERR unknown subcommand '{}'. Try SCRIPT HELP.", text(args[1]))),
        }
    }
}
