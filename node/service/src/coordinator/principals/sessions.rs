//! Lists a principal's sessions.

use sojourn_base::status::Failure;
use sojourn_model::session::{Key, SessionView};

use super::Principals;
use super::list::EntryState;
use super::name::PrincipalName;
use super::renamed_entry::device_name;
use crate::coordinator::Deadline;

/// The most sessions that one response lists.
const LISTED_SESSIONS_MAX: usize = 16_384;

/// One of a principal's sessions. All times are in milliseconds since the Unix epoch.
#[derive(Clone)]
pub struct ListedSession {
    /// The session key.
    pub key: Key,
    /// When the principal logged in, in milliseconds since the Unix epoch.
    pub login_at_ms: u64,
    /// When the session expires regardless of use, in milliseconds since the Unix epoch.
    pub absolute_deadline_ms: u64,
    /// The region in which the principal logged in.
    pub region: String,
    /// The device name given at login. Empty if unknown.
    pub device: String,
    /// When the session was created, in milliseconds since the Unix epoch. If the session's record is
    /// unavailable, this is 0, as are `last_seen_ms` and the authentication assurance `level`.
    pub created_at_ms: u64,
    /// When the session was last marked as in use, as far as this node knows, in milliseconds since the Unix
    /// epoch.
    pub last_seen_ms: u64,
    /// The login's assurance level, which says how strongly the user authenticated.
    pub level: u32,
}

impl Principals<'_> {
    /// Returns a principal's valid sessions, with the newest login first, up to 16,384.
    ///
    /// # Errors
    /// A record cannot be read, or a partition has no reachable replica.
    pub async fn list_sessions(
        self,
        name: PrincipalName<'_>,
        deadline: Deadline,
    ) -> Result<Vec<ListedSession>, Failure> {
        name.validate()?;
        self.coordinator.require_caught_up().await?;
        // An omitted session must not become valid again when a newer one ends.
        self.enforce_session_limit(name, deadline).await?;
        let mut sessions = Vec::new();
        let list = self.load_whole_list(self.list_of(name), deadline).await?;
        for entry in self.newest_first(&list)? {
            if sessions.len() == LISTED_SESSIONS_MAX {
                break;
            }
            let mut listed = ListedSession {
                key: entry.key,
                login_at_ms: entry.login_ms,
                absolute_deadline_ms: entry.deadline_ms,
                region: entry.region.to_string(),
                device: device_name(&entry).to_owned(),
                created_at_ms: 0,
                last_seen_ms: 0,
                level: 0,
            };
            match self
                .check_entry(
                    Some(name.principal),
                    &entry,
                    deadline.remaining_wait_time(&*self.coordinator.env.clock),
                )
                .await?
            {
                EntryState::Valid(record) => {
                    let mut view = SessionView::open(&record, &self.coordinator.decode_limits)?;
                    listed.created_at_ms = view.created().wall_ms();
                    listed.last_seen_ms = view.last_seen_ms();
                    listed.level = view.take_auth_state()?.map_or(0, |auth| auth.assurance_level);
                }
                // The session may still be valid, so list it without the details.
                EntryState::Unavailable => {}
                _ => continue,
            }
            sessions.push(listed);
        }
        Ok(sessions)
    }
}
