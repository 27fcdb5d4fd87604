//! The Secret with the region's generated API keys. It has one entry per client, and the keys file with their
//! hashes, which is the only entry that nodes mount.

use std::collections::BTreeSet;

use rand::Rng;
use sojourn_node::access::{ApiKeyEntry, ApiKeyFile};
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::host;
use time::OffsetDateTime;

use super::secret::{Entries, SecretId};

const KEYS_FILE: &str = "api-keys.toml";

/// The client that has a key even if the chart lists no clients. Redis clients have the same name.
const DEFAULT_CLIENT: &str = "default";

/// Returns the name of the entry that contains a client's key.
pub(super) fn entry_name(client: &str) -> String {
    format!("{client}.key")
}

/// Returns the entries with one key for each client. The keys of other clients are dropped.
pub(super) fn keep_or_generate<'a>(
    id: &SecretId,
    existing: &Entries,
    clients: impl Iterator<Item = &'a str>,
    now: OffsetDateTime,
) -> Result<Entries, CliError> {
    // The parser's message quotes the file, into which someone may have pasted a key.
    let old_file: ApiKeyFile = toml::from_str(existing.get(KEYS_FILE).map_or("", String::as_str))
        .map_err(|_| CliError::Other(format!("{KEYS_FILE} in Secret {id} is not a valid keys file")))?;
    let now_ms = now.unix_timestamp().unsigned_abs() * 1_000;
    let mut rng = host::new_rng();
    let mut file = ApiKeyFile::default();
    let mut entries = Entries::new();
    for client in clients.chain([DEFAULT_CLIENT]).collect::<BTreeSet<_>>() {
        let kept = existing.get(&entry_name(client)).and_then(|key| {
            let entry = old_file.keys.iter().find(|entry| entry.client == client && entry.matches(key))?;
            Some((entry.clone(), key.clone()))
        });
        let (entry, key) =
            kept.unwrap_or_else(|| ApiKeyEntry::generate(client, rng.random(), rng.random(), now_ms));
        file.keys.push(entry);
        entries.insert(entry_name(client), key);
    }
    let text = toml::to_string(&file).map_err(|error| CliError::Other(error.to_string()))?;
    entries.insert(KEYS_FILE.to_owned(), text);
    Ok(entries)
}
