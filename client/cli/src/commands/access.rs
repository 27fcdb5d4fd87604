//! The `sojourn access` command, which tests a grants file offline.

use serde_json::json;
use sojourn_node::access::{Grants, METHOD_ROLES, Role, resolve_method_path, role_for_method};
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::Output;

use crate::args::AccessCommand;

/// Prints whether a grants file (the access control rules) allows a client to call a gRPC method. Returns an
/// error if access is denied.
pub(crate) fn run(command: AccessCommand, output: &Output) -> Result<(), CliError> {
    let AccessCommand::Test { client, method: name, argument, namespace, grants: path } = command;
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
