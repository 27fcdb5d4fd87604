//! The steps that all session writes share: checking validity, listing a login, committing, and building the
//! response.

use std::borrow::Cow;

use bytes::Bytes;
use sojourn_base::status::{Failure, Reason};
use sojourn_model::command::{Changes, Command};
use sojourn_model::directory::{Policy, period};
use sojourn_model::session::SessionView;
use sojourn_storage::engine::Committed;

use super::attempt::catch;
use super::denial::Denier;
use super::principals::{Listing, Login};
use super::validity::Purpose;
use super::{
    Attempt, Call, CausalToken, Coordinator, Denial, LiveSession, Progress, Stop, Target, Terms, Wait,
};

/// The result of a write to a session.
#[derive(Clone, Debug, Default)]
pub struct Written {
    /// The session after the write, if the request asked for it.
    pub session: Option<LiveSession>,
    /// A token for the write, which a later request can pass to any node.
    pub causal_token: Bytes,
    /// When the session expires unless it is touched again, in milliseconds since the Unix epoch. 0 if
    /// unknown, for example because a retry found the session gone.
    pub expires_at_ms: u64,
    /// The time from the session's last touch until `expires_at_ms`, in milliseconds.
    pub expires_after_ms: u64,
}

/// A write that has passed its checks. Later attempts reuse the plan, because the write itself changes the
/// state that was checked.
pub(super) struct Plan<'a> {
    pub(super) target: Target,
    pub(super) command: Cow<'a, Command>,
    pub(super) terms: Terms,
    /// The device name, if the command includes a login. Empty if unknown.
    pub(super) device: &'a str,
    pub(super) before: Before,
}

/// The session's state before a write, as needed to update principals' session lists on a login or
/// revocation.
#[derive(Default)]
pub(super) struct Before {
    /// The principal that was logged in. Always `None` on the fast path, which avoids the copy because only
    /// admitted requests change a login.
    pub(super) principal: Option<String>,
    /// The session's absolute deadline, in milliseconds since the Unix epoch.
    pub(super) deadline_ms: u64,
}

/// Returns the plan from an earlier attempt, or creates and stores one.
pub(super) fn planned<'p, 'a>(
    kept: &'p mut Option<Plan<'a>>,
    plan: impl FnOnce() -> Attempt<Plan<'a>>,
) -> Attempt<&'p mut Plan<'a>> {
    match kept {
        Some(plan) => Ok(plan),
        None => Ok(kept.insert(plan()?)),
    }
}

impl Coordinator {
    /// Checks that a session is valid for a write, and returns its prior state.
    pub(super) fn check_writable(
        &self,
        target: Target,
        causal_token: &Bytes,
        policy: &Policy,
        progress: &Progress,
    ) -> Attempt<Before> {
        // The presented ID may come from a rotation that has not arrived yet.
        Self::require_token(causal_token, target, progress)?;
        let denier = Denier { target, causal_token, progress };
        denier.repeat()?;
        let now_ms = self.now_ms(progress)?;
        let state =
            progress.loaded.state(&self.engine, target.key).map_err(|stop| denier.unreadable(stop))?;
        let state = state.ok_or_else(|| denier.not_found())?;
        let mut view = SessionView::open(&state, &self.decode_limits)?;
        let purpose = Purpose::Write(target.shown);
        let valid =
            match self.check_validity(&mut view, target.key, purpose, policy, now_ms, &progress.loaded)? {
                Ok(valid) => valid,
                // Leave these cases to the engine, which rejects the write unless it is a retry of one that
                // was already applied.
                Err(Denial::Revoked(_)) => return Ok(Before::default()),
                Err(Denial::Partial) if progress.rest_of_record.is_finished() => return Ok(Before::default()),
                Err(denial) => return Err(denier.deny(denial, now_ms)),
            };
        // Principal records expire, so a session without an absolute timeout must be listed again in each new
        // period.
        if let Some(principal) = valid.principal().filter(|_| period::is_to_list_again(&view, now_ms)) {
            let listing = || Listing::new(view.namespace(), principal, target.key);
            progress.relisting.or_wait(|| Wait::Relisting(listing()))?;
        }
        let auth = valid.auth.as_ref().filter(|_| progress.is_admitted);
        let principal = auth.map(|auth| auth.principal.to_owned());
        Ok(Before { principal, deadline_ms: view.absolute_deadline_ms() })
    }

    /// Commits a plan, and updates the session lists of the principals that it logs in or out.
    pub(super) fn apply<'p>(
        &self,
        namespace: &str,
        plan: &mut Plan<'_>,
        progress: &'p mut Progress,
    ) -> Attempt<(&'p Committed, &'p Progress)> {
        let target = plan.target;
        if login_of(&plan.command).is_some() {
            // Write the list entry first, so that a crash cannot leave a valid session missing from the list.
            let epoch_seen = progress.login.or_wait(|| Wait::Login(Login::new(namespace, plan)))?;
            if let Some(auth) =
                changes_mut(plan.command.to_mut()).and_then(|changes| changes.set_auth.as_mut())
            {
                auth.epoch_seen.clone_from(epoch_seen);
            }
        }
        let committed = self.commit(target, &plan.command, &plan.terms, progress);
        let progress = &*progress;
        // Hold back a failure until the list entry of a rejected login has been removed.
        let written = catch(committed.and_then(|()| Self::acknowledged(target, &plan.terms, progress)))?;

        let previous = plan.before.principal.as_deref();
        let next = login_of(&plan.command).filter(|next| previous != Some(next));
        let unlisted = match &written {
            Ok(_) if next.is_some() || matches!(*plan.command, Command::Revoke { .. }) => previous,
            // Remove the entry of a rejected login. Keep it if the write may have been applied.
            Err(failure) if failure.changed_nothing() => next,
            _ => None,
        };
        if let Some(principal) = unlisted.filter(|principal| !principal.is_empty()) {
            progress.unlisting.or_wait(|| Wait::Unlisting(Listing::new(namespace, principal, target.key)))?;
        }
        Ok((written?, progress))
    }

    /// Builds the response to a committed write. `context.target` must contain the ID that is valid after the
    /// write.
    pub(super) fn written(
        &self,
        call: Call<'_>,
        committed: &Committed,
        return_session: bool,
        progress: &Progress,
    ) -> Attempt<Written> {
        let causal_token = CausalToken::encode(call.target.partition, &committed.vector);
        let mut written = Written { causal_token, ..Written::default() };
        if return_session {
            let session = catch(self.session_after(call, &committed.state, progress))?;
            written.session = Some(session.map_err(applied_but_unreadable)?);
        }
        if let Ok(view) = SessionView::open(&committed.state, &self.decode_limits) {
            written.expires_at_ms = view.expires_at_ms();
            written.expires_after_ms = written.expires_at_ms.saturating_sub(view.last_seen_ms());
        }
        Ok(written)
    }

    fn session_after(&self, call: Call<'_>, state: &Bytes, progress: &Progress) -> Attempt<LiveSession> {
        let target = call.target;
        let denier = Denier { target, causal_token: &Bytes::new(), progress };
        denier.repeat()?;
        let policy = &self.records.policy(call.namespace, &progress.loaded)?.policy;
        let now_ms = self.now_ms(progress)?;
        let mut view = SessionView::open(state, &self.decode_limits)?;
        let purpose = Purpose::Read(target.shown);
        match self.check_validity(&mut view, target.key, purpose, policy, now_ms, &progress.loaded)? {
            Ok(valid) => Ok(valid.into_record(view, now_ms).session()?),
            Err(denial @ (Denial::ReplacedId { .. } | Denial::Evicted(_))) => {
                Err(denier.deny(denial, now_ms))
            }
            // Skip the lookup: `state` is the result of this write, and no other replica can change it.
            Err(denial) => Err(Stop::Failed(denial.failure(now_ms))),
        }
    }
}

/// Returns the principal that a command logs in. The name is empty for a logout, and `None` if the command
/// does not change the login.
pub(super) fn login_of(command: &Command) -> Option<&str> {
    let changes = match command {
        Command::Create(create) => &create.changes,
        Command::Update(update) => &update.changes,
        Command::Rotate(rotate) => &rotate.update.changes,
        _ => return None,
    };
    changes.set_auth.as_ref().map(|auth| &*auth.principal)
}

fn changes_mut(command: &mut Command) -> Option<&mut Changes> {
    match command {
        Command::Create(create) => Some(&mut create.changes),
        Command::Update(update) => Some(&mut update.changes),
        Command::Rotate(rotate) => Some(&mut rotate.update.changes),
        _ => None,
    }
}

/// Replaces a retryable error from reading a session back after a write, so that the client does not write
/// twice.
fn applied_but_unreadable(failure: Failure) -> Failure {
    if failure.reason().retry_after_ms() == 0 {
        return failure;
    }
    sojourn_base::debug!(reason = failure.reason().as_str(), "cannot read a session back after a write");
    let message = "the write may have been applied, but the session cannot be read back right now";
    Failure::new(Reason::TimedOut, message)
}
