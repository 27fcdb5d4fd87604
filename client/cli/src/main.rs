//! The `sojourn` command-line tool.
//!
//! `args` defines the arguments, and [`run_command`] dispatches each command to its module. Simple commands are in
//! `commands`, and larger ones have their own directory. The binary also contains the server: when invoked under the
//! name `sojournd`, it runs as a node, so `sojourn up` does not need a second binary.
//!
//! # Invariants
//! - Commands reach a cluster through `sojourn_client`, like any other application.
//! - Results go through `Output`, which prints either text or JSON. Each kind of `CliError` has one exit code.

mod args;
mod backup;
mod commands;
mod confirm;
mod demo;
mod doctor;
mod export;
mod keys;
mod kubernetes;
mod migration;
mod nodes;
mod prepare;
mod size;
mod time_format;
mod top;

use std::path::Path;
use std::process::ExitCode;

use clap::FromArgMatches;
use clap::error::{ContextKind, ContextValue};
use sojourn_bench::soak;
use sojourn_toolkit::args::access::ClusterSelector;
use sojourn_toolkit::cluster::ClusterLocation;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::Output;

use self::args::{CheckCommand, Cli, Command, ExportCommand, ImportCommand};

/// The executable name that makes this binary run as a server node instead of the CLI.
const NODE_BINARY_NAME: &str = "sojournd";

/// The jemalloc allocator. `sojournd` uses it too, so a node performs the same when it runs from this binary.
#[cfg(target_os = "linux")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    sojourn_node::internal::set_commit(sojourn_commit::commit!());
    let invoked_as = std::env::args_os().next().unwrap_or_default();
    if Path::new(&invoked_as).file_name().is_some_and(|name| name == NODE_BINARY_NAME) {
        return sojourn_node::daemon::main();
    }
    let matches =
        args::build_cli_parser().try_get_matches().unwrap_or_else(|error| redact_credentials(error).exit());
    let cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    let output = Output::new(cli.output_format());
    let runtime = match tokio::runtime::Builder::new_multi_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            return report_error(&output, &CliError::from_io_error("cannot start the runtime", error));
        }
    };
    let selector = cli.cluster_selection.find_cluster_selector(&matches).map_err(CliError::Usage);
    let outcome = selector.and_then(|selector| {
        let outcome = runtime.block_on(run_command(cli, selector, &output));
        if selector.is_none() { outcome.map_err(kubernetes::explain_missing_cluster) } else { outcome }
    });
    // Do not wait for background work: a proxy or a stream may be blocked on input that never arrives.
    runtime.shutdown_background();
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => report_error(&output, &error),
    }
}

/// Removes credentials from a usage error. Such errors quote the invalid argument, which may be a URL with a
/// password.
fn redact_credentials(mut error: clap::Error) -> clap::Error {
    for kind in [ContextKind::InvalidArg, ContextKind::InvalidValue, ContextKind::InvalidSubcommand] {
        if let Some(ContextValue::String(text)) = error.get(kind) {
            error.insert(kind, ContextValue::String(sojourn_net::hide_credentials(text)));
        }
    }
    error
}

fn report_error(output: &Output, error: &CliError) -> ExitCode {
    output.print_error(error);
    ExitCode::from(error.exit_code())
}

async fn run_command(cli: Cli, selector: Option<ClusterSelector>, output: &Output) -> Result<(), CliError> {
    let cluster_selection = cli.cluster_selection;
    // Resolve the cluster lazily, so that offline commands work even if the selected context is invalid.
    let resolve_target = || ClusterLocation::resolve(&cluster_selection, selector);
    match cli.command {
        Command::Up(args) => commands::up::run(&cluster_selection.data_dir(), args, output).await,
        Command::Prepare(args) => prepare::run(&args, output),
        Command::Link(command) => commands::link::run(&resolve_target()?, command, output).await,
        Command::Node(command) => commands::node::run(&resolve_target()?, command, output).await,
        Command::Region(command) => commands::region::run(&resolve_target()?, command, output).await,
        Command::Upgrade(command) => commands::upgrade::run(&resolve_target()?, command, output).await,
        Command::Kubernetes(command) => kubernetes::run(resolve_target, command, output).await,
        Command::Context(command) => commands::context::run(&cluster_selection, command, output),
        Command::Session(args) => commands::session::run(&resolve_target()?, args, output).await,
        Command::Principal(args) => commands::principal::run(&resolve_target()?, args, output).await,
        Command::Policy(args) => commands::policy::run(&resolve_target()?, args, output).await,
        Command::Namespace(command) => commands::namespace::run(&resolve_target()?, command, output).await,
        Command::Backup(args) => backup::create_backup(&resolve_target()?, args, output).await,
        Command::Restore(args) => backup::restore_backups(resolve_target, args, output).await,
        Command::Watch(args) => commands::watch::run(&resolve_target()?, args, output).await,
        Command::Access(command) => commands::access::run(resolve_target, command, output).await,
        Command::ApiKey(args) => commands::api_key::run(&cluster_selection, selector, args, output).await,
        Command::Certificate(command) => {
            commands::certificate::run(&resolve_target()?, command, output).await
        }
        Command::RedisRule(command) => commands::redis_rule::run(&resolve_target()?, command, output).await,
        Command::Audit(command) => commands::audit::run(command, output),
        Command::Keys(command) => keys::run(resolve_target, command, output).await,
        Command::Check(CheckCommand::Redis(args)) => {
            migration::check(args, resolve_target, selector.is_some(), output).await
        }
        Command::Import(ImportCommand::Redis(args)) => migration::import(args, output).await,
        Command::Export(ExportCommand::Redis(args)) => migration::export(args, output).await,
        Command::Forward(args) => commands::forward::run(&resolve_target()?, args, output).await,
        Command::Archive(args) => commands::archive::run(&resolve_target()?, args, output).await,
        Command::Explain(args) => commands::explain::run(&resolve_target()?, args, output).await,
        Command::Status(args) => commands::status::run(&resolve_target()?, args, output).await,
        Command::Top => top::run(&resolve_target()?, output).await,
        Command::Size(args) => size::run(&args, output),
        Command::Doctor => doctor::run(&resolve_target()?, output).await,
        Command::Members(args) => commands::members::run(&resolve_target()?, &args, output).await,
        Command::Layout(args) => commands::layout::run(&resolve_target()?, &args, output).await,
        Command::Demo(args) => demo::run(args, output).await,
        Command::Soak(args) => soak::run(&resolve_target()?, args, output).await,
        Command::Bench(args) => sojourn_bench::run(cluster_selection.data.as_deref(), args, output).await,
        Command::BenchEcho(args) => sojourn_bench::echo::run(args, output).await,
        Command::Completions(args) => commands::completions::run(&args, output),
        Command::Manual(args) => commands::manual::run(&args),
    }
}
