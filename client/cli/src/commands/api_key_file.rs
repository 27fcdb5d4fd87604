//! The `sojourn api-key` command on a keys file.

use std::path::Path;

use serde_json::{Value, json};
use sojourn_node::access::ApiKeyEntry;
use sojourn_toolkit::api_keys;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::{Output, Table};

use crate::args::ApiKeyCommand;
use crate::time_format::format_datetime;

/// Returns whether the command has no option that only a cluster supports.
pub(super) fn supports(command: &ApiKeyCommand) -> bool {
    match command {
        ApiKeyCommand::Create { expires_in, change, .. } => expires_in.is_none() && change.wait.is_empty(),
        ApiKeyCommand::List { .. } => true,
        ApiKeyCommand::Revoke { force, change, .. } => !force && change.wait.is_empty(),
    }
}

/// Edits or lists the keys file.
pub(super) fn run(path: &Path, command: &ApiKeyCommand, output: &Output) -> Result<(), CliError> {
    if !supports(command) {
        return Err(CliError::Usage(
            "--expires-in, --force and --wait cannot be used with --file".to_owned(),
        ));
    }
    let reminder = format!("each node applies this within 5 seconds of receiving {}", path.display());
    match command {
        ApiKeyCommand::Create { client, .. } => {
            let (entry, key) = api_keys::create(path, client)?;
            output.print_line(&key);
            output.print_note(format!(
                "created key {} for client {client}; it cannot be shown again",
                entry.id
            ));
            output.print_note(reminder);
            let mut created = to_json(&entry);
            created["key"] = key.into();
            output.print_json(&created);
        }
        ApiKeyCommand::List { .. } => {
            let keys = api_keys::read(path)?.keys;
            let mut table = Table::new(["ID", "CLIENT", "CREATED"]);
            for key in &keys {
                table.add_row([key.id.clone(), key.client.clone(), format_datetime(key.created_at_ms)]);
            }
            output.print_table(&table);
            output.print_json(&json!({ "keys": keys.iter().map(to_json).collect::<Vec<_>>() }));
        }
        ApiKeyCommand::Revoke { id, .. } => {
            let entry = api_keys::revoke(path, id)?;
            output.print_line(format!("revoked key {} of client {}", entry.id, entry.client));
            output.print_note(reminder);
            output.print_json(&to_json(&entry));
        }
    }
    Ok(())
}

pub(super) fn to_json(entry: &ApiKeyEntry) -> Value {
    json!({ "id": entry.id, "client": entry.client, "created_at_ms": entry.created_at_ms })
}
