//! Turns writes into change feed events.
//!
//! An event's ID is a hash of the cluster's lineage and the write's dot, so every replica reports the same
//! ID.

use bytes::Bytes;
use sojourn_model::directory::{EndedSessions, sessions_ended_by_write};
use sojourn_model::feed::{WriteEvent, WriteEventKind, derive_event, new_user_generation};
use sojourn_model::internal::EndingPrefix;
use sojourn_model::internal::erasure::settlement::Settlement;
use sojourn_model::internal::erasure::{Erasure, hash_principal};
use sojourn_model::internal::staged::split_reserved_dot;
use sojourn_model::session::{Dot, Key, Partition, Session, SessionView};
use sojourn_model::step::REDIS_DELETE_REASON;
use sojourn_proto::feed::v1 as pb;
use sojourn_proto::feed::v1::watch_event::Event;
use sojourn_storage::engine::LogEntry;

use super::outbox::{EventSource, Outbox, encode_key, session_event};
use super::request::EventFilter;
use super::values::{KnownContent, encode_changes};
use crate::coordinator::is_logged_out_remainder;

// The indexes of the events that one write can have. They are part of the events' IDs, so they must not change.
const MAIN_EVENT: u64 = 0;
const USER_CHANGE_EVENT: u64 = 1;
const ERASURE_EVENT: u64 = 2;
const FIRST_NAMED_SESSION_EVENT: u64 = 3;

/// A log entry of one of the stream's partitions.
pub(super) struct Write<'e> {
    pub(super) partition: Partition,
    pub(super) key: Key,
    pub(super) dot: Dot,
    pub(super) fragment: Bytes,
    /// The principal of the session that this write ends. Entries before data format 12 lack it.
    pub(super) ended_principal: Option<&'e str>,
    /// The expired Redis key that this write replaces.
    pub(super) predecessor: Option<EndingPrefix<'e>>,
}

/// Returns a staged write as the entry that its owner has reserved. Several nodes can publish the write, and this gives
/// their events the same IDs.
pub(super) fn resolve_staged_write(entry: &LogEntry) -> Option<LogEntry> {
    let (Dot { origin, seq }, fragment) = split_reserved_dot(&entry.fragment)?;
    Some(LogEntry { origin, seq, fragment, ..entry.clone() })
}

impl<'e> Write<'e> {
    /// `entry` must have passed through [`resolve_staged_write`].
    pub(super) fn new(partition: Partition, entry: &'e LogEntry) -> Self {
        let (mut prefix, fragment) = EndingPrefix::split(&entry.fragment).unzip();
        let ended_principal = prefix.take_if(|it| it.replaced.is_empty()).map(|it| it.principal);
        let fragment = fragment.unwrap_or_else(|| entry.fragment.clone());
        Self { partition, key: entry.key, dot: entry.dot(), fragment, ended_principal, predecessor: prefix }
    }

    /// Returns whether this write creates its session or changes the idle timeout. A touch only postpones the expiry.
    pub(super) fn sets_timeout(&self, outbox: &Outbox) -> bool {
        self.decode(outbox)
            .is_some_and(|it| it.complete || it.body().is_some_and(|body| !body.idle_timeout_ms.is_empty()))
    }

    /// This is not expected to fail, because every fragment was decoded when it was appended to the log.
    fn decode(&self, outbox: &Outbox) -> Option<Session> {
        Session::decode(&self.fragment, &outbox.service.coordinator.decode_limits).ok()
    }
}

/// Reports a write to a session. `view` shows its fragment.
pub(super) async fn report_session_write(outbox: &mut Outbox, write: &Write<'_>, view: &SessionView<'_>) {
    if let Some(user) = find_logged_out_user(view) {
        let content = KnownContent::load(outbox, write.key, view).await;
        let event = logout_event(outbox, write.key, view, &content);
        let source = EventSource::Write(write.dot, MAIN_EVENT);
        return outbox.push_for(Some(user).filter(|_| !content.is_erased), write.partition, source, event);
    }
    let filter = &outbox.filter;
    let is_revocation = view.revocation().is_some();
    // Most writes are neither logins nor logouts, and need not be decoded for these filters.
    if (filter.revocations_only || filter.logins_and_endings_only)
        && !is_revocation
        && view.login_written_at_ms() == Ok(0)
        && !view.has_full_session_state()
    {
        return;
    }
    let Some(fragment) = write.decode(outbox) else { return };
    if filter.include_user_changes
        && let Some(user_generation) = new_user_generation(&fragment, write.dot)
    {
        // The event names no principal, because it also concerns the previous one.
        let event = pb::WatchEvent { user_generation, ..session_event(write.key, view) };
        outbox.push_for(None, write.partition, EventSource::Write(write.dot, USER_CHANGE_EVENT), event);
    }
    if outbox.filter.revocations_only && !is_revocation {
        return;
    }
    let Some(WriteEvent { at_ms, mut happened }) = derive_event(&fragment, write.dot) else { return };
    let mut is_anonymous = false;
    // The login of an imported session keeps its original write ID.
    if let WriteEventKind::Created(changed) = &mut happened
        && changed.login.is_none()
    {
        changed.login = outbox.open(&write.fragment).and_then(SessionView::into_auth_state).ok().flatten();
        // The stream of one principal includes what their sessions did before the login.
        is_anonymous = changed.login.is_none() && outbox.filter.principal.is_empty();
    }
    let login = match &happened {
        WriteEventKind::Created(changed)
        | WriteEventKind::Changed(changed)
        | WriteEventKind::Rotated { changed, .. } => {
            changed.login.as_ref().map(|login| login.principal.clone())
        }
        WriteEventKind::Replayed | WriteEventKind::Revoked { .. } => None,
    };
    if outbox.filter.logins_and_endings_only && !is_revocation && login.is_none() {
        return;
    }
    let mut content = KnownContent::load(outbox, write.key, view).await;
    let owner = fragment.body().filter(|body| body.has_content()).map(|body| body.owner());
    // What a previous user of the session wrote does not belong to the current one.
    if let (Some(owner), Some(Ok(current))) = (owner, content.view(outbox).map(|it| it.owner()))
        && owner.generation != current.generation
    {
        content.state = None;
    }
    let watched = outbox.filter.principal.clone();
    let mut principal = write
        .ended_principal
        .or(login.as_deref())
        .or(is_anonymous.then_some(""))
        .or_else(|| if is_revocation { content.last_user(outbox) } else { content.principal(outbox) });
    if principal.is_none() && !watched.is_empty() {
        match owner.and_then(|owner| owner.is_user(&watched)) {
            Some(true) => principal = Some(&watched),
            Some(false) => return,
            None => {}
        }
    }
    let is_other_user = !watched.is_empty() && principal.is_some_and(|it| it != watched);
    if is_other_user {
        return;
    }
    let include_values = outbox.filter.include_changed_values
        && !content.is_erased
        && (principal.is_some() || watched.is_empty());
    let encode = |changed| encode_changes(changed, include_values, content.view(outbox));
    let event = Some(match happened {
        WriteEventKind::Created(changed) => Event::Created(encode(changed)),
        WriteEventKind::Changed(changed) => Event::Changed(encode(changed)),
        WriteEventKind::Rotated { without_grace, changed } => {
            Event::Rotated(pb::Rotated { without_grace, changed: Some(encode(changed)) })
        }
        WriteEventKind::Replayed => Event::Replayed(pb::Replayed {}),
        // This node may have had a login that the revoking node had not seen.
        WriteEventKind::Revoked { reason }
            if !watched.is_empty() && content.last_user(outbox) != principal =>
        {
            Event::Revoked(KnownContent::default().to_ended(outbox, &reason))
        }
        WriteEventKind::Revoked { reason } => Event::Revoked(content.to_ended(outbox, &reason)),
    });
    let event = pb::WatchEvent { at_ms, event, ..session_event(write.key, view) };
    outbox.push_for(
        principal.filter(|_| !content.is_erased),
        write.partition,
        EventSource::Write(write.dot, MAIN_EVENT),
        event,
    );
}

/// Returns the user whom Spring has logged out, if `view` is the key that such a logout leaves for Spring's listeners.
pub(super) fn find_logged_out_user<'r>(view: &SessionView<'r>) -> Option<&'r str> {
    let is_remainder = view.has_full_session_state() && is_logged_out_remainder(view).ok()?;
    view.last_user().ok().filter(|user| is_remainder && !user.is_empty())
}

/// Describes such a logout as the delete that it stands for.
pub(super) fn logout_event(
    outbox: &Outbox,
    key: Key,
    remainder: &SessionView<'_>,
    content: &KnownContent,
) -> pb::WatchEvent {
    pb::WatchEvent {
        at_ms: remainder.created().wall_ms(),
        event: Some(Event::Revoked(content.to_ended(outbox, REDIS_DELETE_REASON))),
        ..session_event(key, remainder)
    }
}

/// Reports the logouts and the erasure in a write to the global partition.
pub(super) async fn report_global_write(outbox: &mut Outbox, write: &Write<'_>) {
    let Some(fragment) = write.decode(outbox) else { return };
    // State mode reports each session from its own partition.
    if !outbox.filter.states
        && let Some(ended) = sessions_ended_by_write(&fragment, write.dot)
        && may_end_watched_session(outbox, &ended).await
    {
        report_logouts(outbox, write, &ended);
    }
    let EventFilter { namespace, principal, revocations_only, .. } = &outbox.filter;
    // A settlement ends no session.
    let settled = Settlement::written_by(&fragment, write.dot).filter(|_| !revocations_only);
    let accepted = Erasure::written_by(&fragment, write.dot).map(|erasure| (erasure, 0));
    if let Some((erasure, settled_at_ms)) = accepted.or(settled.map(|it| (it.erasure, it.at_ms)))
        && (principal.is_empty() || erasure.principal_hash == hash_principal(namespace, principal))
    {
        outbox.push_erasure(
            write.partition,
            EventSource::Write(write.dot, ERASURE_EVENT),
            &erasure,
            settled_at_ms,
        );
    }
}

async fn may_end_watched_session(outbox: &Outbox, ended: &EndedSessions) -> bool {
    // An empty principal means a namespace logout, which applies to every session.
    let Some(key) = outbox.filter.session_key.filter(|_| !ended.principal.is_empty()) else { return true };
    let Ok(Some(record)) = outbox.service.coordinator.engine.read(key).await else { return true };
    let Ok(view) = outbox.open(&record.state) else { return true };
    KnownContent::find(outbox, key, Some(record.state.clone()), &view)
        .principal(outbox)
        .is_none_or(|it| *it == *ended.principal)
}

fn report_logouts(outbox: &mut Outbox, write: &Write<'_>, ended: &EndedSessions) {
    let watched_key = outbox.filter.session_key;
    let mut push = |index, key, event| {
        let principal = Some(&*ended.principal).filter(|it| !it.is_empty());
        let event = pb::WatchEvent { key, at_ms: ended.at_ms, event: Some(event), ..Default::default() };
        outbox.push_for(principal, write.partition, EventSource::Write(write.dot, index), event);
    };
    // A stream that watches one session does not report a global logout that keeps that session.
    if let Some(logout) = ended.everywhere.as_ref().filter(|it| it.kept.is_none() || it.kept != watched_key) {
        let kept_key = logout.kept.map(encode_key).unwrap_or_default();
        push(MAIN_EVENT, Bytes::new(), Event::LoggedOut(pb::LoggedOut { kept_key }));
    }
    for (index, (key, reason)) in (FIRST_NAMED_SESSION_EVENT..).zip(&ended.by_name) {
        if watched_key.is_none_or(|it| it == *key) {
            push(
                index,
                encode_key(*key),
                Event::Revoked(pb::Ended { reason: (**reason).to_owned(), final_state: None }),
            );
        }
    }
}
