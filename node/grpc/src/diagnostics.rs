//! Builds the human-readable not-ready reasons and warnings in a node's status.

use sojourn_base::security::{CERTIFICATE_EXPIRY_WARNING_DAYS, KeyFingerprint, NodeTls};
use sojourn_membership::{Membership, Node, NodeState};
use sojourn_model::session::ReplicaId;

use super::handler::RequestHandler;

/// Returns the reasons why the node is not ready to serve traffic. The list is empty if the node is ready.
pub(super) fn not_ready_reasons(
    handler: &RequestHandler,
    membership: &Membership,
    is_stopping: bool,
) -> Vec<String> {
    let mut reasons = Vec::new();
    let connectivity = handler.replication.watch_region_connectivity().borrow().clone();
    if is_stopping {
        reasons.push("the node is shutting down".to_owned());
    } else if let Some((local_key, majority_key)) =
        membership.find_cluster_key_mismatch(handler.coordinator.router.local_replica())
    {
        reasons.push(format!(
            "WRONG_CLUSTER_KEY: this node's cluster key has fingerprint {local_key}, but most nodes use {majority_key}, \
             so it cannot find their sessions; replace it with a node that has the correct key in \
             keys.cluster_key_file"
        ));
    } else if let Err(clock_error) = handler.coordinator.engine.trusted_wall_ms() {
        reasons.push(clock_error.to_string());
    } else if connectivity.is_awaited {
        let missing = join_node_names(membership, &connectivity.missing);
        reasons.push(format!(
            "the node has just started and is waiting for other nodes in its region: {missing}"
        ));
    } else if !handler.coordinator.readiness.is_ready() {
        let state = membership.nodes.get(&handler.coordinator.router.local_replica()).map(|node| node.state);
        reasons.push(match state {
            Some(NodeState::Draining) => "the node is drained: other nodes serve its partitions".to_owned(),
            _ => "the node is not an active cluster member yet".to_owned(),
        });
    } else if !handler.coordinator.engine.is_caught_up() {
        reasons.push(match handler.replication.missing_entry_count() {
            0 => "the node is catching up: it is waiting to hear from its peers".to_owned(),
            writes => format!("the node is catching up: {writes} writes are still missing"),
        });
    }
    if let Err(error) = handler.coordinator.engine.check_writable() {
        reasons.push(error.to_string());
    }
    reasons
}

/// Returns warnings about problems that do not prevent the node from serving traffic.
pub(super) fn status_warnings(
    handler: &RequestHandler,
    membership: &Membership,
    tls: &NodeTls,
) -> Vec<String> {
    let connectivity = handler.replication.watch_region_connectivity().borrow().clone();
    let isolation_warning = (!connectivity.missing.is_empty()).then(|| {
        let missing = join_node_names(membership, &connectivity.missing);
        format!(
            "most nodes in this region are unreachable ({missing}); this node is serving from its local data"
        )
    });
    let key_warning = |(node, fingerprint): (&Node, KeyFingerprint)| {
        let name = &node.name;
        format!(
            "WRONG_CLUSTER_KEY: node {name} uses a different cluster key (fingerprint {fingerprint}); compare \
             keys.cluster_key_file on both nodes"
        )
    };
    let days_left = tls.days_until_certificate_expiry();
    let expiry_warning = (days_left < CERTIFICATE_EXPIRY_WARNING_DAYS)
        .then(|| format!("the node's certificate expires in {days_left} days; renew it"));
    let logout_rule_warning = |(prefix, created): (String, u64)| {
        format!(
            "{created} Redis keys that start with {prefix:?} look like sessions but have no logout rule, so \
             a stale write can undo a logout; set after_delete in a [[redis.prefix]] section"
        )
    };
    isolation_warning
        .into_iter()
        .chain(expiry_warning)
        .chain(
            handler
                .coordinator
                .counters
                .redis()
                .prefixes_without_logout_protection()
                .into_iter()
                .map(logout_rule_warning),
        )
        .chain(
            membership
                .nodes_with_different_cluster_key(handler.coordinator.router.local_replica())
                .map(key_warning),
        )
        .collect()
}

fn join_node_names(membership: &Membership, replicas: &[ReplicaId]) -> String {
    let names = replicas.iter().filter_map(|replica| membership.nodes.get(replica));
    names.map(|node| node.name.as_str()).collect::<Vec<_>>().join(", ")
}
