//! Reports certificates that are revoked, or near the end of their lifetime. This module is pure: it uses no clock,
//! randomness or I/O.

use std::collections::BTreeSet;

use sojourn_client::cluster_types::GetStatusResponse;
use sojourn_toolkit::cluster::NodeStatusView;

use super::finding::{Finding, ProblemKind, format_truncated_list};
use super::nodes::build_finding_for_affected_nodes;
use crate::time_format::format_relative_time;

/// The notice for a node of an older release, which does not report its certificate's lifetime: 30 days.
const FIXED_NOTICE_MS: u64 = 30 * 24 * 60 * 60 * 1_000;

/// The port, name and effect for each kind of certificate.
const CERTIFICATES: [(&str, &str, &str); 3] = [
    ("", "the certificate", "Once it has expired, the node stops serving."),
    ("http", "the HTTP port's certificate", "Once it has expired, HTTP clients cannot connect."),
    (
        "operations",
        "the operations port's certificate",
        "Once it has expired, browsers, metric scrapers and health checks that verify it cannot connect.",
    ),
];

pub(super) fn find_revoked_members(views: &[NodeStatusView]) -> Option<Finding> {
    let peers = views.iter().flat_map(|view| &view.status).flat_map(|status| &status.peers);
    let names: BTreeSet<_> = peers.filter(|peer| peer.certificate_revoked).map(|peer| &peer.name).collect();
    (!names.is_empty()).then(|| {
        Finding::new(
            ProblemKind::CertificateRevoked,
            format_truncated_list(names),
            "the certificate was revoked",
        )
        .with_user_impact("Other nodes reject it, so it also appears to be down or partitioned.")
        .with_remedy("Run `sojourn node remove`, or install a new certificate and start the node.")
    })
}

pub(super) fn find_expiring_certificates(views: &[NodeStatusView], now_ms: u64) -> Vec<Finding> {
    let cases = CERTIFICATES.into_iter().flat_map(|certificate| [(certificate, true), (certificate, false)]);
    let findings = cases.filter_map(|((port, name, impact), has_expired)| {
        let describe = |status: &GetStatusResponse| {
            let (warning_at_ms, expires_at_ms) = warning_and_expiry_times(status, port)?;
            (now_ms >= warning_at_ms && has_expired == (now_ms > expires_at_ms))
                .then(|| format_relative_time(expires_at_ms, now_ms))
        };
        let problem = format!("{name} {}", if has_expired { "has expired" } else { "expires soon" });
        let finding =
            build_finding_for_affected_nodes(views, ProblemKind::CertificateExpiry, &problem, describe)?;
        Some(finding.with_user_impact(impact).with_remedy("Install a renewed certificate."))
    });
    findings.collect()
}

fn warning_and_expiry_times(status: &GetStatusResponse, port: &str) -> Option<(u64, u64)> {
    if let Some(certificate) = status.certificates.iter().find(|it| it.port == port) {
        return Some((certificate.warning_at_ms, certificate.expires_at_ms));
    }
    // The oldest releases report 0.
    let expires_at_ms =
        Some(status.certificate_expires_at_ms).filter(|at_ms| port.is_empty() && *at_ms > 0)?;
    Some((expires_at_ms.saturating_sub(FIXED_NOTICE_MS), expires_at_ms))
}
