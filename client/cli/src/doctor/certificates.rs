//! Reports certificates that are near the end of their lifetime. This module is pure: it uses no clock, randomness or
//! I/O.

use sojourn_client::cluster_types::GetStatusResponse;
use sojourn_toolkit::cluster::NodeStatusView;

use super::finding::{Finding, ProblemKind};
use super::nodes::build_finding_for_affected_nodes;
use crate::time_format::format_relative_time;

/// The notice for a node of an older release, which does not report its certificate's lifetime: 30 days.
const FIXED_NOTICE_MS: u64 = 30 * 24 * 60 * 60 * 1_000;

/// The port, problem and effect for each kind of certificate.
const CERTIFICATES: [(&str, &str, &str); 3] = [
    ("", "the certificate expires soon", "Once it has expired, the node stops serving."),
    ("http", "the HTTP port's certificate expires soon", "Once it has expired, HTTP clients cannot connect."),
    (
        "operations",
        "the operations port's certificate expires soon",
        "Once it has expired, browsers, metric scrapers and health checks that verify it cannot connect.",
    ),
];

pub(super) fn find_expiring_certificates(views: &[NodeStatusView], now_ms: u64) -> Vec<Finding> {
    let findings = CERTIFICATES.into_iter().filter_map(|(port, problem, impact)| {
        let describe = |status: &GetStatusResponse| {
            let (warning_at_ms, expires_at_ms) = warning_and_expiry_times(status, port)?;
            (now_ms >= warning_at_ms).then(|| format_relative_time(expires_at_ms, now_ms))
        };
        let finding =
            build_finding_for_affected_nodes(views, ProblemKind::CertificateExpiry, problem, describe)?;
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
