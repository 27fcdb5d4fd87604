//! Runs scripts inside a transaction.
//!
//! A script runs once if it declares its keys. If it uses other keys, or lists keys, that run is dropped without any
//! effect, the missing input is fetched, and it runs again.

use std::time::Duration;

use bytes::Bytes;
use sojourn_service::access::Role;
use sojourn_service::service::Permit;

use super::arguments::{count, integer, name_of, text, wrong_count};
use super::server::stateless;
use super::{Args, Command, KeyCommand, Kind, Output, borrowed};
use crate::channels::Message;
use crate::client::Client;
use crate::error::{Answer, error};
use crate::keyspace::{Transaction, check_reply_bytes};
use crate::protocol::Reply;
use crate::script::{self, Deadline, Script, TIME_MAX};

/// The messages that the scripts of one transaction may publish, in bytes.
const MESSAGE_BYTES_MAX: usize = 16 << 20;

/// The state of one transaction's scripts across its runs.
pub(crate) struct Evaluation<'a> {
    client: &'a Client,
    permit: &'a Permit<'a>,
    /// `KEYS`, `SCAN` and `DBSIZE` commands with their replies.
    listings: Vec<(Vec<Bytes>, Reply)>,
    missing_listing: Option<(Command, Vec<Bytes>)>,
    /// `PUBLISH` commands, which take effect after the commit.
    messages: Vec<Message>,
    message_bytes: usize,
    /// The scripts of this run and their commands, for the rate limit.
    script_commands: u64,
    time_left: Duration,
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
        Self {
            client,
            permit,
            listings: Vec::new(),
            missing_listing: None,
            messages: Vec::new(),
            message_bytes: 0,
            script_commands: 0,
            time_left: TIME_MAX,
        }
    }

    /// Runs commands on keys and scripts, and forgets the effects of the previous run. After an error, nothing may be
    /// committed.
    pub(super) fn run_all(
        &mut self,
        keys: &mut Transaction<'_>,
        commands: &[(Command, Vec<&[u8]>)],
    ) -> Answer<Vec<Reply>> {
        self.missing_listing = None;
        self.messages.clear();
        self.message_bytes = 0;
        self.script_commands = 0;
        let clock = self.client.shared.env.clock.clone();
        let deadline = Deadline { at: clock.monotonic() + self.time_left, clock };
        let run = |(command, args): &(Command, Vec<&[u8]>)| {
            deadline.check().or_else(|exceeded| error(format!("ERR {exceeded}")))?;
            keys.charged(|keys| match &command.kind {
                Kind::Keys(on_keys) => self.on_keys(keys, on_keys, args),
                _ => self.eval(keys, *command, args, &deadline),
            })
        };
        let replies = commands.iter().map(run).collect();
        self.time_left = deadline.time_left();
        if self.needs_listing() { Err(Reply::Nil) } else { replies }
    }

    fn needs_listing(&self) -> bool {
        self.missing_listing.is_some()
    }

    /// Returns whether the last run lacked a listing.
    pub(super) async fn fetch_listing(&mut self) -> Answer<bool> {
        let Some((command, parts)) = self.missing_listing.take() else { return Ok(false) };
        let reply = self.client.of_database(command.spec().name, &borrowed(&parts)).await;
        self.listings.push((parts, reply.unwrap_or_else(|error| error)));
        let bytes = |(parts, reply): &(Vec<Bytes>, Reply)| {
            parts.iter().map(Bytes::len).sum::<usize>() + reply.bytes()
        };
        check_reply_bytes(self.listings.iter().map(bytes).sum()).map(|()| true)
    }

    /// Applies what the last run leaves to do.
    pub(super) fn finish(self, is_committed: bool) {
        // The permit has counted the first.
        self.permit.caller().debit(self.script_commands.saturating_sub(1));
        for message in self.messages.into_iter().filter(|_| is_committed) {
            self.client.shared.channels.publish(message);
        }
    }

    /// The command's own errors are replies. An error is an exceeded limit of the transaction.
    fn on_keys(&self, keys: &mut Transaction<'_>, on_keys: &KeyCommand, args: Args<'_>) -> Answer {
        if let Err(denied) = self.permit.require(on_keys.role()) {
            return Ok(denied.into());
        }
        let length =
            |keys: &mut Transaction<'_>| keys.key(args[1]).string().ok().flatten().map_or(0, <[u8]>::len);
        let argument_bytes = args.iter().map(|part| part.len() + size_of::<Bytes>()).sum();
        keys.charge_input(argument_bytes)?;
        let before = length(keys);
        let reply = on_keys.run(keys, args).map_or_else(|error| error, Output::into_reply);
        let growth = length(keys).saturating_sub(before);
        keys.charge_input(growth.saturating_sub(argument_bytes))?;
        Ok(reply)
    }

    /// The script's own errors are replies. An error is an exceeded limit.
    fn eval(
        &mut self,
        keys: &mut Transaction<'_>,
        command: Command,
        args: Args<'_>,
        deadline: &Deadline,
    ) -> Answer {
        let scripts = &self.client.shared.scripts;
        let is_hash = command.name == "evalsha";
        let unknown = || Reply::Error("NOSCRIPT No matching script. Please use EVAL.".to_owned());
        if is_hash && args[1].len() != 40 {
            return Ok(unknown());
        }
        let (names, arguments) = match declared_keys(args) {
            Ok(parts) => parts,
            Err(invalid) => return Ok(invalid),
        };
        let text = if is_hash { scripts.get(args[1]) } else { Some(Bytes::copy_from_slice(args[1])) };
        let Some(text) = text else { return Ok(unknown()) };
        let script = Script { text: &text, keys: names, arguments };
        self.script_commands += 1;
        let mut call = |args: &[&[u8]]| self.call(keys, args).unwrap_or_else(|error| error);
        let reply = script::run(&script, deadline, &mut call)?;
        // The script may have caught the error of a command that exceeded the limit.
        keys.charge_input(0)?;
        if !is_hash && (!matches!(reply, Reply::Error(_)) || script::check(&text).is_ok()) {
            scripts.keep(&text);
        }
        Ok(reply)
    }

    /// `redis.call`.
    fn call(&mut self, keys: &mut Transaction<'_>, args: Args<'_>) -> Answer {
        self.script_commands += 1;
        let command = match Command::parse(args) {
            Ok(command) => command,
            Err(_) if args.first().is_some_and(|name| Command::find(name).is_some()) => {
                return error("ERR Wrong number of args calling Redis command from script");
            }
            Err(_) => return error("ERR Unknown Redis command called from script"),
        };
        let owned = || args.iter().map(|part| Bytes::copy_from_slice(part)).collect::<Vec<_>>();
        match (&command.kind, command.name) {
            (Kind::Keys(on_keys), _) => self.on_keys(keys, on_keys, args),
            (_, "publish") => {
                let message =
                    self.client.message(Bytes::copy_from_slice(args[1]), Bytes::copy_from_slice(args[2]))?;
                self.permit.caller().require("PUBLISH", Role::App, &message.namespace)?;
                if self.message_bytes + message.bytes() > MESSAGE_BYTES_MAX {
                    return error(format!("ERR a script may publish at most {MESSAGE_BYTES_MAX} bytes"));
                }
                self.message_bytes += message.bytes();
                let receivers = self.client.shared.channels.receivers(&message);
                self.messages.push(message);
                Ok(count(receivers))
            }
            (_, "pubsub") => self.client.of_channels(command, &owned()[1..]),
            (_, "keys" | "scan" | "dbsize") => match self.listings.iter().find(|(parts, _)| parts == args) {
                Some((_, reply)) => Ok(reply.clone()),
                None => {
                    self.missing_listing.get_or_insert_with(|| (command, owned()));
                    error("ERR the script will be rerun once the result of this command is available")
                }
            },
            (_, name) => stateless(name, &owned()[1..], keys.now_ms())
                .unwrap_or_else(|| error("ERR This Redis command is not allowed from script")),
        }
    }
}

impl Client {
    /// `SCRIPT`.
    pub(super) async fn of_script_cache(&self, args: Args<'_>) -> Answer {
        let scripts = &self.shared.scripts;
        let action = name_of(args[1]);
        self.permit("SCRIPT", if action == "FLUSH" { Role::App } else { Role::Read })?;
        match (action.as_ref(), &args[2..]) {
            ("LOAD", [text]) => {
                let _slot = self.shared.script_slots.acquire(self.user()).await?;
                let mut checked = Ok(());
                self.shared.env.spawn.compute(&mut || checked = script::check(text));
                checked?;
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
