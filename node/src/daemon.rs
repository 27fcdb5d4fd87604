//! Runs a node as the `sojournd` process: parses the arguments, opens the data directory, handles signals and
//! prints fatal errors.

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clap::{CommandFactory, Parser};
use futures::FutureExt;
use sojourn_base::env::Environment;
use sojourn_base::telemetry::{LoggingHandle, available_cpu_cores};
use sojourn_config::internal::NodeKeys;
use sojourn_config::internal::Settings;
use sojourn_service::service::tokens::TokenEndpoints;
use sojourn_storage::store::{SledStore, Store, StoreError, check_and_upgrade_format_version};
use tokio::runtime::Runtime;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::check::Permissions;
use crate::file_permissions::{self, PermissionsError};
use crate::http_server::OperationsTls;
use crate::keys::{build_token_issuer, encrypt_store};
use crate::long_polls::log_long_polls;
use crate::memory_budget::MemoryBudget;
use crate::recover::recover_stopped_node;
use crate::recovery_request::{RecoveryRequestError, RecoveryRequests};
use crate::run::{DaemonResources, ProcessContext, run_with_resources};
use crate::run_error::RunError;
use crate::supervisor::SystemdNotifier;
use crate::systemd_unit::{SystemdUnit, UnitError};
use crate::workers::supervise_workers;
use crate::{
    check, console, disk_watch, health_check, http_server, open_files, probes, supervisor, token_endpoints,
};

/// How long the store may take to open before the process starts to respond to probes and signals.
const SLOW_OPEN_DURATION: Duration = Duration::from_secs(1);

/// The Sojourn server. Runs one node of a cluster.
#[derive(Debug, Parser)]
#[command(name = "sojournd", version = sojourn_base::internal::version_and_commit())]
struct DaemonArguments {
    /// Path to the TOML configuration file.
    #[arg(long, value_name = "FILE", required_unless_present = "print_default_config")]
    config: Option<PathBuf>,
    /// Print a complete configuration file with all default values, then exit.
    #[arg(long)]
    print_default_config: bool,
    /// Validate the configuration, keys, certificates, passwords and grants, then exit.
    ///
    /// Also compares the cluster key with that of each reachable seed. Unreachable seeds cause a warning.
    /// If you are root and sojournd.service uses the file, the check runs with the service's user and sandbox.
    #[arg(long)]
    check: bool,
    /// Check whether the running node is ready to serve traffic, and exit with code 0 if it is.
    ///
    /// Requires `api.health_listen` in the configuration file.
    #[arg(long, conflicts_with = "check")]
    health: bool,
    /// Stop when standard input is closed, for example because the parent process exited.
    #[arg(long, hide = true)]
    until_input_ends: bool,
    /// Recover the cluster from this node after a majority of Raft voters is permanently lost, then exit.
    ///
    /// Stop the node before you run this, and start it again afterward. In a pod of the Helm chart, the running
    /// node restarts itself instead.
    #[arg(long)]
    recover_majority: bool,
    /// Comma-separated names of the lost nodes. They are permanently removed from the cluster.
    #[arg(long, value_name = "NAMES", value_delimiter = ',', requires = "recover_majority")]
    lost: Vec<String>,
    /// Run `--check` or `--recover-majority` as the current user, even if sojournd.service uses the file.
    #[arg(long)]
    without_systemd: bool,
    /// Marks the process that runs `--check` or `--recover-majority` in the sandbox of sojournd.service.
    #[arg(long, hide = true)]
    inside_unit: bool,
    /// Let this group read the configuration file and the files that it refers to, then exit.
    ///
    /// Changes only files under the configuration file's directory. sojournd.service runs this as root
    /// before each start and reload.
    #[arg(long, value_name = "GROUP", conflicts_with_all = ["check", "health", "recover_majority"])]
    grant_read_access: Option<String>,
}

impl DaemonArguments {
    /// Returns the arguments with which to repeat this command in the sandbox of the systemd unit, or `None`
    /// if the command must run in this process.
    fn arguments_inside_unit(&self) -> Option<Vec<String>> {
        if self.without_systemd || self.inside_unit || self.print_default_config || self.health {
            return None;
        }
        let mut arguments = vec!["--inside-unit".to_owned()];
        if self.check {
            arguments.push("--check".to_owned());
        } else if self.recover_majority {
            arguments.push("--recover-majority".to_owned());
            arguments.extend(self.lost.iter().map(|name| format!("--lost={name}")));
        } else {
            return None;
        }
        Some(arguments)
    }
}

/// An error that ends the `sojournd` process.
#[derive(Debug, thiserror::Error)]
enum DaemonError {
    #[error(transparent)]
    Run(#[from] RunError),
    #[error(transparent)]
    Permissions(#[from] PermissionsError),
    #[error(transparent)]
    Recovery(#[from] RecoveryRequestError),
    #[error("{0}; to run this command as the current user instead, pass --without-systemd")]
    Unit(#[from] UnitError),
}

/// Returns the command-line definition of `sojournd`, for generating its man page.
#[must_use]
pub fn command() -> clap::Command {
    DaemonArguments::command()
}

/// Runs `sojournd` with this process's command-line arguments, and returns its exit code when it stops.
#[must_use]
pub fn main() -> ExitCode {
    let arguments = DaemonArguments::parse();
    dispatch(&arguments).unwrap_or_else(|error| {
        print_error(&error);
        ExitCode::FAILURE
    })
}

/// Runs the command in this process, or in the sandbox of the systemd unit.
#[allow(clippy::print_stdout, clippy::print_stderr, reason = "this is the command's output")]
fn dispatch(arguments: &DaemonArguments) -> Result<ExitCode, DaemonError> {
    let report = |message| println!("{message}");
    if let Some(path) = &arguments.config {
        if let Some(group) = &arguments.grant_read_access {
            file_permissions::grant_read_access(path, group, report)?;
            return Ok(ExitCode::SUCCESS);
        }
        if let Some(unit_arguments) = arguments.arguments_inside_unit()
            && let Some(unit) = SystemdUnit::find_for_config(path, report)?
        {
            let output = unit.run_in_sandbox(&unit_arguments)?;
            print!("{}", output.stdout);
            eprint!("{}", output.stderr);
            return Ok(if output.has_succeeded { ExitCode::SUCCESS } else { ExitCode::FAILURE });
        }
    }
    let only_inspects = arguments.check || arguments.health || arguments.print_default_config;
    if arguments.recover_majority
        && !only_inspects
        && let Some(requests) = RecoveryRequests::from_environment()
    {
        report(requests.submit(&arguments.lost)?);
        return Ok(ExitCode::SUCCESS);
    }
    let outcome = run_command(arguments);
    // A recovery that was rejected has opened the database too, and may have created files.
    if arguments.recover_majority
        && let Some(config) = arguments.config.as_deref().and_then(|path| Settings::read(path).ok())
    {
        file_permissions::restore_data_directory_owner(&config.node.data_dir)?;
    }
    outcome?;
    Ok(ExitCode::SUCCESS)
}

#[allow(clippy::print_stderr, reason = "logs may not be set up when this is needed")]
fn print_error(error: &DaemonError) {
    eprintln!("sojournd: {}", sojourn_net::hide_credentials(&error.to_string()));
}

#[allow(clippy::print_stdout, reason = "it is what was asked for")]
fn run_command(arguments: &DaemonArguments) -> Result<(), RunError> {
    if arguments.print_default_config {
        print!("{}", Settings::default_toml());
        return Ok(());
    }
    let Some(path) = &arguments.config else { return Ok(()) };
    let mut config = Settings::read(path)?;
    if arguments.health {
        return build_runtime()?
            .block_on(health_check::check_node_ready(&config.api.health_listen, config.api.uses_tls()))
            .map_err(RunError::Health);
    }
    if arguments.check {
        let permissions = if arguments.inside_unit { Permissions::Service } else { Permissions::Caller };
        let check = check::check_node_setup(&config, permissions, |message| println!("{message}"));
        build_runtime()?.block_on(check)?;
        println!("{} is valid", path.display());
        return Ok(());
    }
    let memory_budget = MemoryBudget::divide(&mut config.engine, &mut config.replication, &mut config.api);
    memory_budget.limit_clients(&mut config);
    let env = supervise_workers(log_long_polls(Environment::real()));
    let runtime = build_runtime()?;
    let logs = {
        let _on_runtime = runtime.enter();
        LoggingHandle::start(&config.telemetry, &config.node.name, env.clock.clone())
            .map_err(RunError::Logs)?
    };
    let should_restart = AtomicBool::new(false);
    let outcome = runtime.block_on(async {
        let process = ProcessContext {
            reload_notify: listen_for_sighup()?,
            logs: Some(logs.clone()),
            cores: available_cpu_cores(),
            ..ProcessContext::default()
        };
        let stop_signal = shutdown_signal()?;
        let engine = disk_watch::SharedEngine::default();
        let disk_recovered = disk_watch::wait_for_disk_recovery(
            process.disk_failed.clone(),
            engine.clone(),
            config.node.data_dir.clone(),
        );
        let recovery_requested = CancellationToken::new();
        let shutdown = async {
            tokio::select! {
                () = stop_signal => {}
                () = supervisor::wait_for_stdin_close(), if arguments.until_input_ends => {}
                () = recovery_requested.cancelled() => should_restart.store(true, Ordering::Relaxed),
                () = disk_recovered => should_restart.store(true, Ordering::Relaxed),
            }
        }
        .shared();
        let keys = NodeKeys::load(&config.keys)?;
        if arguments.recover_majority {
            let store = open_encrypted_store(&config, &keys, &env)?;
            println!("{}", recover_stopped_node(&config, &env, store, &arguments.lost).await?);
            return Ok(());
        }
        let tls = OperationsTls::load(&config)?;
        let Some(store) =
            open_store_or_stop(&config, &keys, tls.as_ref(), &process, &env, shutdown.clone()).await?
        else {
            return Ok(());
        };
        if let Some(requests) = RecoveryRequests::from_environment() {
            requests.start(&config, &env, &store, recovery_requested.clone()).await;
        }
        open_files::fit_connections_to_open_file_limit(&mut config);
        if let Some(warning) = check::systemd_credential_warning(&config) {
            tracing::warn!("{warning}");
        }
        let notifier = SystemdNotifier::new(&config, &*store)?;
        notifier.extend_join_timeout(&mut config);
        let address = config.api.health_listen.clone();
        let connections_max = config.api.http_connections_max;
        let routes = build_operations_http_router(&config, &keys, &process, &env);
        let spawn = env.spawn.clone();
        let resources = DaemonResources {
            memory_budget: Some(memory_budget),
            operations_certificate: tls.as_ref().map(|tls| tls.certificate.clone()),
            engine,
        };
        let run_node = async {
            let run =
                run_with_resources(&process, resources, config, keys, env, store.clone(), shutdown.clone());
            match run.await {
                // Raft and the startup give up at a disk error, from which a restart recovers.
                Err(error) if store.check_health().is_err() => tracing::error!(%error, "the node has failed"),
                outcome => return outcome,
            }
            process.disk_failed.cancel();
            shutdown.await;
            Ok(())
        };
        let serve = http_server::serve_http(&address, connections_max, tls.as_ref(), routes, &spawn);
        tokio::select! {
            node_result = run_node => node_result,
            served = serve, if !address.is_empty() => {
                let detail = served.err().map_or_else(String::new, |error| error.to_string());
                Err(RunError::Health(format!("cannot listen on {address} (api.health_listen): {detail}")))
            }
            () = notifier.run(&process) => Ok(()),
        }
    });
    logs.shut_down_tracing();
    // The node has already had its graceful shutdown period, so wait only briefly for the remaining tasks.
    runtime.shutdown_timeout(Duration::from_secs(1));
    match outcome {
        Ok(()) if !should_restart.into_inner() => Ok(()),
        Ok(()) | Err(RunError::RestartAfterDiskRollback) => {
            Err(RunError::Anew(disk_watch::restart_process()))
        }
        Err(error) => Err(error),
    }
}

/// Builds the router for the operations port, which serves health probes, metrics, the token
/// endpoints and the web console.
fn build_operations_http_router(
    config: &Settings,
    keys: &NodeKeys,
    process: &ProcessContext,
    env: &Environment,
) -> axum::Router {
    let metrics_login = config.api.metrics_need_login.then(|| process.token_endpoints.clone());
    let at_startup = build_token_issuer(keys, config);
    let endpoints = process.token_endpoints.clone();
    let clock = env.clock.clone();
    let jwks =
        move || endpoints.get().map_or_else(|| at_startup.jwks_json(clock.wall_ms()), TokenEndpoints::jwks);
    let listen_host = sojourn_net::split_address(&config.api.health_listen).map(|(host, _)| host);
    let local_hosts = listen_host.into_iter().chain([config.node.advertised_host()]).map(str::to_owned);
    let console_hosts = local_hosts.chain(config.api.console_hosts.clone()).collect();
    probes::probe_routes(process.serving.clone(), process.metrics.clone(), metrics_login, Arc::new(jwks))
        .merge(console::console_routes(process.console.clone(), console_hosts))
        .merge(token_endpoints::token_routes(process.token_endpoints.clone()))
}

fn build_runtime() -> Result<Runtime, RunError> {
    let built = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    built.map_err(|error| RunError::Runtime(error.to_string()))
}

/// Opens the store. A repair or a migration can take minutes, during which supervisors must see that the process is
/// alive. Returns `None` after a shutdown request, which is safe because both recover from any interruption.
async fn open_store_or_stop(
    config: &Settings,
    keys: &NodeKeys,
    tls: Option<&OperationsTls>,
    process: &ProcessContext,
    env: &Environment,
    shutdown: impl Future<Output = ()>,
) -> Result<Option<Arc<dyn Store>>, RunError> {
    let opening = async {
        loop {
            let inputs = (config.clone(), keys.clone(), env.clone());
            let opened =
                tokio::task::spawn_blocking(move || open_encrypted_store(&inputs.0, &inputs.1, &inputs.2))
                    .await;
            let opened = opened.map_err(|error| RunError::Runtime(error.to_string()))?;
            if !matches!(opened, Err(RunError::Store(StoreError::Io { .. } | StoreError::Corrupt { .. }))) {
                return opened;
            }
            let Some(fault) = disk_watch::find_temporary_fault(&config.node.data_dir).await else {
                return opened;
            };
            tracing::error!("{fault}");
            disk_watch::wait_until_writable(&config.node.data_dir).await;
        }
    };
    let serve_probes = async {
        // The regular start of the port reports these errors.
        if !config.api.health_listen.is_empty() {
            let routes = build_operations_http_router(config, keys, process, env);
            let _ = http_server::serve_http(
                &config.api.health_listen,
                config.api.http_connections_max,
                tls,
                routes,
                &env.spawn,
            )
            .await;
        }
    };
    let wait_for_shutdown = async {
        tokio::time::sleep(SLOW_OPEN_DURATION).await;
        tokio::select! {
            () = shutdown => {}
            _ = futures::future::join(serve_probes, supervisor::report_slow_start()) => {}
        }
    };
    tokio::select! {
        opened = opening => opened.map(Some),
        () = wait_for_shutdown => Ok(None),
    }
}

/// Opens the database in the data directory, and wraps it in a store that encrypts data at rest.
fn open_encrypted_store(
    config: &Settings,
    keys: &NodeKeys,
    env: &Environment,
) -> Result<Arc<dyn Store>, RunError> {
    let sled = SledStore::open(&config.node.data_dir, config.store.clone())?;
    check_and_upgrade_format_version(&*sled)?;
    let store = encrypt_store(sled.clone(), keys, config, env)?;
    // The worker of a store that failed to open would end, which counts as a failure of the node.
    sled.start_maintenance(env);
    Ok(store)
}

/// Returns a `Notify` that is signaled on every SIGHUP, the conventional request for a daemon to reload its
/// files.
#[cfg(unix)]
#[allow(clippy::disallowed_methods, reason = "signals are of the process, which no simulation has")]
fn listen_for_sighup() -> Result<Arc<Notify>, RunError> {
    use tokio::signal::unix::{SignalKind, signal};
    let to_run_error = |error: std::io::Error| RunError::Runtime(error.to_string());
    let mut hang_ups = signal(SignalKind::hangup()).map_err(to_run_error)?;
    let reload_requests = Arc::new(Notify::new());
    let notifier = reload_requests.clone();
    tokio::spawn(async move {
        while hang_ups.recv().await.is_some() {
            notifier.notify_one();
        }
    });
    Ok(reload_requests)
}

/// Returns a `Notify` that is never signaled, because this platform has no SIGHUP.
#[cfg(not(unix))]
fn listen_for_sighup() -> Result<Arc<Notify>, RunError> {
    Ok(Arc::default())
}

/// Returns a future that completes on SIGTERM or SIGINT.
#[cfg(unix)]
fn shutdown_signal() -> Result<impl Future<Output = ()>, RunError> {
    use tokio::signal::unix::{SignalKind, signal};
    let to_run_error = |error: std::io::Error| RunError::Runtime(error.to_string());
    let mut terminate = signal(SignalKind::terminate()).map_err(to_run_error)?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(to_run_error)?;
    Ok(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    })
}

/// Returns a future that completes on Ctrl-C.
#[cfg(not(unix))]
fn shutdown_signal() -> Result<impl Future<Output = ()>, RunError> {
    Ok(async {
        // An error means that signals are unavailable. The process then runs until it is killed.
        if tokio::signal::ctrl_c().await.is_err() {
            std::future::pending::<()>().await;
        }
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn documented_commands_parse() {
        let parser = super::command();
        let checked = sojourn_docs::check_commands(&parser).unwrap_or_else(|error| panic!("{error}"));
        assert!(checked > 2, "only {checked} commands were found");
    }
}
