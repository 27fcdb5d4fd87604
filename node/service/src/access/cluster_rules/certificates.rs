//! Converts between entries and the certificate revocations that the transport enforces.

use sojourn_proto::access::v1::CertificateRevocation;

use super::{ClusterRules, Entry, Kind, Rule};

impl From<CertificateRevocation> for Entry {
    fn from(revocation: CertificateRevocation) -> Self {
        let CertificateRevocation { owner, key_sha256, issued_until_ms, revoked_at_ms: at_ms } = revocation;
        if key_sha256.is_empty() {
            Self { name: owner, at_ms, rule: Rule::RevokedCertificates { issued_until_ms } }
        } else {
            Self { name: key_sha256, at_ms, rule: Rule::RevokedPublicKey { owner } }
        }
    }
}

impl ClusterRules {
    pub(crate) fn certificate_revocations(&self) -> impl Iterator<Item = CertificateRevocation> {
        self.entries().filter_map(|entry| {
            let (owner, key_sha256, issued_until_ms) = match &entry.rule {
                Rule::RevokedCertificates { issued_until_ms } => {
                    (entry.name.clone(), String::new(), *issued_until_ms)
                }
                Rule::RevokedPublicKey { owner } => (owner.clone(), entry.name.clone(), 0),
                _ => return None,
            };
            Some(CertificateRevocation { owner, key_sha256, issued_until_ms, revoked_at_ms: entry.at_ms })
        })
    }

    /// Returns an entry that already revokes every certificate that `rule` would.
    pub(super) fn find_wider_revocation(&self, name: &str, rule: &Rule) -> Option<&Entry> {
        let entries = self.0.get(&(Kind::Certificate, name.to_owned()))?;
        entries.iter().find(|entry| match (&entry.rule, rule) {
            (
                Rule::RevokedCertificates { issued_until_ms: known },
                Rule::RevokedCertificates { issued_until_ms },
            ) => known >= issued_until_ms,
            (Rule::RevokedPublicKey { .. }, Rule::RevokedPublicKey { .. }) => true,
            _ => false,
        })
    }
}
