//! The `sojourn context` command, which manages saved cluster connections.

use serde_json::json;
use sojourn_toolkit::args::access::{AccessArgs, ContextCommand};
use sojourn_toolkit::cluster::{Access, Contexts, LOCAL};
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::{Output, Table};

/// Adds, selects or removes a context if requested, and then lists all contexts.
pub(crate) fn run(access: &AccessArgs, command: ContextCommand, output: &Output) -> Result<(), CliError> {
    let mut contexts = Contexts::read()?;
    match command {
        ContextCommand::Add { name } => contexts.add(&name, Access::of(access)?)?,
        ContextCommand::Use { name } => contexts.select(&name)?,
        ContextCommand::Remove { name } => contexts.remove(&name)?,
        ContextCommand::List => {
            print(&contexts, output);
            return Ok(());
        }
    }
    contexts.write()?;
    print(&contexts, output);
    Ok(())
}

fn print(contexts: &Contexts, output: &Output) {
    let current = contexts.current.as_deref().unwrap_or(LOCAL);
    let mut table = Table::new(["CURRENT", "CONTEXT", "ENDPOINTS"]);
    let mark = |name: &str| if name == current { "*" } else { "" }.to_owned();
    table.row([mark(LOCAL), LOCAL.to_owned(), "(local cluster started with `sojourn up`)".to_owned()]);
    for (name, access) in &contexts.contexts {
        table.row([mark(name), name.clone(), access.endpoints.join(", ")]);
    }
    output.table(&table);
    output.json(&json!({ "current": current, "contexts": contexts.contexts }));
}
