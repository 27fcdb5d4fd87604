//! The metrics of certificate lifetimes, index keys and the audit log.

use sojourn_base::internal::CertificateExpiry;
use sojourn_service::audit::AuditLog;

use super::page::MetricsPage;
use super::{Metrics, bool_to_f64, count_to_f64};

impl Metrics {
    pub(super) fn add_security_metrics(&self, page: &mut MetricsPage) {
        page.add_gauge(
            "sojourn_certificate_lifetime_seconds",
            "Length of the validity period of this node's certificate",
            count_to_f64(self.tls.certificate_expiry().lifetime_ms()) / 1e3,
        );
        let certificates = self.handler.settings.port_certificates();
        let seconds_by_port = |to_ms: fn(&CertificateExpiry) -> u64| {
            let sample = |it: &CertificateExpiry| {
                (vec![("port", it.port.unwrap_or_default().to_owned())], count_to_f64(to_ms(it)) / 1e3)
            };
            certificates.iter().map(sample).collect()
        };
        page.add_labeled_gauge(
            "sojourn_port_certificate_expiry_timestamp_seconds",
            "Expiry time of a port's own certificate, as a Unix timestamp",
            seconds_by_port(CertificateExpiry::expires_at_ms),
        );
        page.add_labeled_gauge(
            "sojourn_port_certificate_lifetime_seconds",
            "Length of the validity period of a port's own certificate",
            seconds_by_port(CertificateExpiry::lifetime_ms),
        );
        page.add_counter(
            "sojourn_duplicate_records_ignored",
            "Times that a request ignored a live record of its session ID under another index key",
            count_to_f64(self.handler.coordinator.counters.ignored_duplicate_count()),
        );
        let audit_log = self.handler.access_control.audit_log();
        page.add_gauge(
            "sojourn_audit_log_failing",
            "1 if this node cannot write its audit log, otherwise 0",
            bool_to_f64(audit_log.is_some_and(|log| log.failure().is_some())),
        );
        page.add_counter(
            "sojourn_audit_lines_lost",
            "Audit log lines that were dropped because the buffer was full, or were left incomplete by a crash",
            count_to_f64(audit_log.map_or(0, AuditLog::lost_line_total)),
        );
    }
}
