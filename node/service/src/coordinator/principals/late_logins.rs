//! Applies past global logouts to a Redis key whose user is recorded only now, after an upgrade or a new prefix rule.

use sojourn_base::status::Failure;
use sojourn_model::directory::period::{logout_check_time_ms, logout_record_key};
use sojourn_model::internal::erasure::last_logout_ms;
use sojourn_model::session::Session;

use super::PrincipalName;
use super::Principals;

impl Principals<'_> {
    /// Returns whether the principal may have had a global logout at or after `since_ms`, allowing for clock skew.
    pub(crate) async fn has_global_logout_since(
        self,
        name: PrincipalName<'_>,
        since_ms: u64,
    ) -> Result<bool, Failure> {
        if self.load_global_logouts(name).await?.is_empty() {
            return Ok(false);
        }
        let check_ms = logout_check_time_ms(self.engine.trusted_wall_ms()?);
        let earliest_ms = since_ms.saturating_sub(2 * self.engine.config().clock_offset_max_ms);
        self.coordinator
            .run_request_with_default_deadline(|progress| {
                // Data format 7 stored the logouts with the list.
                for key in
                    self.list_of(name).record_keys(check_ms).flat_map(|list| [logout_record_key(list), list])
                {
                    let record = self
                        .coordinator
                        .principals_and_policies
                        .try_read_record(key, &progress.loaded_records)?;
                    let Some(record) = record else { continue };
                    let state = Session::decode(&record, &self.coordinator.decode_limits)?;
                    if last_logout_ms(&state).is_some_and(|at_ms| at_ms >= earliest_ms) {
                        return Ok(true);
                    }
                }
                Ok(false)
            })
            .await
    }
}
