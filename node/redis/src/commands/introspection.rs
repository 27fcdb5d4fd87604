//! The `COMMAND` command, which describes the supported commands to clients.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use bytes::Bytes;

use super::arguments::{count, name_of, text};
use super::table::{COMMANDS, Command, KeyPositions, Kind, Spec};
use crate::error::{Answer, error};
use crate::protocol::Reply;

pub(super) fn command(arguments: &[Bytes]) -> Answer {
    let all = || Reply::Array(COMMANDS.iter().map(describe).collect());
    let Some((action, names)) = arguments.split_first() else { return Ok(all()) };
    match (name_of(action).as_ref(), names) {
        ("COUNT", []) => Ok(count(COMMANDS.len())),
        ("LIST", []) => Ok(Reply::Array(COMMANDS.iter().map(|spec| Reply::bulk(spec.name)).collect())),
        ("INFO", []) => Ok(all()),
        ("INFO", _) => {
            let found = names.iter().map(|name| Command::find(name));
            Ok(Reply::Array(
                found.map(|command| command.map_or(Reply::Nil, |command| describe(&command))).collect(),
            ))
        }
        ("DOCS", _) => Ok(Reply::Map(Vec::new())),
        _ => error(format!("ERR unknown subcommand '{}' for COMMAND", text(action))),
    }
}

fn describe(spec: &Spec) -> Reply {
    let flag = match &spec.kind {
        Kind::Keys(command) => Some(if command.access.writes { "write" } else { "readonly" }),
        Kind::Eval => Some("movablekeys"),
        Kind::Channels | Kind::Subscription => Some("pubsub"),
        _ => None,
    };
    let first_last_and_step = match &spec.kind {
        Kind::Keys(command) => match command.positions {
            KeyPositions::First => [1, 1, 1],
            KeyPositions::All if spec.arity > 0 => [1, i64::from(spec.arity) - 1, 1],
            KeyPositions::All => [1, -1, 1],
            KeyPositions::Pairs => [1, -1, 2],
        },
        _ if spec.name == "watch" => [1, -1, 1],
        _ => [0, 0, 0],
    };
    let mut fields = vec![
        Reply::bulk(spec.name),
        Reply::Integer(spec.arity.into()),
        Reply::Set(flag.map(Reply::word).into_iter().collect()),
    ];
    fields.extend(first_last_and_step.map(Reply::Integer));
    // The remaining four fields are empty: ACL categories, tips, key specifications and subcommands.
    fields.extend(std::iter::repeat_n(Reply::Set(Vec::new()), 4));
    Reply::Array(fields)
}
