//! Maintains a principal's session list on login, logout and eviction.

use std::sync::Arc;

use sojourn_base::status::{Failure, Reason};
use sojourn_model::command::{Changes, Command, Create, Update};
use sojourn_model::directory::period::{PERIOD_MS, Place};
use sojourn_model::directory::{Ended, Entry, OnSessionsMax, Principal};
use sojourn_model::session::{Key, SecretHash, VersionVector};
use sojourn_storage::engine::{Committed, ExecuteOptions};

use super::Scope;
use super::sessions_max::excess;
use crate::coordinator::validity::ended_by_principal;
use crate::coordinator::write::{Plan, login_of};
use crate::coordinator::{Coordinator, Deadline, Target, Terms, check_principal};

/// The maximum length of a device name, in bytes.
const DEVICE_BYTES_MAX: usize = 128;

/// A login that must be added to its principal's session list before the session is written.
pub struct Login {
    namespace: String,
    target: Target,
    device: String,
    /// The session's absolute deadline, in milliseconds since the Unix epoch.
    deadline_ms: u64,
    command: Command,
    options: ExecuteOptions,
}

impl Login {
    pub(in crate::coordinator) fn new(namespace: &str, plan: &Plan<'_>) -> Box<Self> {
        Box::new(Self {
            namespace: namespace.to_owned(),
            target: plan.target,
            device: plan.device.to_owned(),
            deadline_ms: plan.before.deadline_ms,
            command: Command::clone(&plan.command),
            options: plan.terms.execute_options(plan.target),
        })
    }
}

/// Identifies a session's entry in its principal's session list.
pub struct Listing {
    namespace: String,
    principal: String,
    key: Key,
}

impl Listing {
    pub(in crate::coordinator) fn new(namespace: &str, principal: &str, key: Key) -> Box<Self> {
        Box::new(Self { namespace: namespace.to_owned(), principal: principal.to_owned(), key })
    }
}

/// A change to a principal's record that permanently revokes the sessions above its session limit.
pub struct Eviction {
    namespace: String,
    principal: String,
    changes: Changes,
}

impl Eviction {
    pub(in crate::coordinator) fn new(place: Place<'_>, changes: Changes) -> Self {
        Self { namespace: place.namespace.to_owned(), principal: place.principal.to_owned(), changes }
    }
}

pub(in crate::coordinator) fn check_device(device: &str) -> Result<(), Failure> {
    if device.len() <= DEVICE_BYTES_MAX && !device.contains('\0') {
        return Ok(());
    }
    Err(Failure::field("changes.device", "at most 128 bytes long, with no NUL byte")
        .with("actual", device.len()))
}

/// Returns how much of a principal a login or logout must load. A session limit needs the whole list, but
/// also keeps that list short.
fn scope_of(key: Key, sessions_max: usize) -> Scope {
    if sessions_max > 0 { Scope::Whole } else { Scope::Session(key) }
}

impl Coordinator {
    /// Loads a principal with its whole session list, from disk if necessary.
    pub(super) async fn load_principal(
        &self,
        namespace: &str,
        name: &str,
        now_ms: u64,
    ) -> Result<Arc<Principal>, Failure> {
        self.load_scope(namespace, name, Scope::Whole, now_ms).await
    }

    async fn load_scope(
        &self,
        namespace: &str,
        name: &str,
        scope: Scope,
        now_ms: u64,
    ) -> Result<Arc<Principal>, Failure> {
        let place = self.records.place(namespace, name);
        let principal = self.load(|progress| self.records.principal(place, scope, now_ms, &progress.loaded));
        Ok(principal.await?.unwrap_or_default())
    }

    /// Returns the login time in a session's list entry, in milliseconds since the Unix epoch, or `None` if
    /// the session is not listed.
    pub async fn listed_login_ms(
        &self,
        namespace: &str,
        name: &str,
        key: Key,
        now_ms: u64,
    ) -> Result<Option<u64>, Failure> {
        let principal = self.load_scope(namespace, name, Scope::Session(key), now_ms).await?;
        Ok(principal.newest_first(now_ms).find(|entry| entry.key == key).map(|entry| entry.login_ms))
    }

    /// Adds a login to its principal's session list, and returns the principal's known global logouts.
    ///
    /// # Errors
    /// The engine would reject the write, or the principal has reached the policy's session limit.
    pub(in crate::coordinator) async fn begin_login(
        &self,
        login: &Login,
        deadline: Deadline,
    ) -> Result<VersionVector, Failure> {
        let name = login_of(&login.command).unwrap_or_default();
        if !name.is_empty() {
            // If other requests rejected this name, a global logout of the principal would be impossible.
            check_principal(name)?;
        }
        let policy = self.load_policy(&login.namespace).await?;
        // A login may evict the principal's oldest session, so first check that the engine would accept the
        // write.
        if policy.sessions_max() > 0
            && let Err(error) = self.engine.check(login.target.key, &login.command, &login.options).await
        {
            return Err(self.refusal(login.target, error).await);
        }
        let listing = Listing::new(&login.namespace, name, login.target.key);
        self.list_login(&listing, &login.device, login.deadline_ms, deadline).await
    }

    /// Writes a login's list entry, enforcing the session limit. Returns the principal's known global
    /// logouts. `deadline_ms` is the session's absolute deadline.
    pub(in crate::coordinator) async fn list_login(
        &self,
        listing: &Listing,
        device: &str,
        deadline_ms: u64,
        deadline: Deadline,
    ) -> Result<VersionVector, Failure> {
        let Listing { namespace, principal: name, key } = listing;
        if name.is_empty() {
            return Ok(VersionVector::new());
        }
        let policy = self.load_policy(namespace).await?;
        let now_ms = self.engine.trusted_wall_ms()?;
        let (key, sessions_max) = (*key, policy.sessions_max());
        let principal = self.load_scope(namespace, name, scope_of(key, sessions_max), now_ms).await?;
        let (own, others): (Vec<&Entry>, Vec<&Entry>) =
            principal.newest_first(now_ms).partition(|entry| entry.key == key);
        // Entries of expired or revoked sessions still count toward the limit, so remove those before
        // rejecting the login or evicting a valid session.
        let over = self.over(&principal, name, &policy, &others, now_ms, deadline).await;
        if policy.on_sessions_max() == OnSessionsMax::Refuse && over.len() < excess(&policy, others.len()) {
            let message = "the principal has reached the session limit of the namespace's policy";
            let failure = Failure::new(Reason::TooManySessions, message);
            return Err(failure.with("limit", sessions_max).with("actual", others.len() - over.len() + 1));
        }
        // A step-up without a device name keeps the device of the previous login.
        let device = match own.first() {
            Some(before) if device.is_empty() => before.device.clone(),
            _ => device.into(),
        };
        let region = self.router.region().into();
        let entry = Entry { login_ms: principal.next_login_ms(now_ms), key, deadline_ms, region, device };
        let changes = principal.login(&entry, sessions_max, &over, now_ms);
        self.list(namespace, name, changes, deadline).await?;
        Ok(principal.epoch())
    }

    /// Copies a session's list entry into its principal's record for the current period.
    pub(in crate::coordinator) async fn list_again(
        &self,
        listing: &Listing,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        let Listing { namespace, principal: name, key } = listing;
        let principal =
            self.load_scope(namespace, name, Scope::Session(*key), self.engine.trusted_wall_ms()?).await?;
        let Some(changes) = principal.list_again(key) else { return Ok(()) };
        self.list(namespace, name, changes, deadline).await
    }

    async fn list(
        &self,
        namespace: &str,
        principal: &str,
        changes: Changes,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        let listed = self.change_principal(namespace, principal, changes, Terms::default(), deadline).await;
        match listed.map(drop) {
            // The list is full, but the login can proceed: a global logout also revokes sessions that are not
            // listed.
            Err(failure) if failure.reason() == Reason::LimitExceeded => {
                sojourn_base::warn!(
                    "a login was not added to its principal's session list because the list is full"
                );
                Ok(())
            }
            listed => listed,
        }
    }

    /// Permanently records the eviction of sessions above the limit. If the write fails, they stay invalid
    /// only while they exceed the limit.
    pub(super) async fn settle(&self, namespace: &str, principal: &str, changes: Changes) {
        let deadline = Deadline::after(None, &self.config, &*self.env.clock);
        let terms = Terms::default();
        let settled = self.change_principal(namespace, principal, changes, terms, deadline).await;
        if let Err(failure) = settled {
            sojourn_base::debug!(
                reason = failure.reason().as_str(),
                "cannot record the eviction of sessions over the principal's limit; they may become valid \
                 again"
            );
        }
    }

    /// Writes an eviction, and returns the error for the request that found its session evicted.
    pub(in crate::coordinator) async fn evict(&self, eviction: Eviction) -> Failure {
        self.settle(&eviction.namespace, &eviction.principal, eviction.changes).await;
        ended_by_principal(&Ended::BySessionsMax)
    }

    /// Removes a session from its principal's session list. Errors are ignored, because a leftover entry does
    /// not make the session valid again.
    pub(in crate::coordinator) async fn unlist(&self, listing: &Listing, deadline: Deadline) {
        let Listing { namespace, principal: name, key } = listing;
        let Ok(now_ms) = self.engine.trusted_wall_ms() else { return };
        let Ok(policy) = self.load_policy(namespace).await else { return };
        let scope = scope_of(*key, policy.sessions_max());
        let Ok(principal) = self.load_scope(namespace, name, scope, now_ms).await else { return };
        let Some(changes) = principal.forget(key, policy.sessions_max(), now_ms) else { return };
        let forgotten = self.change_principal(namespace, name, changes, Terms::default(), deadline).await;
        if let Err(failure) = forgotten {
            sojourn_base::debug!(
                reason = failure.reason().as_str(),
                "cannot remove an ended session from its principal's session list"
            );
        }
    }

    /// Applies `changes` to the principal's record for the current period, creating the record if necessary.
    pub(super) async fn change_principal(
        &self,
        namespace: &str,
        principal: &str,
        changes: Changes,
        terms: Terms,
        deadline: Deadline,
    ) -> Result<Committed, Failure> {
        let now_ms = self.engine.trusted_wall_ms()?;
        let (key, ends_ms) = self.records.place(namespace, principal).current(now_ms);
        let timeout_ms = ends_ms.saturating_sub(now_ms).max(PERIOD_MS);
        let changes = Principal::named(changes, principal);
        let create = Create {
            namespace: Arc::from(namespace),
            idle_timeout_ms: timeout_ms,
            absolute_timeout_ms: timeout_ms,
            changes,
        };
        self.put(key, create, terms, deadline).await
    }

    /// Updates a record in the global partition, or creates it if it does not exist.
    pub(in crate::coordinator) async fn put(
        &self,
        key: Key,
        create: Create,
        Terms { options, limits, receipt, .. }: Terms,
        deadline: Deadline,
    ) -> Result<Committed, Failure> {
        let target = Target { key, partition: self.global(), shown: SecretHash::FIRST };
        let terms = || Terms { options: options.clone(), limits: limits.clone(), receipt, is_new_key: false };
        let update = || Command::Update(Update { changes: create.changes.clone(), ..Update::default() });
        match self.write(target, update(), terms(), deadline).await {
            Err(failure) if failure.reason() == Reason::SessionNotFound => {}
            written => return written,
        }
        match self.write(target, Command::Create(create.clone()), terms(), deadline).await {
            // A concurrent request has created the record, so retry the update.
            Err(failure) if failure.reason() == Reason::SessionExists => {}
            written => return written,
        }
        self.write(target, update(), terms(), deadline).await
    }
}
