//! Builds the human-readable not-ready reasons and warnings in a node's status.

use sojourn_base::security::{KeyFingerprint, NodeTls, WARNING_DAYS};
use sojourn_membership::{Membership, Node, NodeState};
use sojourn_model::session::ReplicaId;

use super::handler::Handler;

/// Returns the reasons why the node is not ready to serve traffic. The list is empty if the node is ready.
pub(super) fn not_ready_reasons(handler: &Handler, membership: &Membership, stops: bool) -> Vec<String> {
    let mut reasons = Vec::new();
    let company = handler.replication.company().borrow().clone();
    if stops {
        reasons.push("the node is shutting down".to_owned());
    } else if let Some((ours, theirs)) = membership.foreign_key(handler.coordinator.router.own()) {
        reasons.push(format!(
            "WRONG_CLUSTER_KEY: this node's cluster key has fingerprint {ours}, but most nodes use {theirs}, \
             so it cannot find their sessions; replace it with a node that has the correct key in \
             keys.cluster_key_file"
        ));
    } else if let Err(off) = handler.coordinator.engine.trusted_wall_ms() {
        reasons.push(off.to_string());
    } else if company.is_awaited {
        let missing = names(membership, &company.missing);
        reasons.push(format!(
            "the node has just started and is waiting for other nodes in its region: {missing}"
        ));
    } else if !handler.coordinator.readiness.is_ready() {
        let state = membership.nodes.get(&handler.coordinator.router.own()).map(|node| node.state);
        reasons.push(match state {
            Some(NodeState::Draining) => "the node is drained: other nodes serve its partitions".to_owned(),
            _ => "the node is not an active cluster member yet".to_owned(),
        });
    } else if !handler.coordinator.engine.is_current() {
        reasons.push(match handler.replication.missing_entries() {
            0 => "the node is catching up: it is waiting to hear from its peers".to_owned(),
            writes => format!("the node is catching up: {writes} writes are still missing"),
        });
    }
    if let Err(error) = handler.coordinator.engine.health() {
        reasons.push(error.to_string());
    }
    reasons
}

/// Returns warnings about problems that do not prevent the node from serving traffic.
pub(super) fn warnings(handler: &Handler, membership: &Membership, tls: &NodeTls) -> Vec<String> {
    let company = handler.replication.company().borrow().clone();
    let alone = (!company.missing.is_empty()).then(|| {
        let missing = names(membership, &company.missing);
        format!(
            "most nodes in this region are unreachable ({missing}); this node is serving from its local data"
        )
    });
    let key = |(node, theirs): (&Node, KeyFingerprint)| {
        let name = &node.name;
        format!(
            "WRONG_CLUSTER_KEY: node {name} uses a different cluster key (fingerprint {theirs}); compare \
             keys.cluster_key_file on both nodes"
        )
    };
    let days_left = tls.days_left();
    let expires = (days_left < WARNING_DAYS)
        .then(|| format!("the node's certificate expires in {days_left} days; renew it"));
    let unprotected = |(prefix, created): (String, u64)| {
        format!(
            "{created} Redis keys that start with {prefix:?} look like sessions but have no logout rule, so \
             a stale write can undo a logout; set after_delete in a [[redis.prefix]] section"
        )
    };
    alone
        .into_iter()
        .chain(expires)
        .chain(handler.coordinator.counters.redis().unprotected_families().into_iter().map(unprotected))
        .chain(membership.other_keys(handler.coordinator.router.own()).map(key))
        .collect()
}

fn names(membership: &Membership, replicas: &[ReplicaId]) -> String {
    let names = replicas.iter().filter_map(|replica| membership.nodes.get(replica));
    names.map(|node| node.name.as_str()).collect::<Vec<_>>().join(", ")
}
