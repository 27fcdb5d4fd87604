//! Generates a node's `sojournd.toml`.

use super::options::NodeOptions;
use super::{ClusterSpec, NodeSpec};

pub(super) fn render_node_config(cluster: &ClusterSpec, node: &NodeSpec, options: &NodeOptions) -> String {
    let seeds: Vec<String> = cluster.seed_addresses().into_iter().map(quoted).collect();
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
{redis}"#,
        name = node.name,
        cluster_id = cluster.cluster_id,
        region = node.region,
        wildcard_host = wildcard_host(node),
        port = node.address.rsplit(':').next().unwrap_or_default(),
        address = quoted(&node.address),
        founder = cluster.nodes[0].name,
        seeds = seeds.join(", "),
        operations = quoted(options.operations_listen()),
        redis = render_redis_section(node, options).unwrap_or_default(),
    )
}

fn render_redis_section(node: &NodeSpec, options: &NodeOptions) -> Option<String> {
    let redis = options.redis.as_ref()?;
    let configured_host = redis.listen.as_deref().and_then(|address| Some(address.rsplit_once(':')?.0));
    let listen = format!("{}:{}", configured_host.unwrap_or(wildcard_host(node)), node.redis_port?);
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

fn wildcard_host(node: &NodeSpec) -> &'static str {
    if node.host().contains(':') { "[::]" } else { "0.0.0.0" }
}

fn quoted(text: &str) -> String {
    toml::Value::from(text).to_string()
}
