//! `sojourn-sim scenarios`: lists the named scenarios.

use sojourn_sim::internal::scenarios;

use crate::cli::error::CliError;
use crate::cli::output::{self, Table};

/// Prints the name and description of every scenario.
pub(crate) fn run() -> Result<(), CliError> {
    let mut table = Table::new(["scenario", "description"]);
    for scenario in scenarios::all_scenarios() {
        table.add_row([scenario.name.to_owned(), scenario.description.to_owned()]);
    }
    output::print_lines(table.render());
    Ok(())
}
