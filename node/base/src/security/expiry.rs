//! Decides when to warn that a certificate expires.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::ops::RangeInclusive;

/// The most days before a certificate expires that a node warns of it. Short-lived certificates get less notice.
pub const CERTIFICATE_EXPIRY_WARNING_DAYS: u64 = 30;

const MINUTE_MS: u64 = 60_000;
const HOUR_MS: u64 = 60 * MINUTE_MS;
const DAY_MS: u64 = 24 * HOUR_MS;

/// A certificate that a node presents, and its validity period.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateExpiry {
    /// The port that has this certificate to itself, or `None` for the node's certificate.
    pub port: Option<&'static str>,
    /// The validity period, in milliseconds since the Unix epoch.
    pub validity_ms: RangeInclusive<u64>,
}

impl CertificateExpiry {
    /// Returns when the certificate expires.
    #[must_use]
    pub fn expires_at_ms(&self) -> u64 {
        *self.validity_ms.end()
    }

    /// Returns the length of the validity period.
    #[must_use]
    pub fn lifetime_ms(&self) -> u64 {
        self.expires_at_ms().saturating_sub(*self.validity_ms.start())
    }

    /// Returns when warnings start. cert-manager and ACME clients renew when a third of the lifetime is left, so a
    /// warning in the last quarter means that a renewal is overdue.
    #[must_use]
    pub fn warning_at_ms(&self) -> u64 {
        self.expires_at_ms() - (self.lifetime_ms() / 4).min(CERTIFICATE_EXPIRY_WARNING_DAYS * DAY_MS)
    }

    /// Returns a warning if the certificate expires soon, or has expired.
    #[must_use]
    pub fn warning(&self, now_ms: u64) -> Option<String> {
        if now_ms < self.warning_at_ms() {
            return None;
        }
        let owner = self.port.map_or_else(|| "node".to_owned(), |port| format!("{port} port"));
        let state = match self.expires_at_ms().checked_sub(now_ms) {
            None => "has expired".to_owned(),
            Some(ms) if ms >= 2 * DAY_MS => format!("expires in {} days", ms / DAY_MS),
            Some(ms) if ms >= 2 * HOUR_MS => format!("expires in {} hours", ms / HOUR_MS),
            Some(ms) => format!("expires in {} min", ms / MINUTE_MS),
        };
        Some(format!("the {owner}'s certificate {state}; renew it"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warns_in_the_last_quarter_and_at_most_30_days_ahead() {
        for (lifetime_ms, notice_ms, text) in [
            (HOUR_MS, 15 * MINUTE_MS, "15 min"),
            (72 * HOUR_MS, 18 * HOUR_MS, "18 hours"),
            (365 * DAY_MS, 30 * DAY_MS, "30 days"),
        ] {
            let end_ms = DAY_MS + lifetime_ms;
            let expiry = CertificateExpiry { port: None, validity_ms: DAY_MS..=end_ms };
            assert_eq!(expiry.warning(end_ms - notice_ms - 1), None);
            assert!(expiry.warning(end_ms - notice_ms).unwrap().contains(text));
            assert!(expiry.warning(end_ms + 1).unwrap().contains("has expired"));
        }
    }
}
