//! The `sojourn access` command, which manages the cluster's grants and tests a grants file.

use serde_json::json;
use sojourn_client::Client;
use sojourn_client::access_types::{Grant, ListGrantsRequest, SetGrantsRequest};
use sojourn_node::access::{Grants, METHOD_ROLES, Role, resolve_method_path, role_for_method};
use sojourn_toolkit::cluster::ClusterLocation;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::{Output, Table};

use super::grants_plan::{PreviousGrants, format_grant};
use crate::args::{AccessCommand, AccessTestArgs};
use crate::confirm::look_up;

pub(crate) async fn run(
    resolve_target: impl FnOnce() -> Result<ClusterLocation, CliError>,
    command: AccessCommand,
    output: &Output,
) -> Result<(), CliError> {
    let (client, grants, change, confirm) = match command {
        AccessCommand::Test(args) => return test(args, output),
        AccessCommand::List(request) => {
            return list(&request.connect(&resolve_target()?).await?, output).await;
        }
        AccessCommand::Set { client, grant, change, confirm } => (client, Some(grant), change, confirm),
        AccessCommand::Revoke { client, change, confirm } => (client, Some(Vec::new()), change, confirm),
        AccessCommand::Reset { client, change, confirm } => (client, None, change, confirm),
    };
    let request = SetGrantsRequest {
        client: client.clone(),
        grants: grants.iter().flatten().map(|text| parse_grant(text)).collect(),
        reset: grants.is_none(),
    };
    let target = resolve_target()?;
    let cluster = change.connect(&target).await?;
    // A revocation must not depend on this request.
    let previous = look_up(PreviousGrants::fetch(&cluster, &client)).await;
    if confirm.wants_plan() {
        let plan = PreviousGrants::plan(previous.as_ref(), &client, grants.as_deref());
        if !confirm.review(&plan, &target, output).await? {
            return Ok(());
        }
    }
    let response = cluster.set_grants(request).await?;
    output.print_line(match grants.as_deref() {
        None => format!("client {client} follows the grants file again, or has full access if there is none"),
        Some([]) => format!("revoked all grants of client {client}"),
        Some(grants) => format!("client {client} now has only {}", grants.join(", ")),
    });
    let mut result = json!({ "client": client, "grants": grants });
    if let Ok(previous) = &previous {
        previous.report(grants.as_deref(), &mut result, output);
    }
    change.report(&response, result, output)
}

/// The node validates the parts.
fn parse_grant(text: &str) -> Grant {
    let (role, namespace) = text.split_once(':').unwrap_or((text, ""));
    Grant { role: role.to_owned(), namespace: namespace.to_owned() }
}

async fn list(cluster: &Client, output: &Output) -> Result<(), CliError> {
    let mut table = Table::new(["CLIENT", "SOURCE", "GRANTS"]);
    let mut clients = Vec::new();
    for entry in cluster.list_grants(ListGrantsRequest {}).await?.clients {
        let grants: Vec<String> = entry.grants.into_iter().map(format_grant).collect();
        let source = if entry.from_cluster { "cluster" } else { "node" };
        clients.push(json!({ "client": entry.client, "source": source, "grants": grants }));
        table.add_row([
            entry.client,
            source.to_owned(),
            if grants.is_empty() { "none".to_owned() } else { grants.join(",") },
        ]);
    }
    output.print_table(&table);
    output.print_json(&json!({ "clients": clients }));
    Ok(())
}

/// Prints whether a grants file (the access control rules) allows a client to call a gRPC method. Returns an
/// error if access is denied.
fn test(args: AccessTestArgs, output: &Output) -> Result<(), CliError> {
    let AccessTestArgs { client, method: name, argument, namespace, grants: path } = args;
    let namespace = argument.or(namespace);
    let grants =
        Grants::read(&path).map_err(|error| CliError::Other(format!("{}: {error}", path.display())))?;
    let path = resolve_method_path(&name).ok_or_else(|| {
        let known: Vec<&str> =
            METHOD_ROLES.iter().filter_map(|(path, _)| path.rsplit_once('.')).map(|it| it.1).collect();
        CliError::Usage(format!(
            "method name {name} is unknown or ambiguous; available methods: {}",
            known.join(", ")
        ))
    })?;
    let role = role_for_method(path);
    let is_allowed = match (role, &namespace) {
        (None, _) => grants.has_any_grant(&client),
        (Some(Role::Operate), _) => grants.allows(&client, Role::Operate, None),
        (Some(_), None) => {
            return Err(CliError::Usage(format!("{name} operates on a namespace; specify one")));
        }
        (Some(role), Some(namespace)) => grants.allows(&client, role, Some(namespace)),
    };
    let required_role = role.map_or("any role", Role::name);
    output.print_line(format!(
        "{}: {path} requires {required_role}",
        if is_allowed { "allowed" } else { "denied" }
    ));
    output.print_json(&json!({
        "client": client, "method": path, "namespace": namespace, "role": role.map(Role::name), "allowed": is_allowed,
    }));
    if is_allowed {
        Ok(())
    } else {
        Err(CliError::Other(format!("client {client} is not allowed to call this method")))
    }
}
