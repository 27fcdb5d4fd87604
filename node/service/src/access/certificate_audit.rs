//! Audits join requests, and requests with a revoked certificate.

use sojourn_base::internal::CertificateInfo;
use sojourn_base::security::PeerIdentity;
use sojourn_base::status::Reason;

use super::methods::{sanitize_request_path_for_audit, short_method_name};
use super::{AUDITED_DENIALS_BURST_MAX, AccessControl, OUTCOME_OK};
use crate::audit::AuditEntry;

const JOIN_PATH: &str = "/sojourn.membership.v1.MembershipService/Join";

impl AccessControl {
    /// Unstable. Audits a node's join request, which was accepted unless there is a `rejection`.
    #[doc(hidden)]
    pub fn audit_join(&self, certificate: &CertificateInfo, rejection: Option<Reason>) {
        self.audit_certificate(certificate, short_method_name(JOIN_PATH), rejection);
    }

    /// Unstable. Audits the rejection of a request for the gRPC method at `path`.
    #[doc(hidden)]
    pub fn audit_revoked_certificate(&self, certificate: &CertificateInfo, path: &str) {
        let path = if path == JOIN_PATH { path } else { sanitize_request_path_for_audit(path) };
        self.audit_certificate(certificate, short_method_name(path), Some(Reason::BadCertificate));
    }

    fn audit_certificate(&self, certificate: &CertificateInfo, method: &str, rejection: Option<Reason>) {
        let Some(audit) = &self.audit_log else { return };
        // The limit is per key, so that a stolen certificate cannot hide the denials of its successor.
        let is_within_limit = || {
            let usage = self.client_usage(&certificate.key_sha256.as_str().into());
            usage.denial_log_limiter.try_acquire(self.clock.monotonic(), 1, AUDITED_DENIALS_BURST_MAX).is_ok()
        };
        if rejection.is_some() && !is_within_limit() {
            return audit.count_unlogged_denial();
        }
        audit.record(AuditEntry {
            client: match &certificate.identity {
                PeerIdentity::Node { name, region } => format!("node/{region}/{name}"),
                PeerIdentity::Client { name } => name.clone(),
            },
            method: method.to_owned(),
            session: certificate.key_sha256.clone(),
            outcome: rejection.map_or(OUTCOME_OK, Reason::as_str).to_owned(),
            ..AuditEntry::default()
        });
    }
}
