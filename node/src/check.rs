//! Implements `sojournd --check`, which validates the keys, certificates, passwords, grants and seeds that
//! the configuration refers to.

use std::sync::Arc;
use std::time::Duration;

use sojourn_base::env::Environment;
use sojourn_base::security::{ClusterKey, NodeTls};
use sojourn_base::transport::TlsChannels;
use sojourn_config::Config;
use sojourn_membership::{MembershipError, fetch_key_fingerprints};
use sojourn_service::access::Grants;

use crate::run_error::RunError;

/// How long to wait for a response from a seed node, which is an existing node that is contacted to join the
/// cluster.
const SEED_RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Checks for problems that would prevent the node from running. Passes warnings and progress messages to
/// `report`.
///
/// # Errors
/// Returns every problem that was found, with advice on how to fix it.
pub(crate) async fn check_node_setup(config: &Config, report: impl Fn(String)) -> Result<(), RunError> {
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
    problems.extend(tls.as_ref().err().map(ToString::to_string));
    if let (Ok(key), Ok(tls)) = (key, tls) {
        let channels = TlsChannels::new(env, tls, config.transport.clone(), node.routes.clone());
        problems.extend(compare_cluster_key_with_seeds(config, &key, channels, report).await);
    }
    if problems.is_empty() { Ok(()) } else { Err(RunError::Check(problems)) }
}

/// Checks that the seed nodes have the same cluster key as this node, by comparing key fingerprints. Passes
/// progress messages to `report`, and returns an error message for each seed whose key differs.
async fn compare_cluster_key_with_seeds(
    config: &Config,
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
    let seed_fingerprints =
        fetch_key_fingerprints(seeds.clone(), &node.cluster_id, Arc::new(channels), SEED_RESPONSE_TIMEOUT)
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
        if theirs == ours {
            report(format!("seed {seed} has the same cluster key"));
        } else {
            let error = MembershipError::WrongClusterKey { ours, theirs, key_file: key_file.clone() };
            problems.push(format!("seed {seed}: {error}"));
        }
    }
    problems
}
