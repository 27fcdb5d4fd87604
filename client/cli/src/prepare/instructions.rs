//! Prints what to do with the generated files.

use serde_json::json;
use sojourn_toolkit::output::Output;

use super::files::ClusterFilesOutputDir;
use super::{Changes, ClusterSpec};
use crate::args::PrepareClusterFilesArgs;

pub(super) fn print(
    cluster: &ClusterSpec,
    changes: &Changes,
    args: &PrepareClusterFilesArgs,
    output: &Output,
) {
    let dir = args.dir.display();
    let is_changed = |node| args.renew || changes.added.contains(node) || changes.http_enabled.contains(node);
    let written: Vec<_> = cluster.nodes.iter().filter(|node| is_changed(*node)).collect();
    for &node in &written {
        let name = &node.name;
        let host = node.host();
        if changes.added.contains(node) {
            let redis =
                node.redis_port.map_or("no Redis port".to_owned(), |port| format!("Redis port {port}"));
            let http = node.http_port.map(|port| format!(", HTTP port {port}")).unwrap_or_default();
            output.print_line(format!("Copy {dir}/nodes/{name} to /etc/sojourn on {host} ({redis}{http})"));
        } else if args.renew {
            let needs_restart = ClusterFilesOutputDir::new(&args.dir).uses_systemd_credentials(node);
            let action = if needs_restart { "restart" } else { "reload" };
            output.print_line(format!(
                "Copy {dir}/nodes/{name}/tls to /etc/sojourn/tls on {host}, and {action} sojournd"
            ));
        }
        if changes.http_enabled.contains(node) {
            output.print_line(format!(
                "Copy {dir}/nodes/{name}/api-keys.toml to /etc/sojourn on {host}, append \
                 {dir}/nodes/{name}/http.toml to its sojournd.toml, and restart sojournd"
            ));
        }
    }
    for client in cluster.clients.iter().filter(|client| args.renew || args.clients.contains(client)) {
        output.print_line(format!("Give client {client} the certificate in {dir}/clients/{client}"));
    }
    let has_redis = changes.added.iter().any(|node| node.redis_port.is_some());
    let files = if has_redis { "Redis password and the certificates" } else { "client certificate" };
    output.print_line(format!("Give your applications the {files} in {dir}/clients/application"));
    if cluster.options.http.is_some() {
        output.print_line(format!("HTTP clients need ca.pem and api-key from {dir}/clients/application"));
    } else {
        output.print_note(format!(
            "the Node.js and Python packages need the HTTP port; to enable it, run `sojourn prepare {dir} --http`"
        ));
    }
    if args.renew && changes.added.len() < cluster.nodes.len() {
        output.print_note(format!(
            "the replaced certificates are in {dir}/replaced, and stay valid until they expire or you run `sojourn \
             certificate revoke`"
        ));
    }
    if changes.added.len() == cluster.nodes.len() {
        output.print_line("");
        output.print_line("Then start sojournd on each machine, in any order, and run:");
        output.print_line(format!(
            "  sojourn context add {id} --ca {dir}/clients/operator/ca.pem --cert {dir}/clients/operator/client.pem \
             --key {dir}/clients/operator/client.key --endpoints {endpoints}",
            id = cluster.cluster_id,
            endpoints = cluster.seed_addresses().join(","),
        ));
        output.print_line("  sojourn status");
    }
    output.print_json(&json!({ "cluster_id": cluster.cluster_id, "nodes": written }));
}
