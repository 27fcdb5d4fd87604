//! The `sojourn up` command, which runs a local cluster in the foreground.

use std::env::VarError;
use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use sojourn_toolkit::cluster::control::{self, ControlRequest, ControlResponse};
use sojourn_toolkit::cluster::{
    BASE_PORT_DEFAULT, LocalCluster, LocalClusterSpec, NodeProcessReport, NodeStatusView,
    REDIS_PASSWORD_VARIABLE, StandaloneNode,
};
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::internal::extra_config;
use sojourn_toolkit::output::Output;

use super::signals::ShutdownSignals;
use super::up_table::LiveNodeTable;
use crate::args::UpArgs;

/// How often the node table is refreshed.
const TABLE_REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// The default HTTP port for the first node's web console and metrics. It is used only if the first node's
/// gRPC port is `BASE_PORT_DEFAULT`.
const HTTP_PORT_DEFAULT: u16 = 7101;
/// The default Redis port of the first node. It is used only if that node's gRPC port is `BASE_PORT_DEFAULT`.
const REDIS_PORT_DEFAULT: u16 = 7201;
/// The default HTTP API port of the first node, under the same condition.
const API_PORT_DEFAULT: u16 = 7301;
/// The region of a standalone node. The examples in the documentation use this name.
const STANDALONE_REGION: &str = "eu";

/// Runs a local cluster until Ctrl-C or SIGTERM.
pub(crate) async fn run(data_dir: &Path, mut args: UpArgs, output: &Output) -> Result<(), CliError> {
    if let Ok(ControlResponse::Nodes(nodes)) =
        control::send_control_request(data_dir, &ControlRequest::ListNodes).await
    {
        return Err(CliError::Other(already_running_message(data_dir, &nodes)));
    }
    if args.standalone {
        args.shape.regions = Some(vec![STANDALONE_REGION.to_owned()]);
        args.shape.nodes = Some(1);
    }
    let mut spec = LocalClusterSpec::new(data_dir, &args.shape, args.base_port)?;
    spec.http_base_port =
        args.operations_port.or_else(|| default_base_port_if_available(&spec, HTTP_PORT_DEFAULT));
    spec.redis_base_port =
        args.redis_port.or_else(|| default_base_port_if_available(&spec, REDIS_PORT_DEFAULT));
    spec.api_base_port = args.api_port.or_else(|| default_base_port_if_available(&spec, API_PORT_DEFAULT));
    if let Some(path) = &args.extra_config {
        spec.extra_config = extra_config::read(path)?;
    }
    if args.standalone {
        return run_standalone(spec, args.all_interfaces, output);
    }
    // Install the signal handlers before starting any node, so that an early Ctrl-C still stops the nodes
    // cleanly.
    let mut shutdown = ShutdownSignals::new()?;
    output.print_note(format!("starting {} nodes in {}", spec.cluster_state.nodes.len(), spec.dir.display()));
    let cluster = Arc::new(LocalCluster::start(spec).await?);
    let outcome = tokio::select! {
        outcome = monitor_cluster(&cluster, output) => outcome,
        () = shutdown.wait_for_signal() => Ok(()),
    };
    output.print_note("stopping the cluster; its data is kept");
    cluster.stop().await?;
    // Ignore the error: the socket may already be gone.
    let _ = std::fs::remove_file(&cluster.cluster_state().control_socket);
    outcome
}

/// Replaces this process with the only node of `spec`. Returns only on failure.
fn run_standalone(spec: LocalClusterSpec, all_interfaces: bool, output: &Output) -> Result<(), CliError> {
    let password = match std::env::var(REDIS_PASSWORD_VARIABLE) {
        Ok(password) => Some(password),
        Err(VarError::NotPresent) => None,
        // This error's own message would contain the password.
        Err(VarError::NotUnicode(_)) => {
            return Err(CliError::Usage(format!("{REDIS_PASSWORD_VARIABLE} is not valid UTF-8")));
        }
    };
    let dir = spec.dir.clone();
    let api_key_file = spec.api_base_port.map(|_| spec.api_key_file());
    let node = StandaloneNode::prepare(spec, all_interfaces, password.as_deref())?;
    output.print_note("starting a development node; never use it in production");
    output.print_note(format!("the Redis password is in {}", node.redis_password_file().display()));
    output.print_note(format!("the client certificate is in {}", dir.join("tls").display()));
    if let Some(file) = api_key_file {
        output.print_note(format!("the API key is in {}", file.display()));
    }
    Err(node.exec())
}

/// Returns `first_port` if the range of ports that starts there, with one port per node, is free. Returns
/// `None` if a port is in use, or if the cluster does not use the default gRPC base port.
fn default_base_port_if_available(spec: &LocalClusterSpec, first_port: u16) -> Option<u16> {
    let nodes = &spec.cluster_state.nodes;
    let uses_default_base_port = nodes.first()?.address == format!("127.0.0.1:{BASE_PORT_DEFAULT}");
    let mut ports = (first_port..).take(nodes.len());
    (uses_default_base_port && ports.all(|port| TcpListener::bind(("127.0.0.1", port)).is_ok()))
        .then_some(first_port)
}

fn already_running_message(data_dir: &Path, nodes: &[NodeProcessReport]) -> String {
    let running = nodes.iter().filter_map(|node| Some(format!("{} (PID {})", node.name, node.pid?)));
    let running: Vec<String> = running.collect();
    format!(
        "a cluster is already running in {}: {}. Stop it with Ctrl-C in its terminal, or use --data to \
         choose another directory",
        data_dir.display(),
        running.join(", ")
    )
}

/// Monitors a local cluster until an error occurs. Accepts commands such as `sojourn node kill` on the
/// control socket, waits until all nodes are ready, and then keeps refreshing the node table.
async fn monitor_cluster(cluster: &Arc<LocalCluster>, output: &Output) -> Result<(), CliError> {
    control::spawn_control_server(cluster.clone())?;
    let mut ready = 0;
    cluster
        .wait_until_ready(|views| {
            let count = views.iter().filter(|view| view.is_ready()).count();
            if count != ready {
                ready = count;
                output.print_note(format!("{ready} of {} nodes are ready", views.len()));
            }
        })
        .await?;
    print_getting_started(cluster, output);
    let mut table = LiveNodeTable::new(output);
    loop {
        let views: Vec<NodeStatusView> = cluster.fetch_node_views(false).await;
        table.update(&views, &cluster.wan_links().wan_link_statuses());
        if let Err(error) = cluster.ensure_no_node_crashed().await {
            table.print_warning(&error.to_string());
        }
        tokio::time::sleep(TABLE_REFRESH_INTERVAL).await;
    }
}

fn print_getting_started(cluster: &LocalCluster, output: &Output) {
    let state = cluster.cluster_state();
    let dir = cluster.spec().dir.display();
    let first = &state.nodes[0];
    let first_region = &first.region;
    let last_region = state.regions.last().unwrap_or(&first.region);
    let name = &first.name;
    let flag = format!("--data {dir}");
    output.print_line("");
    output.print_line("The cluster is up. In another terminal:");
    for command in [
        format!("session create --region {first_region} --attr user=alice"),
        format!("session get ID --region {last_region}"),
        "status --digests".to_owned(),
        format!("link isolate {last_region}"),
        "link heal --all".to_owned(),
        format!("node kill {name}"),
        format!("node restart {name}"),
    ] {
        output.print_line(format!("  sojourn {flag} {command}"));
    }
    output.print_line("");
    output.print_line(format!("endpoint      {} (cluster ID {})", first.address, state.cluster_id));
    output.print_line(format!("CA            {}", state.ca_file.display()));
    output.print_line(format!("certificate   {}", state.cert_file.display()));
    output.print_line(format!("private key   {}", state.key_file.display()));
    output.print_line(format!("logs          {dir}/logs"));
    if let Some(url) = cluster.spec().operations_url(first) {
        let password = cluster.spec().console_password_file();
        output.print_line(format!("console       {url}/ (password in {})", password.display()));
        output.print_line(format!("metrics       {url}/metrics (other nodes use the following ports)"));
    }
    if let Some(address) = cluster.spec().redis_address(first) {
        output.print_line(format!("redis         {address} (other nodes use the following ports)"));
    }
    let api_url = cluster.spec().api_url(first);
    if let Some(url) = &api_url {
        let key_file = cluster.spec().api_key_file();
        output.print_line(format!("HTTP API      {url} (other nodes use the following ports)"));
        output.print_line(format!("API key       {}", key_file.display()));
        output.print_line("");
        output.print_line("Create a session over HTTP:");
        output.print_line(format!("  {}", curl_command(url, &key_file, &state.ca_file)));
        output.print_line("");
    }
    output.print_line("Ctrl-C stops all nodes and keeps their data.");
    output.print_line("");
    output.print_json_line(&json!({ "event": "ready", "cluster": state, "api_url": api_url }));
}

/// Returns a shell command that creates a session. It reads the key from its file, so that the key stays out of
/// terminal logs and shell histories.
fn curl_command(url: &str, key_file: &Path, ca_file: &Path) -> String {
    let quote = |path: &Path| format!("'{}'", path.display().to_string().replace('\'', r"'\''"));
    let trust =
        if url.starts_with("https:") { format!(" --cacert {}", quote(ca_file)) } else { String::new() };
    format!(
        "curl{trust} -H \"Authorization: Bearer $(cat {})\" -H 'Content-Type: application/json' \
         -d '{{\"namespace\":\"default\"}}' {url}/sojourn.session.v1.SessionService/Create",
        quote(key_file)
    )
}

#[cfg(test)]
mod tests {
    use sojourn_node::config::internal::Settings;
    use sojourn_toolkit::args::shared::ClusterTopologyArgs;
    use sojourn_toolkit::cluster::find_free_base_port;

    use super::*;

    fn standalone_spec(dir: &Path) -> LocalClusterSpec {
        let shape = ClusterTopologyArgs {
            regions: Some(vec![STANDALONE_REGION.to_owned()]),
            nodes: Some(1),
            wan: Duration::ZERO,
            wan_jitter: Duration::ZERO,
            wan_bandwidth: None,
        };
        let mut spec = LocalClusterSpec::new(dir, &shape, Some(find_free_base_port(1).unwrap())).unwrap();
        spec.http_base_port = Some(7081);
        spec.redis_base_port = Some(6379);
        spec
    }

    #[test]
    fn standalone_node_leaves_loopback_only_on_request() {
        for (all_interfaces, host) in [(false, "127.0.0.1:"), (true, "0.0.0.0:")] {
            let dir = tempfile::tempdir().unwrap();
            StandaloneNode::prepare(standalone_spec(dir.path()), all_interfaces, None).unwrap();
            let config = Settings::read(&dir.path().join("config/eu-1.toml")).unwrap();
            for address in [&config.node.listen, &config.redis.listen, &config.api.health_listen] {
                assert!(address.starts_with(host), "{address}");
            }
            assert_eq!(config.node.advertised_host(), "127.0.0.1");
            assert!(config.redis.has_password());
        }
    }

    #[test]
    fn standalone_password_is_kept_until_a_valid_one_replaces_it() {
        let dir = tempfile::tempdir().unwrap();
        let spec = standalone_spec(dir.path());
        let password_after_start = |password| {
            let node = StandaloneNode::prepare(spec.clone(), false, password)?;
            Ok::<_, CliError>(std::fs::read_to_string(node.redis_password_file()).unwrap())
        };
        let generated = password_after_start(None).unwrap();
        assert_eq!(password_after_start(None).unwrap(), generated);
        assert_eq!(password_after_start(Some("a chosen password")).unwrap(), "a chosen password");

        let error = password_after_start(Some("hunter2")).unwrap_err().to_string();
        assert!(error.contains(REDIS_PASSWORD_VARIABLE) && !error.contains("hunter2"), "{error}");
        assert_eq!(password_after_start(None).unwrap(), "a chosen password");
    }
}
