//! The `COMMAND` command, which describes the supported commands to clients.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use bytes::Bytes;

use super::arguments::{count_to_reply, escape_for_error_message, uppercase_keyword};
use super::table::{COMMANDS, Command, CommandKind, CommandSpec, KeyPositions};
use crate::error::{CommandResult, fail_with_reply};
use crate::protocol::Reply;

/// Runs the Redis command `COMMAND`, which describes the supported commands. `arguments` starts with the
/// subcommand, if there is one.
pub(crate) fn run_command_introspection(arguments: &[Bytes]) -> CommandResult {
    let describe_all = || Reply::Array(COMMANDS.iter().map(describe_command).collect());
    let Some((action, names)) = arguments.split_first() else { return Ok(describe_all()) };
    match (uppercase_keyword(action).as_ref(), names) {
        ("COUNT", []) => Ok(count_to_reply(COMMANDS.len())),
        ("LIST", []) => Ok(Reply::Array(COMMANDS.iter().map(|spec| Reply::bulk(spec.name)).collect())),
        ("INFO", []) => Ok(describe_all()),
        ("INFO", _) => {
            let found = names.iter().map(|name| Command::find_by_name(name));
            Ok(Reply::Array(
                found
                    .map(|command| command.map_or(Reply::Nil, |command| describe_command(&command)))
                    .collect(),
            ))
        }
        ("DOCS", _) => Ok(Reply::Map(Vec::new())),
        _ => fail_with_reply(format!(
            "ERR unknown subcommand '{}' for COMMAND",
            escape_for_error_message(action)
        )),
    }
}

fn describe_command(spec: &CommandSpec) -> Reply {
    let flag = match &spec.kind {
        CommandKind::KeyCommand(command) => Some(if command.access.may_write { "write" } else { "readonly" }),
        CommandKind::Eval => Some("movablekeys"),
        CommandKind::PubSub | CommandKind::Subscription => Some("pubsub"),
        _ => None,
    };
    let first_last_and_step = match &spec.kind {
        CommandKind::KeyCommand(command) => match command.key_positions {
            KeyPositions::FirstArgument => [1, 1, 1],
            KeyPositions::AllArguments if spec.arity > 0 => [1, i64::from(spec.arity) - 1, 1],
            KeyPositions::AllArguments => [1, -1, 1],
            KeyPositions::KeyValuePairs => [1, -1, 2],
        },
        _ if spec.name == "watch" => [1, -1, 1],
        _ => [0, 0, 0],
    };
    let mut fields = vec![
        Reply::bulk(spec.name),
        Reply::Integer(spec.arity.into()),
        Reply::Set(flag.map(Reply::simple_string).into_iter().collect()),
    ];
    fields.extend(first_last_and_step.map(Reply::Integer));
    // The remaining four fields are empty: ACL categories, tips, key specifications and subcommands.
    fields.extend(std::iter::repeat_n(Reply::Set(Vec::new()), 4));
    Reply::Array(fields)
}
