//! Reports Sojourn's own logouts to Spring's indexed repositories.
//!
//! Spring learns of a logout from the `del` event of the session's trigger key, and then reads the session. Without
//! both, its session registry counts the session permanently, and `maxSessionsPreventsLogin` locks the user out. So an
//! ended session is replaced with what Spring's own logout leaves, but without any attribute.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, stream};
use sojourn_model::session::SessionView;
use sojourn_service::access::Role;
use sojourn_service::service::keys::RedisKeyAccessMode;
use tokio::sync::mpsc::{self, error::TrySendError};

use crate::client::{ClientContext, SharedServerState, WatchedKeyVersions};
use crate::keyspace::{EndedSpringSession, Transaction};

/// A namespace logout ends 1,000 sessions per second. If this many are waiting, further ones get no event.
const QUEUED_SESSIONS_MAX: usize = 65_536;
const SESSIONS_PER_ROUND_MAX: usize = 1_024;
const CONCURRENT_WRITES_MAX: usize = 16;
const ATTEMPTS_MAX: usize = 10;
/// An event must not overtake its session on the way to another region. This is also the pause between attempts.
const EVENT_DELAY: Duration = Duration::from_millis(500);
const BACKLOG_PAUSE: Duration = Duration::from_millis(10);

/// Counts the sessions that get no event for one cause, and logs a warning each time the total doubles.
struct DroppedEvents {
    cause: &'static str,
    count: AtomicU64,
}

impl DroppedEvents {
    fn new(cause: &'static str) -> Self {
        Self { cause, count: AtomicU64::new(0) }
    }

    fn report(&self) {
        let total = self.count.fetch_add(1, Ordering::Relaxed) + 1;
        if total.is_power_of_two() {
            sojourn_base::warn!(
                cause = self.cause,
                total,
                "dropped the event of an ended Spring session; Spring may still count the session"
            );
        }
    }
}

/// Events are best-effort, and a logout must never wait.
fn enqueue<T>(sender: &mpsc::Sender<T>, session: T, overflows: &DroppedEvents) {
    if let Err(TrySendError::Full(_)) = sender.try_send(session) {
        overflows.report();
    }
}

pub(crate) async fn report_ended_sessions(shared: Arc<SharedServerState>) {
    let (sender, mut receiver) = mpsc::channel(QUEUED_SESSIONS_MAX);
    let overflows = DroppedEvents::new("queue_full");
    let failed_writes = DroppedEvents::new("write_failed");
    let namespaces = shared.namespace_by_database.clone();
    shared.key_service.set_ended_key_listener(Box::new(move |record: SessionView<'_>| {
        let database = (0..).zip(&namespaces).find(|(_, it)| *it == record.namespace());
        if let Some(((database, _), session)) = database.zip(EndedSpringSession::from_record(record)) {
            enqueue(&sender, (database, session), &overflows);
        }
    }));
    let client = ClientContext::new(shared.clone(), shared.key_service.internal_caller());
    let mut sessions = Vec::new();
    while receiver.recv_many(&mut sessions, SESSIONS_PER_ROUND_MAX).await > 0 {
        // Before the cutover of an import, changed indexes would only conflict with those in Redis.
        if !shared.key_event_notifier.has_subscribers() && shared.key_service.reaches_all_regions() {
            sessions.clear();
            continue;
        }
        let writes = sessions
            .drain(..)
            .map(|(database, session)| replace(client.with_database(database), session, &failed_writes));
        let events: Vec<_> = stream::iter(writes).buffered(CONCURRENT_WRITES_MAX).collect().await;
        tokio::time::sleep(EVENT_DELAY).await;
        for (client, trigger) in events.into_iter().flatten() {
            while shared.key_service.replication().has_broadcast_backlog() {
                tokio::time::sleep(BACKLOG_PAUSE).await;
            }
            shared.key_event_notifier.emit_del_event(client.namespace(), client.selected_database, &trigger);
        }
    }
}

/// Returns the trigger key whose event is due, if any.
async fn replace(
    client: ClientContext,
    session: EndedSpringSession,
    failed_writes: &DroppedEvents,
) -> Option<(ClientContext, Bytes)> {
    let access = RedisKeyAccessMode { may_write: true, needs_cross_region_lookup: false, needs_locks: false };
    let watched = WatchedKeyVersions::new();
    for attempt in 0..ATTEMPTS_MAX {
        let Ok(permit) = client.acquire_permit("DEL", Role::App) else { break };
        let write = |keys: &mut Transaction<'_>| {
            Ok(session.finish_logout(keys, &client.server_state.key_rules.load().prefixes, attempt > 0))
        };
        match client.try_transaction(&permit, session.key_names(), (access, None), &watched, write).await {
            Ok(Ok(trigger)) => return Some((client.clone(), trigger??)),
            Ok(Err(_)) => break,
            Err(_) => tokio::time::sleep(EVENT_DELAY).await,
        }
    }
    failed_writes.report();
    None
}

#[cfg(test)]
mod tests {
    use tracing::{Event, Level, Metadata, Subscriber, span};

    use super::*;

    struct WarningCounter(Arc<AtomicU64>);

    impl Subscriber for WarningCounter {
        fn enabled(&self, metadata: &Metadata<'_>) -> bool {
            *metadata.level() == Level::WARN
        }
        fn event(&self, _: &Event<'_>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
        fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
            span::Id::from_u64(1)
        }
        fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
        fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
        fn enter(&self, _: &span::Id) {}
        fn exit(&self, _: &span::Id) {}
    }

    #[test]
    fn full_queue_warns_each_time_the_dropped_events_double() {
        let warnings = Arc::new(AtomicU64::new(0));
        let _guard = tracing::subscriber::set_default(WarningCounter(warnings.clone()));
        let (sender, _receiver) = mpsc::channel(1);
        let overflows = DroppedEvents::new("queue_full");
        for expected in [0, 1, 2, 2, 3, 3] {
            enqueue(&sender, (), &overflows);
            assert_eq!(warnings.load(Ordering::Relaxed), expected);
        }
    }
}
