//! What to forward, and where to.

use std::path::PathBuf;

/// The options of `sojourn forward`. There is no `Debug`, because the URL may contain a token.
#[derive(Clone)]
pub struct ForwardOptions {
    /// The namespace whose events are forwarded.
    pub namespace: String,
    /// The destination.
    pub url: String,
    /// Where the cursor for a webhook or for Kafka is stored.
    pub cursor_file: Option<PathBuf>,
    /// Whether to send logins and session contents.
    pub include_values: bool,
    /// Whether to also send the events that neither change a login nor end a session.
    pub all_events: bool,
    /// The webhook's signing secrets.
    pub secret_file: Option<PathBuf>,
    /// The password for Kafka or PostgreSQL.
    pub password_file: Option<PathBuf>,
    /// The CAs to trust instead of the system's.
    pub ca_file: Option<PathBuf>,
}
