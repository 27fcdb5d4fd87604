//! Maintains a principal's session list on login and logout.

use sojourn_base::status::Failure;
use sojourn_model::command::Command;
use sojourn_model::directory::provider_logout::written_claims;
use sojourn_model::directory::{Principal, SessionListEntry};
use sojourn_model::session::{Key, VersionVector};
use sojourn_model::step::SessionCommandError;
use sojourn_storage::engine::EngineError;

use super::list_records::ListPlace;
use super::renamed_entry::{device_name, link_to};
use super::{PrincipalDataToLoad, PrincipalName};
use crate::coordinator::verdict::AccessKind;

use super::Principals;
use crate::coordinator::pending::{ListedLogin, PendingLogin, SessionListEntryId};
use crate::coordinator::write_plan::login_principal_of_command;
use crate::coordinator::{Deadline, check_principal};

/// The maximum length of a device name, in bytes.
const DEVICE_NAME_BYTES_MAX: usize = 128;

pub(in crate::coordinator) fn check_device_name(device: &str) -> Result<(), Failure> {
    if device.len() <= DEVICE_NAME_BYTES_MAX && !device.contains('\0') {
        return Ok(());
    }
    Err(Failure::invalid_field("changes.device", "at most 128 bytes long, with no NUL byte")
        .with_metadata("actual", device.len()))
}

impl Principals<'_> {
    /// Returns when the principal `name` logged in to the session `key`, in milliseconds since the Unix
    /// epoch. Returns `None` if the session is not in the principal's session list.
    pub async fn load_login_time_ms(
        self,
        namespace: &str,
        name: &str,
        key: Key,
        now_ms: u64,
    ) -> Result<Option<u64>, Failure> {
        let entry = self
            .read_entry(
                PrincipalName { namespace, principal: name },
                key,
                self.coordinator.default_deadline(),
            )
            .await?;
        Ok(entry.filter(|entry| entry.deadline_ms > now_ms).map(|entry| entry.login_ms))
    }

    /// Returns a session's entry. If this node does not store the session, it may have to ask one that does.
    pub(super) async fn read_entry(
        self,
        name: PrincipalName<'_>,
        key: Key,
        deadline: Deadline,
    ) -> Result<Option<SessionListEntry>, Failure> {
        let list = self.list_of(name);
        let mut loaded = self.load_list_for_session(list, key).await?;
        if loaded.entry(&key).is_none() && !self.coordinator.endings().stores_session(key) {
            let shards = self.require_shards([self.shard_key(list, key)], deadline).await?;
            loaded = self.merge_with_global_list(list, &shards).await?;
        }
        Ok(loaded.entry(&key).filter(|_| !loaded.has_ended_by_name(&key)).cloned())
    }

    /// Adds a session to its user's list of sessions, before the login is written to the session itself.
    ///
    /// # Errors
    /// The storage engine would reject the login, or the user has reached the policy's session limit.
    pub(in crate::coordinator) async fn add_login_to_session_list(
        self,
        login: &PendingLogin,
        deadline: Deadline,
    ) -> Result<ListedLogin, Failure> {
        let name = login_principal_of_command(&login.command).unwrap_or_default();
        if !name.is_empty() {
            // If other requests rejected this name, a global logout of the principal would be impossible.
            check_principal(name)?;
        }
        let key = login.target_session.key;
        // A rejected login must change nothing, but listing stores its device and may evict idle sessions.
        match self.engine.dry_run_command(key, &login.command, &login.execute_options).await {
            // The commit fetches the rest of the record.
            Ok(()) | Err(EngineError::Refused(SessionCommandError::Partial)) => {}
            Err(error) => {
                return Err(self.coordinator.handle_rejected_write(login.target_session, error).await);
            }
        }
        let claims: Vec<_> = login.command.changes().into_iter().flat_map(written_claims).collect();
        for (claim, value) in claims {
            let logouts = self.coordinator.principals_and_policies.provider_logout_locator(
                &login.namespace,
                claim,
                &value,
            );
            self.index_claim(logouts, key, login.absolute_deadline_ms, deadline).await?;
        }
        let listing = SessionListEntryId::new(&login.namespace, name, key);
        let listed = self
            .add_to_session_list(&listing, &login.device_name, None, login.absolute_deadline_ms, deadline)
            .await?;
        // A logout may have arrived since the session was checked, and the new login would hide it. The tombstone that
        // this check writes makes the engine reject the login.
        if !matches!(login.command, Command::Create(_))
            && let Ok(Some(record)) = self.engine.read(key).await
        {
            let now_ms = self.engine.trusted_wall_ms()?;
            self.coordinator
                .run_request_with_default_deadline(|progress| {
                    self.coordinator.try_find_denial(key, &record.state, AccessKind::Listed, now_ms, progress)
                })
                .await?;
        }
        Ok(listed)
    }

    /// Adds a session to its user's session list, and checks the per-user session limit.
    ///
    /// A Redis key that is `renamed_from` another takes its place under the limit. The other entry stays until the commit,
    /// which may yet fail.
    pub(in crate::coordinator) async fn add_to_session_list(
        self,
        listing: &SessionListEntryId,
        device: &str,
        mut renamed_from: Option<Key>,
        absolute_deadline_ms: u64,
        deadline: Deadline,
    ) -> Result<ListedLogin, Failure> {
        let name = listing.name();
        if name.principal.is_empty() {
            return Ok(ListedLogin::default());
        }
        let list = self.list_of(name);
        let key = listing.session_key;
        // Older nodes would count both entries.
        if let Some(previous) = renamed_from.take_if(|_| !self.engine.is_upgrade_finalized()) {
            let previous = SessionListEntryId::new(name.namespace, name.principal, previous);
            Box::pin(self.remove_from_session_list(&previous, deadline)).await;
        }
        // Read the logouts first. One that finds this login's entry is then certain to end the session.
        let seen_logouts = self.load_global_logouts(name).await?;
        let policy = self.coordinator.policies().load_policy(name.namespace).await?;
        let displaced = self.make_room_for_login(name, [Some(key), renamed_from], &policy, deadline).await?;
        let loaded = self.load_list_for_session(list, key).await?;
        let previous_entry = match renamed_from {
            Some(previous) => self.load_list_for_session(list, previous).await?.entry(&previous).cloned(),
            None => None,
        };
        let device = match (renamed_from, loaded.entry(&key)) {
            (Some(previous), _) => link_to(previous, previous_entry.as_ref()).into(),
            // A step-up without a device name keeps the device of the previous login.
            (_, Some(previous)) if device.is_empty() => device_name(previous).into(),
            _ => device.into(),
        };
        let now_ms = self.engine.trusted_wall_ms()?;
        let place = self.place_for_entry(key, Some(&policy));
        let after_previous_ms = previous_entry.map_or(0, |it| it.login_ms + 1);
        let mut login_ms = loaded.timestamp_for_new_login_ms(now_ms).max(after_previous_ms);
        if place == ListPlace::Shard {
            login_ms = login_ms
                .max(self.login_clock.next_ms(list.current_record_key_and_expiry_ms(now_ms).0, now_ms));
        }
        let region = self.coordinator.router.local_region().into();
        let entry = SessionListEntry { login_ms, key, deadline_ms: absolute_deadline_ms, region, device };
        self.add_entry(list, place, &loaded, &entry, deadline).await?;
        Ok(ListedLogin { seen_logouts, displaced })
    }

    /// Returns the version vector of the principal's global logouts that this node has.
    pub(crate) async fn load_global_logouts(self, name: PrincipalName<'_>) -> Result<VersionVector, Failure> {
        Ok(self
            .load_principal(self.list_of(name), PrincipalDataToLoad::Logouts)
            .await?
            .global_logout_version_vector())
    }

    /// Writes a session's entry again if it is in the global partition. Those records expire after 100 to 200 days, so a
    /// long-lived session would otherwise stop being listed.
    pub(in crate::coordinator) async fn renew_session_list_entry(
        self,
        listing: &SessionListEntryId,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        let list = self.list_of(listing.name());
        let key = listing.session_key;
        let global = self.load_principal(list, PrincipalDataToLoad::SingleSession(key)).await?;
        let Some(entry) = global.entry(&key) else { return Ok(()) };
        let place = self
            .place_for_entry(key, Some(&*self.coordinator.policies().load_policy(&listing.namespace).await?));
        self.add_entry(list, place, &Principal::default(), entry, deadline).await
    }

    /// Removes a session from its principal's session list. Errors are ignored, because a leftover entry does
    /// not make the session valid again.
    pub(in crate::coordinator) async fn remove_from_session_list(
        self,
        listing: &SessionListEntryId,
        deadline: Deadline,
    ) {
        let list = self.list_of(listing.name());
        let key = listing.session_key;
        let Ok(loaded) = self.load_list_for_session(list, key).await else { return };
        self.remove_entries(list, loaded.entry(&key).into_iter().collect(), deadline).await;
    }
}
