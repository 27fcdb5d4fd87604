//! Divides a `MULTI` block into the parts that commit atomically. Nearly every block has only one.
//!
//! A transaction covers the keys of one database, and a flush is no write to keys. A part therefore ends with a flush, or before
//! a command on another database's keys. Its other commands, such as `SELECT` and `PUBLISH`, run in order after its commit.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::arguments::{parse_database, uppercase_keyword};
use super::database::are_valid_flush_options;
use super::{CommandKind, QueuedCommand, args_as_byte_slices};
use crate::script::sha1_hex;

pub(crate) struct BlockPart<'a> {
    /// Each command, and whether it runs in the transaction.
    pub(crate) commands: Vec<(&'a QueuedCommand, bool)>,
    /// The database of the transaction.
    pub(crate) database: u32,
}

impl<'a> BlockPart<'a> {
    /// Returns the first part of `block`, which starts with the database `selected`.
    pub(crate) fn first(block: &'a [QueuedCommand], mut selected: u32) -> Self {
        let initial = selected;
        let mut database = None;
        let mut commands: Vec<(&QueuedCommand, bool)> = Vec::with_capacity(block.len());
        let mut listings: Vec<(usize, u32)> = Vec::new();
        for queued @ (command, parts) in block {
            let uses_keys = matches!(command.kind, CommandKind::KeyCommand(_) | CommandKind::Eval);
            if uses_keys {
                if *database.get_or_insert(selected) != selected {
                    break;
                }
                // After the commit, these would show the writes that follow them.
                for (position, listed) in listings.drain(..) {
                    commands[position].1 = listed == selected;
                }
            }
            commands.push((queued, uses_keys));
            match command.name {
                "select" => selected = parse_database(&parts[1]).unwrap_or(selected),
                "keys" | "scan" | "dbsize" => listings.push((commands.len() - 1, selected)),
                "flushdb" | "flushall" => break,
                _ => {}
            }
        }
        Self { commands, database: database.unwrap_or(initial) }
    }

    pub(crate) fn transaction_commands(&self) -> impl Iterator<Item = &'a QueuedCommand> {
        self.commands.iter().filter_map(|(command, is_in_transaction)| is_in_transaction.then_some(*command))
    }
}

/// Makes each `EVALSHA` of a block see the `SCRIPT LOAD` and `SCRIPT FLUSH` before it, although those run after the commit.
pub(crate) fn resolve_script_hashes(block: &mut [QueuedCommand]) {
    let Some(first) = block.iter().position(|(command, _)| command.name == "script") else { return };
    let mut sources = BTreeMap::new();
    let mut is_flushed = false;
    for (command, parts) in &mut block[first..] {
        let action =
            parts.get(1).filter(|_| command.name == "script").map(|it| uppercase_keyword(it).into_owned());
        match (command.name, action.as_deref()) {
            (_, Some("LOAD")) if parts.len() == 3 => {
                sources.insert(sha1_hex(&parts[2]).into_bytes(), parts[2].clone());
            }
            (_, Some("FLUSH")) if are_valid_flush_options(&args_as_byte_slices(&parts[2..])) => {
                sources.clear();
                is_flushed = true;
            }
            ("eval" | "eval_ro", _) => {
                sources.insert(sha1_hex(&parts[1]).into_bytes(), parts[1].clone());
            }
            ("evalsha" | "evalsha_ro", _) => match sources.get(&parts[1].to_ascii_lowercase()) {
                Some(source) => {
                    parts[0] = Bytes::from_static(b"eval");
                    parts[1] = source.clone();
                }
                // No script has this hash.
                None if is_flushed => parts[1] = Bytes::new(),
                None => {}
            },
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::Command;

    /// Returns the database of the first part, and its commands with those of the transaction in uppercase.
    fn first_part(block: &str) -> (u32, String) {
        let parse = |line: &str| {
            let parts: Vec<Bytes> = line.split(' ').map(|it| Bytes::from(it.to_owned())).collect();
            (Command::parse(&args_as_byte_slices(&parts)).unwrap(), parts)
        };
        let block: Vec<_> = block.split(", ").map(parse).collect();
        let part = BlockPart::first(&block, 3);
        let show = |((command, _), is_in_transaction): &(&QueuedCommand, bool)| match is_in_transaction {
            true => command.name.to_uppercase(),
            false => command.name.to_owned(),
        };
        (part.database, part.commands.iter().map(show).collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn only_a_flush_or_another_databases_key_ends_a_part() {
        for (block, database, part) in [
            (
                "set a 1, info, script load x, select 3, select 99, del b",
                3,
                "SET info script select select DEL",
            ),
            (
                "select 1, set a 1, select 2, dbsize, select 1, del b",
                1,
                "select SET select dbsize select DEL",
            ),
            ("dbsize, set a 1, keys *, del b, scan 0", 3, "DBSIZE SET KEYS DEL scan"),
            ("set a 1, dbsize, select 2, del b", 3, "SET dbsize select"),
            ("set a 1, flushdb, del b", 3, "SET flushdb"),
            ("select 1, dbsize", 3, "select dbsize"),
        ] {
            assert_eq!(first_part(block), (database, part.to_owned()), "{block}");
        }
    }
}
