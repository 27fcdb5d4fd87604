//! The `sojourn api-key` command, which creates, lists and revokes the cluster's API keys.

use std::path::Path;
use std::time::Duration;

use rand::Rng;
use serde_json::{Value as Json, json};
use sojourn_client::Client;
use sojourn_client::access_types::{
    ApiKey, ApiKeyState, CreateApiKeyRequest, ListApiKeysRequest, RevokeApiKeyRequest,
};
use sojourn_node::access::ApiKeyEntry;
use sojourn_node::security::identity::is_valid_name;
use sojourn_toolkit::api_keys::{self, LOCAL_KEYS_FILE_NAME};
use sojourn_toolkit::args::access::{ClusterSelectionArgs, ClusterSelector};
use sojourn_toolkit::cluster::ClusterLocation;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::host;
use sojourn_toolkit::output::{Output, Table};

use super::api_key_file;
use crate::args::{AccessChangeArgs, ApiKeyArgs, ApiKeyCommand};
use crate::time_format::{format_datetime, format_relative_time};

pub(crate) async fn run(
    selection: &ClusterSelectionArgs,
    selector: Option<ClusterSelector>,
    args: ApiKeyArgs,
    output: &Output,
) -> Result<(), CliError> {
    if let Some(path) = &args.file {
        return api_key_file::run(path, &args.command, output);
    }
    let data_dir = selection.data_dir();
    let local_file = data_dir.join(LOCAL_KEYS_FILE_NAME);
    // Existing scripts mean the local cluster, whatever the default context is.
    let target = match selector {
        None if local_file.exists() => {
            output.print_note(format!("using the local cluster in {}", data_dir.display()));
            ClusterLocation::Local(data_dir)
        }
        _ => ClusterLocation::resolve(selection, selector)?,
    };
    let local_file = (target.local_dir().is_ok() && local_file.exists()).then_some(&*local_file);
    let result = run_on_cluster(&target, &args.command, local_file, output).await;
    // They also expect the command to work while that cluster is stopped, and without any grant.
    match (&result, local_file) {
        (Err(error), Some(path)) if is_inaccessible(error) && api_key_file::supports(&args.command) => {
            output.print_note(format!("using only {}: {error}", path.display()));
            api_key_file::run(path, &args.command, output)
        }
        _ => result,
    }
}

fn is_inaccessible(error: &CliError) -> bool {
    match error {
        CliError::RejectedByCluster { reason, .. } => reason != "INVALID_FIELD" && reason != "LIMIT_EXCEEDED",
        _ => matches!(error, CliError::ClusterUnreachable(_)),
    }
}

async fn run_on_cluster(
    target: &ClusterLocation,
    command: &ApiKeyCommand,
    local_file: Option<&Path>,
    output: &Output,
) -> Result<(), CliError> {
    match command {
        ApiKeyCommand::Create { client, expires_in, change } => {
            create(target, client, *expires_in, change, output).await
        }
        ApiKeyCommand::List { all, request } => list(&request.connect(target).await?, *all, output).await,
        ApiKeyCommand::Revoke { id, force, change } => {
            revoke(target, id, *force, change, local_file, output).await
        }
    }
}

async fn create(
    target: &ClusterLocation,
    client: &str,
    lifetime: Option<Duration>,
    change: &AccessChangeArgs,
    output: &Output,
) -> Result<(), CliError> {
    if !is_valid_name(client) {
        return Err(CliError::Usage("CLIENT must be 1 to 64 characters from [a-z0-9_.-]".to_owned()));
    }
    let cluster = change.connect(target).await?;
    let now_ms = host::now_unix_ms();
    let expires_at_ms =
        lifetime.map(|lifetime| now_ms.saturating_add(lifetime.as_millis().try_into().unwrap_or(u64::MAX)));
    let mut rng = host::new_rng();
    let (entry, key) = ApiKeyEntry::generate(client, rng.random(), rng.random(), now_ms);
    let request = CreateApiKeyRequest {
        id: entry.id.clone(),
        client: client.to_owned(),
        sha256: entry.sha256.clone(),
        expires_at_ms: expires_at_ms.unwrap_or(0),
    };
    let response = cluster.create_api_key(request).await?;
    output.print_line(&key);
    output.print_note(format!("created key {} for client {client}; it cannot be shown again", entry.id));
    let mut created = api_key_file::to_json(&entry);
    created["key"] = key.into();
    created["expires_at_ms"] = expires_at_ms.into();
    change.report(&response, created, output)
}

async fn revoke(
    target: &ClusterLocation,
    id: &str,
    force: bool,
    change: &AccessChangeArgs,
    local_file: Option<&Path>,
    output: &Output,
) -> Result<(), CliError> {
    let cluster = change.connect(target).await?;
    // A forced revocation depends on no other request, which an overloaded node could reject.
    let listed = cluster.list_api_keys(ListApiKeysRequest {}).await;
    let listed = if force { listed.unwrap_or_default() } else { listed? };
    let mut key = listed.keys.into_iter().find(|key| key.id == id);
    // `sojourn up` replaces its own key once the file lacks it.
    if let Some(path) = local_file
        && api_keys::read(path)?.keys.iter().any(|key| key.id == id)
    {
        let ApiKeyEntry { client, created_at_ms, .. } = api_keys::revoke(path, id)?;
        key = Some(ApiKey { client, created_at_ms, ..ApiKey::default() });
    }
    if key.is_none() && !force {
        // The message does not repeat `id`, because people paste the whole key instead.
        return Err(CliError::Other("this region has no key with this ID; `sojourn api-key list` shows the IDs, and --force revokes a \
             key that only other nodes know".to_owned()));
    }
    let response =
        cluster.revoke_api_key(RevokeApiKeyRequest { id: id.to_owned(), allow_unknown: true }).await?;
    let ApiKey { client, created_at_ms, .. } = key.unwrap_or_default();
    let owner = if client.is_empty() { String::new() } else { format!(" of client {client}") };
    output.print_line(format!("revoked key {id}{owner}"));
    change.report(&response, json!({ "id": id, "client": client, "created_at_ms": created_at_ms }), output)
}

async fn list(cluster: &Client, includes_revoked: bool, output: &Output) -> Result<(), CliError> {
    let mut keys = cluster.list_api_keys(ListApiKeysRequest {}).await?.keys;
    keys.retain(|key| includes_revoked || key.state() != ApiKeyState::Revoked);
    let now_ms = host::now_unix_ms();
    let relative = |at_ms| if at_ms == 0 { "never".to_owned() } else { format_relative_time(at_ms, now_ms) };
    let mut table = Table::new(["ID", "CLIENT", "CREATED", "STATE", "EXPIRES", "LAST USED", "SOURCE"]);
    for key in &keys {
        table.add_row([
            key.id.clone(),
            key.client.clone(),
            time(key.created_at_ms).map(format_datetime).unwrap_or_default(),
            state_name(key),
            relative(key.expires_at_ms),
            relative(key.last_used_at_ms),
            source_name(key).to_owned(),
        ]);
    }
    output.print_table(&table);
    output.print_json(&json!({ "keys": keys.iter().map(to_json).collect::<Vec<_>>() }));
    Ok(())
}

fn time(at_ms: u64) -> Option<u64> {
    (at_ms > 0).then_some(at_ms)
}

fn state_name(key: &ApiKey) -> String {
    key.state().as_str_name().trim_start_matches("API_KEY_STATE_").to_ascii_lowercase()
}

fn source_name(key: &ApiKey) -> &'static str {
    if key.from_file { "file" } else { "cluster" }
}

fn to_json(key: &ApiKey) -> Json {
    json!({
        "id": key.id, "client": key.client, "created_at_ms": key.created_at_ms, "state": state_name(key),
        "expires_at_ms": time(key.expires_at_ms), "revoked_at_ms": time(key.revoked_at_ms),
        "last_used_at_ms": time(key.last_used_at_ms), "source": source_name(key),
    })
}
