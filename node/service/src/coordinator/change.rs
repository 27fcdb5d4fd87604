//! Updates and touches a valid session.

use std::borrow::Cow;

use sojourn_model::command::{Changes, Command, Update};
use sojourn_replication::Consistency;
use sojourn_storage::engine::Durability;

use super::principals::check_device;
use super::write::{Plan, login_of, planned};
use super::{Attempt, Call, Coordinator, Progress, Terms, WriteOptions, Written};

/// Changes of a session's content.
#[derive(Clone, Debug, Default)]
pub struct SessionChanges {
    /// What changes.
    pub changes: Changes,
    /// The device of a login among them; empty: not known.
    pub device: String,
}

/// A request to change a session's content.
#[derive(Clone)]
pub struct UpdateSession {
    /// Always an update. It is kept in the engine's form so that no attempt has to copy it.
    command: Command,
    /// The device of a login among the changes; empty if unknown.
    pub device: String,
    /// Whether the response includes the session.
    pub return_session: bool,
    /// Consistency, durability and ordering.
    pub options: WriteOptions,
}

impl UpdateSession {
    /// A request without a device, whose response omits the session.
    #[must_use]
    pub fn new(update: Update, options: WriteOptions) -> Self {
        Self { command: Command::Update(update), device: String::new(), return_session: false, options }
    }

    /// What changes, and under which conditions.
    pub(crate) fn update(&self) -> Cow<'_, Update> {
        match &self.command {
            Command::Update(update) => Cow::Borrowed(update),
            _ => Cow::default(),
        }
    }
}

/// A live session is being used.
#[derive(Clone, Default)]
pub struct TouchSession {
    /// A new idle time-out, in milliseconds.
    pub idle_timeout_ms: Option<u64>,
    /// Move the idle deadline to the second.
    pub exact_deadline: bool,
    /// How the write is to be made.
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

    /// Plans a command that needs a valid session.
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
        if waits_after_commit {
            progress.require_admission()?;
        }
        let before = self.check_writable(call.target, &options.causal_token, &in_force.policy, progress)?;
        check_device(device)?;
        let terms = Terms { options, limits: Some(in_force.limits.clone()), ..Terms::default() };
        Ok(Plan { target: call.target, command, terms, device, before })
    }
}
