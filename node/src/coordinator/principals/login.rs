//! A login: it remembers its principal's logouts, and is listed.

use std::sync::Arc;

use crate::coordinator::{Coordinator, Deadline, Target, Terms};
use crate::directory::period::PERIOD_MS;
use crate::directory::{Entry, OnSessionsMax, Principal};
use crate::engine::{Changes, Command, Committed, Create, Update};
use crate::session::{AuthBlock, Key, SecretHash};
use crate::status::{Failure, Reason};

/// Longest name of a device, in bytes.
const DEVICE_BYTES_MAX: usize = 128;

/// A login that is about to be written.
pub(in crate::coordinator) struct Login<'a> {
    pub(in crate::coordinator) namespace: &'a str,
    pub(in crate::coordinator) target: Target,
    pub(in crate::coordinator) device: &'a str,
    pub(in crate::coordinator) deadline_ms: u64,
}

pub(in crate::coordinator) fn check_device(device: &str) -> Result<(), Failure> {
    if device.len() <= DEVICE_BYTES_MAX && !device.contains('\0') {
        return Ok(());
    }
    Err(Failure::field("changes.device", "at most 128 bytes without a zero byte")
        .with("actual", device.len()))
}

impl Coordinator {
    /// Prepares a login: what it must remember, and its line in the principal's list.
    /// The line comes first, so that no session is live that the list does not have.
    ///
    /// # Errors
    /// The principal has as many sessions as the policy allows.
    pub(in crate::coordinator) async fn begin_login(
        &self,
        login: &Login<'_>,
        auth: &mut AuthBlock,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        if auth.principal.is_empty() {
            return Ok(());
        }
        let now_ms = self.engine.trusted_wall_ms()?;
        let policy = self.records.policy(login.namespace).await?;
        let principal = self.records.principal(login.namespace, &auth.principal, now_ms).await?;
        auth.epoch_seen = principal.epoch();
        let (key, sessions_max) = (login.target.key, policy.sessions_max());
        let (own, others): (Vec<&Entry>, Vec<&Entry>) =
            principal.newest_first(now_ms).partition(|entry| entry.key == key);
        let excess = if sessions_max > 0 { (others.len() + 1).saturating_sub(sessions_max) } else { 0 };
        let over = self.over(&principal, &auth.principal, &others, excess, now_ms, deadline).await;
        if policy.on_sessions_max() == OnSessionsMax::Refuse && over.len() < excess {
            let message = "the principal has as many sessions as the policy of the namespace allows";
            let failure = Failure::new(Reason::TooManySessions, message);
            return Err(failure.with("limit", sessions_max).with("actual", others.len() - over.len() + 1));
        }
        // A step-up that does not name the device is made on the one that the session has.
        let device = match own.first() {
            Some(before) if login.device.is_empty() => before.device.clone(),
            _ => login.device.into(),
        };
        let (deadline_ms, region) = (login.deadline_ms, self.router.region().into());
        let entry = Entry { login_ms: now_ms, key, deadline_ms, region, device };
        let changes = principal.login(&entry, sessions_max, &over, now_ms);
        self.list(login.namespace, &auth.principal, changes, deadline).await
    }

    /// Carries the line of a session over into its principal's record of the current period.
    pub(in crate::coordinator) async fn list_again(
        &self,
        namespace: &str,
        name: &str,
        key: &Key,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        let principal = self.records.principal(namespace, name, self.engine.trusted_wall_ms()?).await?;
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
            // Too many logins for the list: the session is none the less safe to end, by its epoch.
            Err(failure) if failure.reason() == Reason::LimitExceeded => {
                tracing::warn!("a login is not listed: its principal has too many");
                Ok(())
            }
            listed => listed,
        }
    }

    /// Ends for good those that are one too many. They are over all the same if this fails.
    pub(super) async fn settle(&self, namespace: &str, principal: &str, changes: Changes) {
        let deadline = Deadline::after(None, &self.config, &*self.env.clock);
        let terms = Terms::default();
        let settled = self.change_principal(namespace, principal, changes, terms, deadline).await;
        if let Err(failure) = settled {
            tracing::debug!(
                reason = failure.reason().as_str(),
                "sessions that are too many still may return"
            );
        }
    }

    /// Takes a session out of its principal's list. It is over all the same if this fails.
    pub(in crate::coordinator) async fn forget(
        &self,
        namespace: &str,
        auth: &AuthBlock,
        key: &Key,
        deadline: Deadline,
    ) {
        if auth.principal.is_empty() {
            return;
        }
        let Ok(now_ms) = self.engine.trusted_wall_ms() else { return };
        let Ok(principal) = self.records.principal(namespace, &auth.principal, now_ms).await else { return };
        let Ok(policy) = self.records.policy(namespace).await else { return };
        let Some(changes) = principal.forget(key, policy.sessions_max(), now_ms) else { return };
        let terms = Terms::default();
        let forgotten = self.change_principal(namespace, &auth.principal, changes, terms, deadline).await;
        if let Err(failure) = forgotten {
            tracing::debug!(reason = failure.reason().as_str(), "a session that has ended is still listed");
        }
    }

    /// Changes a principal's record of now.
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

    /// Changes a record of the global partition, or makes it.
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
            // Another call has made it meanwhile.
            Err(failure) if failure.reason() == Reason::SessionExists => {}
            written => return written,
        }
        self.write(target, update(), terms(), deadline).await
    }
}
