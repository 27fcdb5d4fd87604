//! Generates a node's `sojournd.toml`.

use sojourn_node::config::internal::Settings;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::internal::extra_config;

use super::options::NodeOptions;
use super::{ClusterSpec, NodeSpec};

/// Returns the file's text. Fails if the settings of `--extra-config` make it invalid.
pub(super) fn render_node_config(
    cluster: &ClusterSpec,
    node: &NodeSpec,
    options: &NodeOptions,
) -> Result<String, CliError> {
    let text = render_generated_settings(cluster, node, options);
    let Some(extra) = &options.extra_config else { return Ok(text) };
    let mut config = text.parse::<toml::Table>().map_err(|error| CliError::Other(error.to_string()))?;
    extra_config::merge(&mut config, extra);
    let text = config.to_string();
    Settings::parse(&text).map_err(|error| {
        CliError::Usage(format!(
            "with --extra-config, the configuration of {} is invalid: {error}",
            node.name
        ))
    })?;
    Ok(text)
}

fn render_generated_settings(cluster: &ClusterSpec, node: &NodeSpec, options: &NodeOptions) -> String {
    let seeds: Vec<String> = cluster.seed_addresses().into_iter().map(quoted).collect();
    let operations = match (node.operations_port, options.operations_listen().rsplit_once(':')) {
        (Some(port), Some((host, _))) => format!("{host}:{port}"),
        _ => options.operations_listen().to_owned(),
    };
    format!(
        r#"# Configuration for node {name}. Run `sojournd --print-default-config` to see all settings.
[node]
cluster_id = "{cluster_id}"
name = "{name}"
region = "{region}"
listen = "{wildcard_host}:{port}"
advertise = {address}
data_dir = "/var/lib/sojourn"
founder = "{founder}"
seeds = [{seeds}]

[tls]
cert_file = "/etc/sojourn/tls/node.pem"
key_file = "/etc/sojourn/tls/node.key"
ca_file = "/etc/sojourn/tls/ca.pem"

[keys]
cluster_key_file = "/etc/sojourn/cluster.key"

[replication]
# In a region of three or more nodes, stop serving without a majority. See `sojourn node serve-alone --help`.
minority = "stop"

[api]
health_listen = {operations}
console_password_file = "/etc/sojourn/console-password"
{http}{redis}"#,
        name = node.name,
        cluster_id = cluster.cluster_id,
        region = node.region,
        wildcard_host = wildcard_host(node),
        port = node.address.rsplit(':').next().unwrap_or_default(),
        address = quoted(&node.address),
        founder = cluster.nodes[0].name,
        seeds = seeds.join(", "),
        operations = quoted(&operations),
        http = render_http_sections(node, options).unwrap_or_default(),
        redis = render_redis_section(node, options).unwrap_or_default(),
    )
}

fn render_redis_section(node: &NodeSpec, options: &NodeOptions) -> Option<String> {
    let redis = options.redis.as_ref()?;
    let listen = listen_address(node, redis.listen.as_deref(), node.redis_port?);
    Some(format!(
        r#"
[redis]
listen = {listen}
{transport} = true
password_file = "/etc/sojourn/redis-password"
"#,
        listen = quoted(&listen),
        transport = if redis.plaintext { "allow_plaintext" } else { "tls" },
    ))
}

pub(super) fn render_http_sections(node: &NodeSpec, options: &NodeOptions) -> Option<String> {
    let listen = listen_address(node, options.http.as_ref()?.listen.as_deref(), node.http_port?);
    Some(format!(
        r#"
[access]
api_keys_file = "/etc/sojourn/api-keys.toml"

[http]
listen = {listen}
tls = true
"#,
        listen = quoted(&listen),
    ))
}

/// Combines `port` with the host of the `configured` address, or else with all interfaces.
fn listen_address(node: &NodeSpec, configured: Option<&str>, port: u16) -> String {
    let host = configured.and_then(|address| Some(address.rsplit_once(':')?.0));
    format!("{}:{port}", host.unwrap_or(wildcard_host(node)))
}

fn wildcard_host(node: &NodeSpec) -> &'static str {
    if node.host().contains(':') { "[::]" } else { "0.0.0.0" }
}

fn quoted(text: &str) -> String {
    toml::Value::from(text).to_string()
}
