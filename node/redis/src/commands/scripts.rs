//! Runs scripts inside a transaction, and implements the `SCRIPT` command.
//!
//! A script that declares all of its keys runs once. If it uses an undeclared key or lists keys, the run is
//! discarded without any effect. The missing data is then fetched, and the script runs again.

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

/// The maximum total size of the messages that one transaction's scripts may publish, in bytes.
const MESSAGE_BYTES_MAX: usize = 16 << 20;

/// Runs the commands and scripts of one transaction, and keeps the state that must survive when the
/// transaction is rerun.
pub(crate) struct Evaluation<'a> {
    client: &'a Client,
    permit: &'a Permit<'a>,
    /// The `KEYS`, `SCAN` and `DBSIZE` commands that scripts have called, with the replies that were fetched
    /// for them.
    listings: Vec<(Vec<Bytes>, Reply)>,
    missing_listing: Option<(Command, Vec<Bytes>)>,
    /// The messages that scripts have published. They are sent only after the commit.
    messages: Vec<Message>,
    message_bytes: usize,
    /// The number of scripts and script commands in the current run, which count against the rate limit.
    script_commands: u64,
    time_left: Duration,
}

/// Splits the arguments of `EVAL` or `EVALSHA` into `KEYS` and `ARGV`.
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

    /// Discards the effects of the previous run, and then runs the key commands and scripts in order. If this
    /// fails, the transaction must not be committed.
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
        // All reruns share one time budget. Only the time spent running counts against it.
        self.time_left = deadline.time_left();
        // The error only prevents the commit. The caller fetches the listing and reruns, so the client never
        // sees this error.
        if self.needs_listing() { Err(Reply::Nil) } else { replies }
    }

    fn needs_listing(&self) -> bool {
        self.missing_listing.is_some()
    }

    /// Runs the `KEYS`, `SCAN` or `DBSIZE` command whose reply the last run needed, and stores the reply.
    /// Returns `false` if no reply was missing.
    pub(super) async fn fetch_listing(&mut self) -> Answer<bool> {
        let Some((command, parts)) = self.missing_listing.take() else { return Ok(false) };
        let reply = self.client.of_database(command.spec().name, &borrowed(&parts)).await;
        self.listings.push((parts, reply.unwrap_or_else(|error| error)));
        let bytes = |(parts, reply): &(Vec<Bytes>, Reply)| {
            parts.iter().map(Bytes::len).sum::<usize>() + reply.bytes()
        };
        check_reply_bytes(self.listings.iter().map(bytes).sum()).map(|()| true)
    }

    /// Charges the last run's script commands to the rate limit, and publishes its messages if the
    /// transaction was committed.
    pub(super) fn finish(self, is_committed: bool) {
        // The permit has already counted one command.
        self.permit.caller().debit(self.script_commands.saturating_sub(1));
        for message in self.messages.into_iter().filter(|_| is_committed) {
            self.client.shared.channels.publish(message);
        }
    }

    /// Runs one key command. An error of the command is returned as `Ok` with an error reply. `Err` means
    /// that the transaction exceeded a limit.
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
        // Short arguments can create a large string, for example with `SETRANGE`, so growth beyond the
        // argument size is charged too.
        let growth = length(keys).saturating_sub(before);
        keys.charge_input(growth.saturating_sub(argument_bytes))?;
        Ok(reply)
    }

    /// Runs `EVAL` or `EVALSHA`. An error of the script is returned as `Ok` with an error reply. `Err` means
    /// that a limit was exceeded.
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
        // Check the input limit again, because the script may have caught the error of a command that
        // exceeded it.
        keys.charge_input(0)?;
        // A script that raised an error is still cached, provided that it compiles.
        if !is_hash && (!matches!(reply, Reply::Error(_)) || script::check(&text).is_ok()) {
            scripts.keep(&text);
        }
        Ok(reply)
    }

    /// Runs a command that a script has issued with `redis.call` or `redis.pcall`.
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
    /// Runs `SCRIPT LOAD`, `SCRIPT EXISTS` or `SCRIPT FLUSH`.
    pub(super) async fn of_script_cache(&self, args: Args<'_>) -> Answer {
        let scripts = &self.shared.scripts;
        let action = name_of(args[1]);
        self.permit("SCRIPT", if action == "FLUSH" { Role::App } else { Role::Read })?;
        match (action.as_ref(), &args[2..]) {
            ("LOAD", [text]) => {
                // Compiling can be slow and cannot be interrupted, so it needs a slot like running a script
                // does.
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
