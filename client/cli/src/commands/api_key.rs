//! The `sojourn api-key` command, which creates, lists and revokes API keys.

use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use sojourn_node::access::ApiKeyEntry;
use sojourn_toolkit::api_keys::{self, LOCAL_KEYS_FILE_NAME};
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::{Output, Table};

use crate::args::{ApiKeyArgs, ApiKeyCommand};
use crate::time_format::format_datetime;

/// Edits or lists the keys file. `data_dir` is the directory of the local cluster.
pub(crate) fn run(data_dir: &Path, args: ApiKeyArgs, output: &Output) -> Result<(), CliError> {
    let path = args.file.map_or_else(|| local_keys_file(data_dir), Ok)?;
    let reminder = format!("each node applies this within 5 seconds of receiving {}", path.display());
    match args.command {
        ApiKeyCommand::Create { client } => {
            let (entry, key) = api_keys::create(&path, &client)?;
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
        ApiKeyCommand::List => {
            let keys = api_keys::read(&path)?.keys;
            let mut table = Table::new(["ID", "CLIENT", "CREATED"]);
            for key in &keys {
                table.add_row([key.id.clone(), key.client.clone(), format_datetime(key.created_at_ms)]);
            }
            output.print_table(&table);
            output.print_json(&json!({ "keys": keys.iter().map(to_json).collect::<Vec<_>>() }));
        }
        ApiKeyCommand::Revoke { id } => {
            let entry = api_keys::revoke(&path, &id)?;
            output.print_line(format!("revoked key {} of client {}", entry.id, entry.client));
            output.print_note(reminder);
            output.print_json(&to_json(&entry));
        }
    }
    Ok(())
}

fn local_keys_file(data_dir: &Path) -> Result<PathBuf, CliError> {
    Some(data_dir.join(LOCAL_KEYS_FILE_NAME)).filter(|path| path.exists()).ok_or_else(|| {
        let dir = data_dir.display();
        CliError::Usage(format!(
            "{dir} has no local cluster with an HTTP API; name the keys file with --file"
        ))
    })
}

fn to_json(entry: &ApiKeyEntry) -> Value {
    json!({ "id": entry.id, "client": entry.client, "created_at_ms": entry.created_at_ms })
}
