//! The update and touch operations on a session.

use std::borrow::Cow;

use sojourn_model::command::{Changes, Command, Update};
use sojourn_replication::Consistency;
use sojourn_storage::engine::Durability;

use super::principals::check_device;
use super::write::{Plan, login_of, planned};
use super::{Attempt, Call, Coordinator, Progress, Terms, WriteOptions, Written};

/// Changes to a session's content, together with the device name for a login.
#[derive(Clone, Debug, Default)]
pub struct SessionChanges {
    /// The changes to attributes, counters, sets and the login.
    pub changes: Changes,
    /// The device name, if the changes include a login. Empty if unknown.
    pub device: String,
}

/// A request to change a session's content.
#[derive(Clone)]
pub struct UpdateSession {
    /// Always a `Command::Update`. It is stored as an engine command so that attempts do not have to copy it.
    command: Command,
    /// The device name, if the changes include a login. Empty if unknown.
    pub device: String,
    /// Whether the response includes the session.
    pub return_session: bool,
    /// The write's consistency level, durability, idempotency key and causal token.
    pub options: WriteOptions,
}

impl UpdateSession {
    /// Creates a request that has no device name and does not return the session.
    #[must_use]
    pub fn new(update: Update, options: WriteOptions) -> Self {
        Self { command: Command::Update(update), device: String::new(), return_session: false, options }
    }

    /// Returns the requested changes and their preconditions.
    pub(crate) fn update(&self) -> Cow<'_, Update> {
        match &self.command {
            Command::Update(update) => Cow::Borrowed(update),
            _ => Cow::default(),
        }
    }
}

/// A request to mark a session as in use, which extends its idle deadline.
#[derive(Clone, Default)]
pub struct TouchSession {
    /// A new idle timeout in milliseconds, or `None` to keep the current one.
    pub idle_timeout_ms: Option<u64>,
    /// Whether to keep the idle deadline accurate to the second. By default, a touch that would barely move
    /// the deadline is not written.
    pub exact_deadline: bool,
    /// The write's consistency level, durability, idempotency key and causal token.
    pub options: WriteOptions,
}

impl Coordinator {
    pub(super) fn update<'a>(
        &self,
        call: Call<'a>,
        request: &'a UpdateSession,
        plan: &mut Option<Plan<'a>>,
        progress: &mut Progress,
    ) -> Attempt<Written> {
        // Listing a login and reading the session back may both need a wait, so admission must come before
        // the write.
        if request.return_session || login_of(&request.command).is_some() {
            progress.require_admission()?;
        }
        let command = Cow::Borrowed(&request.command);
        let plan =
            planned(plan, || self.plan_change(call, command, &request.device, &request.options, progress))?;
        let (committed, progress) = self.apply(call.namespace, plan, progress)?;
        self.written(call, committed, request.return_session, progress)
    }

    pub(super) fn touch<'a>(
        &self,
        call: Call<'a>,
        request: &TouchSession,
        plan: &mut Option<Plan<'a>>,
        progress: &mut Progress,
    ) -> Attempt<Written> {
        let command = Cow::Owned(Command::touch(request.idle_timeout_ms, request.exact_deadline));
        let plan = planned(plan, || self.plan_change(call, command, "", &request.options, progress))?;
        let (committed, progress) = self.apply(call.namespace, plan, progress)?;
        self.written(call, committed, false, progress)
    }

    /// Checks that the session is valid, and prepares `command` for commit.
    pub(super) fn plan_change<'a>(
        &self,
        call: Call<'_>,
        command: Cow<'a, Command>,
        device: &'a str,
        options: &WriteOptions,
        progress: &Progress,
    ) -> Attempt<Plan<'a>> {
        let in_force = self.records.policy(call.namespace, &progress.loaded)?;
        let options = options.clone().with_levels_of(&in_force.policy);
        let waits_after_commit = options.consistency.unwrap_or_default() != Consistency::LocalOne
            || options.durability.unwrap_or_default() == Durability::Synced;
        // A request that is rejected as overloaded must have changed nothing, so it is admitted before the
        // commit.
        if waits_after_commit {
            progress.require_admission()?;
        }
        let before = self.check_writable(call.target, &options.causal_token, &in_force.policy, progress)?;
        check_device(device)?;
        let terms = Terms { options, limits: Some(in_force.limits.clone()), ..Terms::default() };
        Ok(Plan { target: call.target, command, terms, device, before })
    }
}
