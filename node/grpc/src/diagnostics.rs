//! Builds the human-readable warnings in a node's status.

use sojourn_base::internal::CertificateExpiry;
use sojourn_base::security::{KeyFingerprint, NodeTls};
use sojourn_membership::{Membership, Node};
use sojourn_model::session::ReplicaId;
use sojourn_service::audit::AuditLog;

use super::handler::RequestHandler;

/// Returns warnings about problems that do not prevent the node from serving traffic.
pub(super) fn status_warnings(
    handler: &RequestHandler,
    membership: &Membership,
    tls: &NodeTls,
) -> Vec<String> {
    let connectivity = handler.replication.watch_region_connectivity().borrow().clone();
    let is_serving = !handler.readiness.watch().borrow().region.is_excluded;
    let isolation_warning = (is_serving && !connectivity.missing.is_empty()).then(|| {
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
    let now_ms = handler.coordinator.env.clock.wall_ms();
    let certificates = handler.certificate_expiries(tls);
    let audit_failure = handler.access_control.audit_log().and_then(AuditLog::failure);
    let audit_warning =
        audit_failure.map(|failure| format!("the audit log cannot be written: {}", failure.error));
    let overload_warning = handler.coordinator.gate.is_overloaded().then(|| {
        "the node is overloaded, so requests that wait too long are rejected, except for logouts; add CPU cores or nodes".to_owned()
    });
    isolation_warning
        .into_iter()
        .chain(overload_warning)
        .chain(handler.coordinator.growth.shortage().map(|shortage| shortage.to_string()))
        .chain(certificates.iter().filter_map(|certificate| certificate.warning(now_ms)))
        .chain(audit_warning)
        .chain(handler.request_service.oidc_providers().warnings())
        .chain(handler.coordinator.counters.redis().usage_warnings())
        .chain(
            membership
                .nodes_with_different_cluster_key(handler.coordinator.router.local_replica())
                .map(key_warning),
        )
        .collect()
}

impl RequestHandler {
    /// Returns the node's certificate, followed by those of the ports that have their own.
    pub(super) fn certificate_expiries(&self, tls: &NodeTls) -> Vec<CertificateExpiry> {
        std::iter::once(tls.certificate_expiry()).chain(self.settings.port_certificates()).collect()
    }
}

fn join_node_names(membership: &Membership, replicas: &[ReplicaId]) -> String {
    let names = replicas.iter().filter_map(|replica| membership.nodes.get(replica));
    names.map(|node| node.name.as_str()).collect::<Vec<_>>().join(", ")
}
