//! The `sojourn context` command, which manages saved cluster connections.

use serde_json::json;
use sojourn_toolkit::args::access::{ClusterSelectionArgs, ContextCommand};
use sojourn_toolkit::cluster::{ConnectionSettings, LOCAL_CONTEXT_NAME, SavedClusterConnections};
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::{Output, Table};

/// Adds, selects or removes a context (a saved cluster connection) if requested, and then lists all contexts.
pub(crate) fn run(
    cluster_selection: &ClusterSelectionArgs,
    command: ContextCommand,
    output: &Output,
) -> Result<(), CliError> {
    let mut contexts = SavedClusterConnections::read()?;
    match command {
        ContextCommand::Add { name } => {
            contexts.add_context(&name, ConnectionSettings::from_args(cluster_selection)?)?
        }
        ContextCommand::Use { name } => contexts.select_context(&name)?,
        ContextCommand::Remove { name } => contexts.remove_context(&name)?,
        ContextCommand::List => {
            print_contexts(&contexts, output);
            return Ok(());
        }
    }
    contexts.write()?;
    print_contexts(&contexts, output);
    Ok(())
}

fn print_contexts(contexts: &SavedClusterConnections, output: &Output) {
    let current = contexts.current_context_name.as_deref().unwrap_or(LOCAL_CONTEXT_NAME);
    let mut table = Table::new(["CURRENT", "CONTEXT", "ENDPOINTS"]);
    let mark = |name: &str| if name == current { "*" } else { "" }.to_owned();
    table.add_row([
        mark(LOCAL_CONTEXT_NAME),
        LOCAL_CONTEXT_NAME.to_owned(),
        "(local cluster started with `sojourn up`)".to_owned(),
    ]);
    for (name, settings) in &contexts.contexts {
        table.add_row([mark(name), name.clone(), settings.endpoints.join(", ")]);
    }
    output.print_table(&table);
    output.print_json(&json!({ "current": current, "contexts": contexts.contexts }));
}
