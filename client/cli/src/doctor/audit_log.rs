//! Reports nodes that cannot write their audit logs. This module is pure: it uses no clock, randomness or I/O.

use sojourn_client::cluster_types::GetStatusResponse;
use sojourn_toolkit::cluster::NodeStatusView;

use super::finding::{Finding, ProblemKind};
use super::nodes::build_finding_for_affected_nodes;
use crate::time_format::format_duration_ms;

pub(super) fn find_failed_audit_logs(views: &[NodeStatusView], now_ms: u64) -> Vec<Finding> {
    let impacts = [
        (
            true,
            "These nodes reject logins and other audited requests. Reads, logouts and revocations continue.",
        ),
        (false, "Audit lines are buffered in memory, and are lost if the buffer fills or the node stops."),
    ];
    let findings = impacts.into_iter().filter_map(|(rejects_requests, impact)| {
        let describe = |status: &GetStatusResponse| {
            let failure = status.audit_log_failure.as_ref().filter(|it| it.rejects_requests == rejects_requests)?;
            Some(format!("for {}: {}", format_duration_ms(now_ms.saturating_sub(failure.since_ms)), failure.error))
        };
        let finding = build_finding_for_affected_nodes(views, ProblemKind::AuditLogFailed, "the audit log cannot be written", describe)?;
        Some(finding.with_user_impact(impact).with_remedy(
            "Free space for audit.file, or repair its disk. Do not restart the node, which discards the buffered lines.",
        ))
    });
    findings.collect()
}
