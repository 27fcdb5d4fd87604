//! Ends the further records of a session ID whose session has ended. See `service::index_secrets`.

use bytes::Bytes;
use sojourn_base::status::Failure;
use sojourn_model::session::{Key, SessionView};

use super::Endings;
use crate::coordinator::principals::SessionListEntryId;
use crate::coordinator::{Deadline, PrincipalName};

impl Endings<'_> {
    /// Ends each live duplicate if `chosen` is a tombstone. Requests by ID already ignore it, but its tokens would stay
    /// valid, the previous release would serve it, and it could outlive that tombstone. Otherwise, counts them.
    pub(crate) async fn end_duplicates(
        self,
        chosen: &Bytes,
        duplicates: impl Iterator<Item = (Key, &Bytes)>,
    ) {
        let Ok(view) = SessionView::open(chosen, &self.coordinator.decode_limits) else { return };
        let Some(revocation) = view.revocation() else {
            let is_live = |(_, record): &(Key, &Bytes)| {
                SessionView::open(record, &self.coordinator.decode_limits).is_ok_and(|view| !view.has_ended())
            };
            return self
                .coordinator
                .counters
                .add_ignored_duplicates(duplicates.filter(is_live).count() as u64);
        };
        // The request may have spent its own time waiting for other regions.
        let deadline = Deadline::after(None, &self.coordinator.config, &*self.coordinator.env.clock);
        for (key, record) in duplicates {
            if let Err(failure) = self.end_duplicate(key, record, &revocation.reason, deadline).await {
                // The next request for the ID tries again.
                sojourn_base::debug!(reason = failure.reason().as_str(), "cannot end a duplicate session");
            }
        }
    }

    async fn end_duplicate(
        self,
        key: Key,
        record: &Bytes,
        reason: &str,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        let mut view = SessionView::open(record, &self.coordinator.decode_limits)?;
        if view.has_ended() {
            return Ok(());
        }
        let principal = view.take_auth_state()?.map_or("", |auth| auth.principal);
        let name = PrincipalName { namespace: view.namespace(), principal };
        self.end_session_by_key(name, key, Some(record), reason, deadline).await?;
        if !principal.is_empty() {
            self.coordinator
                .principals()
                .remove_from_session_list(&SessionListEntryId::new(name.namespace, principal, key), deadline)
                .await;
        }
        Ok(())
    }
}
