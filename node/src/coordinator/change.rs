//! Creating a session, and changing a live one.

use super::principals::{Login, check_device};
use super::{Coordinator, Deadline, Target, Terms, WriteOptions, Written, check_principal};
use crate::engine::{Changes, Command, Committed, Create, Expectation, Update};
use crate::session::AuthBlock;
use crate::session::retention::OPEN_ENDED_MS;
use crate::status::Failure;

/// Changes of a session's content.
#[derive(Clone, Debug, Default)]
pub struct SessionChanges {
    /// What changes.
    pub changes: Changes,
    /// The device of a login among them; empty: not known.
    pub device: String,
}

/// A session is to be created.
#[derive(Clone, Default)]
pub struct CreateSession {
    /// The namespace.
    pub namespace: String,
    /// How long after its last use it ends, in milliseconds; 0: as the policy says.
    pub idle_timeout_ms: u64,
    /// How long it may live, in milliseconds; 0: as the policy says.
    pub absolute_timeout_ms: u64,
    /// Time-outs that the policy does not allow are cut to the nearest that it does.
    pub clamp_timeouts: bool,
    /// It has no absolute time-out, unless the policy sets one.
    pub open_ended: bool,
    /// What it holds at first.
    pub changes: SessionChanges,
    /// Its id was drawn at random for this request, so there can be no such session yet.
    pub is_new_id: bool,
    /// How the write is to be made.
    pub options: WriteOptions,
}

/// A live session is to be changed.
#[derive(Clone, Default)]
pub struct UpdateSession {
    /// The namespace.
    pub namespace: String,
    /// What changes.
    pub changes: SessionChanges,
    /// The session is being used.
    pub touch: bool,
    /// A new idle time-out, in milliseconds.
    pub idle_timeout_ms: Option<u64>,
    /// Move the idle deadline to the second.
    pub exact_deadline: bool,
    /// What must hold at this replica; otherwise nothing is changed.
    pub expected: Vec<Expectation>,
    /// The answer is to have the session.
    pub return_session: bool,
    /// How the write is to be made.
    pub options: WriteOptions,
}

/// A live session is being used.
#[derive(Clone, Default)]
pub struct TouchSession {
    /// The namespace.
    pub namespace: String,
    /// A new idle time-out, in milliseconds.
    pub idle_timeout_ms: Option<u64>,
    /// Move the idle deadline to the second.
    pub exact_deadline: bool,
    /// How the write is to be made.
    pub options: WriteOptions,
}

/// A change of a live session.
pub(super) struct Change<'a> {
    pub(super) namespace: &'a str,
    pub(super) target: Target,
    pub(super) changes: SessionChanges,
    pub(super) options: WriteOptions,
}

impl Coordinator {
    /// Creates a session under a key that is new, and logs its principal in if it has one.
    ///
    /// # Errors
    /// The session is there already, is not as the policy allows, or the write failed.
    pub async fn create(
        &self,
        request: CreateSession,
        target: Target,
        deadline: Deadline,
    ) -> Result<Written, Failure> {
        let CreateSession { namespace, changes: SessionChanges { changes, device }, .. } = request;
        let policy = self.records.policy(&namespace).await?;
        let options = request.options.with_levels_of(&policy);
        let mut limits = policy.limits(&self.limits);
        let mut create = Create {
            namespace: namespace.as_str().into(),
            idle_timeout_ms: or_default(request.idle_timeout_ms, limits.idle_timeout_ms_default),
            absolute_timeout_ms: or_default(request.absolute_timeout_ms, limits.absolute_timeout_ms_default),
            changes: Changes::default(),
        };
        if request.clamp_timeouts {
            create.idle_timeout_ms = limits.nearest_idle_timeout_ms(create.idle_timeout_ms);
            create.absolute_timeout_ms = limits.nearest_absolute_timeout_ms(create.absolute_timeout_ms);
        }
        if request.open_ended && policy.absolute_timeout_ms.is_none() && limits.allow_open_end() {
            (create.absolute_timeout_ms, limits.absolute_timeout_ms_max) = (OPEN_ENDED_MS, OPEN_ENDED_MS);
        }
        let deadline_ms = self.engine.trusted_wall_ms()?.saturating_add(create.absolute_timeout_ms);
        let login = Login { namespace: &namespace, target, device: &device, deadline_ms };
        let limits = Some(limits.into());
        let terms = Terms { options, limits, receipt: false, is_new_key: request.is_new_id };
        let command = |changes| Command::Create(Create { changes, ..create.clone() });
        let changes = self.log_in(&login, changes, &command, &terms, deadline).await?;
        let auth = changes.set_auth.clone();
        create.changes = changes;
        let written = self.write(target, Command::Create(create), terms, deadline).await;
        let committed = self.or_forget(written, &login, auth.as_ref(), deadline).await?;
        self.written(committed, target, true).await
    }

    /// Changes a live session.
    ///
    /// # Errors
    /// No live session has the id that is shown, the change is not allowed, or the write failed.
    pub async fn update(
        &self,
        request: UpdateSession,
        target: Target,
        deadline: Deadline,
    ) -> Result<Written, Failure> {
        let UpdateSession { namespace, changes, touch, idle_timeout_ms, exact_deadline, .. } = request;
        let UpdateSession { expected, return_session, options, .. } = request;
        let options = self.write_options(&namespace, options).await?;
        let change = Change { namespace: &namespace, target, changes, options };
        let command = |changes| {
            let expected = expected.clone();
            Command::Update(Update { changes, touch, idle_timeout_ms, exact_deadline, expected })
        };
        let committed = self.change(change, command, deadline).await?;
        self.written(committed, target, return_session).await
    }

    /// Notes that a live session is being used.
    ///
    /// # Errors
    /// No live session has the id that is shown, or the write failed.
    pub async fn touch(
        &self,
        request: TouchSession,
        target: Target,
        deadline: Deadline,
    ) -> Result<Written, Failure> {
        let TouchSession { namespace, idle_timeout_ms, exact_deadline, options } = request;
        let options = self.write_options(&namespace, options).await?;
        let standing = self.standing(&namespace, target, &options.causal_token, deadline).await?;
        let terms = Terms { options, limits: Some(standing.limits), ..Terms::default() };
        let command = Command::touch(idle_timeout_ms, exact_deadline);
        let committed = self.write(target, command, terms, deadline).await?;
        self.written(committed, target, false).await
    }

    /// Changes a live session, with what a login among the changes needs.
    pub(super) async fn change(
        &self,
        change: Change<'_>,
        command: impl Fn(Changes) -> Command,
        deadline: Deadline,
    ) -> Result<Committed, Failure> {
        let Change { namespace, target, changes: SessionChanges { changes, device }, options } = change;
        let standing = self.standing(namespace, target, &options.causal_token, deadline).await?;
        let deadline_ms = standing.deadline_ms;
        let login = Login { namespace, target, device: &device, deadline_ms };
        let terms = Terms { options, limits: Some(standing.limits), ..Terms::default() };
        let changes = self.log_in(&login, changes, &command, &terms, deadline).await?;
        let auth = changes.set_auth.clone();
        let written = self.write(target, command(changes), terms, deadline).await;
        let before = standing.auth;
        let is_new =
            |auth: &&AuthBlock| before.as_ref().is_none_or(|before| before.principal != auth.principal);
        let first = auth.as_ref().filter(is_new);
        let committed = self.or_forget(written, &login, first, deadline).await?;
        if let (Some(before), Some(_)) = (&before, first) {
            self.forget(namespace, before, &target.key, deadline).await;
        }
        Ok(committed)
    }

    /// Prepares the login of a change, if it has one.
    ///
    /// A login ends the principal's oldest session where the policy allows no more. So one that will be refused is
    /// refused first: nobody loses a session to it.
    async fn log_in(
        &self,
        login: &Login<'_>,
        mut changes: Changes,
        command: &impl Fn(Changes) -> Command,
        terms: &Terms,
        deadline: Deadline,
    ) -> Result<Changes, Failure> {
        check_device(login.device)?;
        let Some(mut auth) = changes.set_auth.clone() else { return Ok(changes) };
        if !auth.principal.is_empty() {
            // With a name that no other call takes, the principal could not be logged out everywhere.
            check_principal(&auth.principal)?;
        }
        if self.records.policy(login.namespace).await?.sessions_max() > 0 {
            let (target, options) = (login.target, terms.execute_options(login.target));
            if let Err(error) = self.engine.check(target.key, &command(changes.clone()), &options).await {
                return Err(self.refusal(target, error).await);
            }
        }
        self.begin_login(login, &mut auth, deadline).await?;
        changes.set_auth = Some(auth);
        Ok(changes)
    }

    /// A login that was refused does not stay in its principal's list; one that may have
    /// been made does.
    async fn or_forget(
        &self,
        written: Result<Committed, Failure>,
        login: &Login<'_>,
        auth: Option<&AuthBlock>,
        deadline: Deadline,
    ) -> Result<Committed, Failure> {
        if let (Err(failure), Some(auth)) = (&written, auth)
            && failure.changed_nothing()
        {
            self.forget(login.namespace, auth, &login.target.key, deadline).await;
        }
        written
    }
}

/// A duration of 0 stands for the default.
fn or_default(asked_ms: u64, default_ms: u64) -> u64 {
    if asked_ms == 0 { default_ms } else { asked_ms }
}
