//! What an audit log line says: an entry, and the values of a settings change.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};

/// The maximum size of one line's values, as JSON.
const VALUE_BYTES_MAX: usize = 64 << 10;
const GAP_METHOD: &str = "AuditGap";

/// A setting's value before and after a change. It must contain no secret, session ID, session value or user name.
#[derive(Clone, Debug)]
pub struct ChangedValues(Box<RawValue>);

impl ChangedValues {
    /// Describes a change from `old` to `new`.
    pub fn new(old: impl Serialize, new: impl Serialize) -> Self {
        #[derive(Serialize)]
        struct Change<Old, New> {
            old: Old,
            new: New,
        }
        // Only a map whose keys are not strings fails to serialize.
        Self(to_raw_value(&Change { old, new }).unwrap_or_default())
    }
}

/// The content of one line. It extends [`AuditEntry`], whose fields are frozen by a release.
#[derive(Debug, Default, Serialize)]
pub(super) struct AuditRecord {
    #[serde(flatten)]
    pub(super) entry: AuditEntry,
    #[serde(skip_serializing_if = "Option::is_none")]
    values: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    values_omitted: bool,
    /// When the log became unwritable.
    #[serde(skip_serializing_if = "Option::is_none")]
    since_ms: Option<u64>,
    /// Whether the node stopped during the gap, and so lost an unknown number of lines.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    restarted: bool,
}

impl AuditRecord {
    /// Omits values that exceed the limit of a line, or `bytes_left`.
    pub(super) fn new(entry: AuditEntry, values: Option<ChangedValues>, bytes_left: usize) -> Self {
        let values = values.map(|values| values.0);
        let values_omitted =
            values.as_ref().is_some_and(|it| it.get().len() > bytes_left.min(VALUE_BYTES_MAX));
        Self { entry, values: values.filter(|_| !values_omitted), values_omitted, ..Self::default() }
    }

    /// Reports that lines were delayed or lost until `at_ms`.
    pub(super) fn gap(since_ms: Option<u64>, at_ms: u64, lost: u64) -> Self {
        let entry = AuditEntry { at_ms, method: GAP_METHOD.to_owned(), lost, ..AuditEntry::default() };
        Self { entry, since_ms, ..Self::default() }
    }

    /// Reports a gap that began before the node started.
    pub(super) fn gap_across_restart(since_ms: u64, at_ms: u64) -> Self {
        Self { restarted: true, ..Self::gap(Some(since_ms), at_ms, 0) }
    }

    pub(super) fn is_gap(&self) -> bool {
        self.entry.method == GAP_METHOD
    }

    pub(super) fn value_bytes(&self) -> usize {
        self.values.as_ref().map_or(0, |values| values.get().len())
    }
}

/// The audit record of one request.
#[derive(Clone, Debug, Default, Serialize)]
pub struct AuditEntry {
    /// When the request completed, in milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// Who sent the request: the name in the client's certificate, or the Redis user name. Empty if the
    /// request came from another node or from this process itself.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub client: String,
    /// The name of the gRPC method, Redis command or other audited action.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub method: String,
    /// The namespace that the request accessed, if any.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    /// The session key (a hash of the namespace and session ID) in hexadecimal, as it appears in the change
    /// feed. It cannot be used as a session ID. For a change of access rules, it is the key's ID, the client or the
    /// Redis key prefix.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub session: String,
    /// Whether the request logged a principal in.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub login: bool,
    /// `OK`, or the reason why the request was rejected or failed.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub outcome: String,
    /// The number of earlier entries that were lost, because the queue was full or a crash interrupted a
    /// write.
    #[serde(skip_serializing_if = "is_zero")]
    pub lost: u64,
    /// The number of earlier denied requests that were not logged individually, because their clients
    /// exceeded the rate limit on logged denials.
    #[serde(skip_serializing_if = "is_zero")]
    #[serde(rename = "omitted_denials")]
    pub unlogged_denial_count: u64,
}

pub(super) fn is_zero(count: &u64) -> bool {
    *count == 0
}
