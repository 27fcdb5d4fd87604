//! The record with the times of a cluster's last backups. It has only attributes, so older nodes replicate it too.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use super::policy::{encode_setting, highest_setting};
use crate::command::Changes;
use crate::session::Session;

/// Unstable. Whether a backup has all namespaces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackupCoverage {
    /// The client could export every namespace.
    Full,
    /// The client's grants covered only some namespaces.
    Partial,
}

impl BackupCoverage {
    /// Returns the name of the attribute, which is also the metric's label value.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Full => "full",
            Self::Partial => "partial",
        }
    }

    /// Returns when the last such backup started, or 0 if there has been none.
    #[must_use]
    pub fn last_time_ms(self, record: Option<&Session>) -> u64 {
        record.and_then(Session::body).and_then(|body| highest_setting(body, self.name())).unwrap_or(0)
    }

    /// Returns the changes that record a backup.
    #[must_use]
    pub fn changes_to_record(self, began_at_ms: u64) -> Changes {
        Changes {
            set_attributes: vec![(self.name().into(), encode_setting(began_at_ms))],
            ..Changes::default()
        }
    }
}
