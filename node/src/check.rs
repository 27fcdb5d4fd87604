//! Implements `sojournd --check`, which validates the keys, certificates, passwords, grants, directories,
//! addresses and seeds that the configuration refers to.

use std::io::{self, ErrorKind};
use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustix::fs::{Access, access};
use sojourn_base::env::Environment;
use sojourn_base::security::{ClusterKey, NodeTls};
use sojourn_base::telemetry::LoggingHandle;
use sojourn_base::transport::TlsChannels;
use sojourn_config::internal::Settings;
use sojourn_http::HttpPortFiles;
use sojourn_membership::MembershipError;
use sojourn_membership::internal::try_fetch_key_fingerprints;
use sojourn_service::access::Grants;

use crate::file_permissions::visit_data_files;
use crate::http_server::OperationsTls;
use crate::reload::port_certificate_expiries;
use crate::run_error::RunError;

/// How long to wait for a response from a seed node, which is an existing node that is contacted to join the
/// cluster.
const SEED_RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Whose permissions the check runs with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Permissions {
    /// Those of the systemd service, so whatever the check cannot do, the node cannot do either.
    Service,
    /// Those of whoever ran the command. The node may run as another user, or on another machine.
    Caller,
}

/// Checks for problems that would prevent the node from running. Passes warnings and progress messages to
/// `report`.
///
/// # Errors
/// Returns every problem that was found, with advice on how to fix it.
pub(crate) async fn check_node_setup(
    config: &Settings,
    permissions: Permissions,
    report: impl Fn(String),
) -> Result<(), RunError> {
    let env = Environment::real();
    let node = &config.node;
    let mut problems = Vec::new();
    if node.advertises_wildcard_address() {
        problems.push(format!(
            "node.advertise is {:?}, which other machines cannot connect to; set it to this machine's IP \
             address or host name",
            node.advertised_address()
        ));
    }
    let key = ClusterKey::read(&config.keys.cluster_key_file);
    let tls = NodeTls::load(&config.tls, &node.cluster_id, &node.identity(), env.clock.clone());
    if let Ok(tls) = &tls {
        let file = config.tls.cert_file.display();
        let certificate_problems = tls.certificate_problems(node.advertised_host());
        problems
            .extend(certificate_problems.into_iter().map(|problem| format!("certificate {file}: {problem}")));
    }
    problems.extend(key.as_ref().err().map(ToString::to_string));
    problems.extend(config.keys.disk_keys().err().map(|error| error.to_string()));
    // `id_keys` also reads the cluster key, so an unusable cluster key would otherwise be reported twice.
    if key.is_ok() {
        problems.extend(config.keys.id_keys().err().map(|error| error.to_string()));
    }
    for files in [
        config.console_password_files(),
        config.redis_password_files(),
        config.token_endpoint_password_files(),
    ] {
        for file in files.values() {
            match file.read_password_hash() {
                Ok((_, None)) => {}
                Ok((_, Some(warning))) => report(format!("warning: {warning}")),
                Err(problem) => problems.push(problem),
            }
        }
    }
    let grants_file = &config.access.grants_file;
    if !grants_file.as_os_str().is_empty() {
        let certificate_problems = Grants::read(grants_file).err();
        problems.extend(certificate_problems.map(|error| format!("{}: {error}", grants_file.display())));
    }
    problems.extend(crate::http_port::read_api_keys(config).err().map(|error| error.to_string()));
    let mut http_certificate = None;
    match HttpPortFiles::load(&config.http) {
        // These are only warnings, because a node serves sessions without its providers.
        Ok(files) => {
            for problem in files.check_providers(&env).await {
                report(format!("warning: {problem}"));
            }
            http_certificate = files.certificate;
        }
        Err(error) => problems.push(error.to_string()),
    }
    problems.extend(tls.as_ref().err().map(ToString::to_string));
    let mut operations_certificate = None;
    if config.api.has_own_certificate() {
        match OperationsTls::load(config) {
            Ok(tls) => operations_certificate = tls.map(|tls| tls.certificate),
            Err(error) => problems.push(error.to_string()),
        }
    }
    let port_certificates =
        port_certificate_expiries(config, http_certificate.as_deref(), operations_certificate.as_deref());
    let certificates = tls.iter().map(NodeTls::certificate_expiry).chain(port_certificates);
    for warning in certificates.filter_map(|certificate| certificate.warning(env.clock.wall_ms())) {
        report(format!("warning: {warning}"));
    }
    let unwritable = find_unwritable_paths(config);
    match permissions {
        Permissions::Service => problems.extend(unwritable.into_iter().chain(find_unusable_ports(config))),
        Permissions::Caller => unwritable.iter().for_each(|problem| report(format!("warning: {problem}"))),
    }
    if let Some(warning) = systemd_credential_warning(config) {
        report(format!("warning: {warning}"));
    }
    if let (Ok(key), Ok(tls)) = (key, tls) {
        let channels = TlsChannels::new(env.clone(), tls, config.transport.clone(), node.routes.clone());
        problems.extend(compare_cluster_key_with_seeds(config, &key, channels, report).await);
    }
    // Do this last, so that the other checks do not log.
    match LoggingHandle::start(&config.telemetry, &node.name, env.clock.clone()) {
        Ok(logs) => logs.shut_down_tracing(),
        Err(problem) => problems.push(problem),
    }
    if problems.is_empty() {
        return Ok(());
    }
    if permissions == Permissions::Service {
        problems.push(
            "checked with the user and sandbox of sojournd.service, which cannot read /home, /root or /tmp, and \
             by default can write only to /var/lib/sojourn and /var/log/sojourn; if the node does not run as \
             that service, pass --without-systemd"
                .to_owned(),
        );
    }
    Err(RunError::Check(problems))
}

/// Returns a warning if the node's certificate is a systemd credential, which never changes while the node
/// runs.
pub(crate) fn systemd_credential_warning(config: &Settings) -> Option<String> {
    config.tls.cert_file.starts_with("/run/credentials").then(|| {
        "tls.cert_file is a systemd credential, so a renewed certificate takes effect only after a restart; to \
         reload certificates, refer to the files in /etc/sojourn/tls instead"
            .to_owned()
    })
}

fn find_unwritable_paths(config: &Settings) -> Vec<String> {
    let mut problems = Vec::new();
    let data_dir = &config.node.data_dir;
    if let Err(error) = check_data_directory(data_dir) {
        problems.push(format!("cannot write to {} (node.data_dir): {error}", data_dir.display()));
    }
    let audit_file = &config.audit.file;
    if !audit_file.as_os_str().is_empty()
        && let Err(error) = check_audit_file(audit_file)
    {
        problems.push(format!("cannot write the audit log {} (audit.file): {error}", audit_file.display()));
    }
    problems
}

fn check_data_directory(data_dir: &Path) -> io::Result<()> {
    let data_dir = std::path::absolute(data_dir)?;
    // The node creates the directory and its parents if they are missing.
    let existing = data_dir.ancestors().find(|path| path.exists()).unwrap_or(&data_dir);
    check_directory_is_writable(existing)?;
    visit_data_files(&data_dir, &mut |path, _| {
        access(path, Access::READ_OK | Access::WRITE_OK)
            .map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display())))
    })
}

fn check_audit_file(file: &Path) -> io::Result<()> {
    let file = std::path::absolute(file)?;
    if file.is_dir() {
        return Err(ErrorKind::IsADirectory.into());
    }
    if file.exists() {
        access(&file, Access::READ_OK | Access::WRITE_OK)?;
    }
    // Rotation renames and creates files, and the node does not create the directory.
    check_directory_is_writable(file.parent().unwrap_or(&file))
}

fn check_directory_is_writable(dir: &Path) -> io::Result<()> {
    if !dir.metadata()?.is_dir() {
        return Err(ErrorKind::NotADirectory.into());
    }
    Ok(access(dir, Access::WRITE_OK | Access::EXEC_OK)?)
}

/// Binds each configured port briefly, and describes those that the node could not bind.
fn find_unusable_ports(config: &Settings) -> Vec<String> {
    let is_in_use = |error: &io::Error| error.kind() == ErrorKind::AddrInUse;
    // If the gRPC port is in use, the node is probably running and has bound the other ports itself.
    let is_running = TcpListener::bind(&config.node.listen).is_err_and(|error| is_in_use(&error));
    let ports = [
        ("node.listen", &config.node.listen),
        ("http.listen", &config.http.listen),
        ("redis.listen", &config.redis.listen),
        ("api.health_listen", &config.api.health_listen),
    ];
    let mut listeners = Vec::new();
    let mut problems = Vec::new();
    for (setting, address) in ports.into_iter().filter(|(_, address)| !address.is_empty()) {
        match TcpListener::bind(address) {
            // Keep the port bound, so that two settings with the same port conflict.
            Ok(listener) => listeners.push(listener),
            Err(error) if is_running && is_in_use(&error) => {}
            Err(error) => problems.push(format!("cannot listen on {address} ({setting}): {error}")),
        }
    }
    problems
}

/// Checks that the seed nodes have the same cluster key as this node, by comparing key fingerprints. Passes
/// progress messages to `report`, and returns an error message for each seed whose key differs, or that
/// rejects this node.
async fn compare_cluster_key_with_seeds(
    config: &Settings,
    key: &ClusterKey,
    channels: TlsChannels,
    report: impl Fn(String),
) -> Vec<String> {
    let ours = key.fingerprint();
    let key_file = config.keys.cluster_key_file.display().to_string();
    report(format!("the cluster key in {key_file} has fingerprint {ours}"));
    let node = &config.node;
    let seeds = node.seeds.iter().filter(|seed| *seed != node.advertised_address());
    let mut problems = Vec::new();
    let seed_fingerprints = try_fetch_key_fingerprints(
        seeds.clone(),
        &node.cluster_id,
        Arc::new(channels),
        SEED_RESPONSE_TIMEOUT,
    )
    .await;
    let is_unresponsive =
        |seed: &&String| seed_fingerprints.iter().all(|(responding, _)| responding != *seed);
    let unresponsive: Vec<&str> = seeds.clone().filter(is_unresponsive).map(String::as_str).collect();
    // This is only a warning, because the nodes of a new cluster are checked before any of them is running.
    if !unresponsive.is_empty() {
        report(format!("warning: these seeds did not respond: {}", unresponsive.join(", ")));
        if node.is_bootstrap_node()
            && node.bootstrap_wait().is_none()
            && 2 * seed_fingerprints.len() <= seeds.count()
        {
            report("warning: this node bootstraps a new cluster only once more than half of its other seeds respond".into());
        }
    }
    for (seed, theirs) in seed_fingerprints {
        match theirs {
            Ok(theirs) if theirs == ours => report(format!("seed {seed} has the same cluster key")),
            Ok(theirs) => {
                let error = MembershipError::WrongClusterKey { ours, theirs, key_file: key_file.clone() };
                problems.push(format!("seed {seed}: {error}"));
            }
            Err(rejection) => problems.push(rejection.to_string()),
        }
    }
    problems
}
