//! Consumes a region's change feed, like an application that mirrors sessions. The client repeatedly
//! disconnects, pauses and resumes from its cursor.

use std::collections::{BTreeMap, BTreeSet};

use sojourn_client::{Changed, WatchCursor, WatchEvent, WatchKind};

use super::super::content::NAMESPACE;
use super::ClientContext;
use super::feed_pauses::{FeedPauses, open_feed};
use crate::internal::plan::{INITIAL_ATTRIBUTE, SessionId, operation_index_from_value};
use crate::internal::record::{FeedEvent, RunEvent};

/// The random seed of the change feed client. It differs from the seeds of all other clients.
const FEED_CLIENT_SEED: u64 = 0xfeed << 40;

/// Records the change feed's events until the run ends.
pub(super) async fn run_feed_client(context: ClientContext) {
    let seed = FEED_CLIENT_SEED + context.region_index as u64;
    let client = context.connect_client(0, seed).await;
    let call = || client.watch(NAMESPACE).include_values();
    let mut pauses = FeedPauses::new(&context, seed);
    let mut consumer = FeedConsumer {
        context,
        sessions_by_key: BTreeMap::new(),
        sessions_with_early_revoke_event: BTreeSet::new(),
        creations: BTreeSet::new(),
    };
    let mut watch = open_feed(call, WatchCursor::default()).await;
    consumer.context.shared_state.progress.lock().connected_feed_client_count += 1;
    loop {
        for _ in 0..pauses.batch_count() {
            // An error ends the watch, which is reopened below.
            let Some(Ok(events)) = watch.next().await else { break };
            events.iter().for_each(|event| consumer.record_event(event));
        }
        watch = open_feed(call, pauses.pause(watch).await).await;
    }
}

/// Receives change feed events, identifies the simulated session or operation that each refers to, and
/// records them for the invariant checks.
struct FeedConsumer {
    context: ClientContext,
    /// The sessions whose creation event has arrived, by session key.
    sessions_by_key: BTreeMap<[u8; 16], SessionId>,
    /// The keys of sessions whose revocation event arrived before their creation event. This can happen
    /// because the feed does not order writes from different nodes.
    sessions_with_early_revoke_event: BTreeSet<[u8; 16]>,
    /// The simulated session, partition, replica and time of each creation event.
    creations: BTreeSet<(SessionId, u32, u32, Option<u64>)>,
}

impl FeedConsumer {
    fn record_event(&mut self, event: &WatchEvent) {
        let events = match &event.kind {
            WatchKind::Created(changed) => {
                let is_new_key = !self.sessions_by_key.contains_key(&event.key);
                self.register_session(event.key, changed);
                // A retried `Create` can create a second session that differs only in its key. Recorded events have
                // no key, so it would look like a repeated event.
                let is_second_session = is_new_key
                    && self.sessions_by_key.get(&event.key).is_some_and(|session| {
                        !self.creations.insert((*session, event.partition, event.replica_id, event.at_ms))
                    });
                let revocation = self
                    .sessions_with_early_revoke_event
                    .take(&event.key)
                    .and_then(|key| self.build_or_defer_revocation_event(key));
                let writes = extract_attribute_write_events(event, changed).into_iter();
                writes.filter(|_| !is_second_session).chain(revocation).collect()
            }
            WatchKind::Changed(changed) => extract_attribute_write_events(event, changed),
            WatchKind::Revoked { .. } => {
                self.build_or_defer_revocation_event(event.key).into_iter().collect()
            }
            WatchKind::Missed { changes: true, .. } => vec![FeedEvent::WritesMissed],
            _ => Vec::new(),
        };
        let region = self.context.region_index;
        let partition = event.partition;
        for event in events {
            self.context.recorder.record(RunEvent::FeedEventReceived { region, partition, event });
        }
    }

    /// Returns a `FeedEvent::Revoked` for the session with the key `key`. If that session's creation event
    /// has not arrived yet, remembers the key for later and returns `None`.
    fn build_or_defer_revocation_event(&mut self, key: [u8; 16]) -> Option<FeedEvent> {
        let session = self.sessions_by_key.get(&key);
        if session.is_none() {
            self.sessions_with_early_revoke_event.insert(key);
        }
        session.map(|session| FeedEvent::Revoked { session: *session })
    }

    /// Maps a session key from the change feed to the simulated session that it belongs to. The session is
    /// identified from its creation event, `changed`, in which `INITIAL_ATTRIBUTE` contains the index of the
    /// operation that created the session.
    fn register_session(&mut self, key: [u8; 16], changed: &Changed) {
        let initial_attribute = changed.attributes.iter().find(|change| change.name == INITIAL_ATTRIBUTE);
        let number = initial_attribute
            .and_then(|change| operation_index_from_value(change.value.as_ref()?.as_bytes()));
        if let Some(created) = number.and_then(|number| self.context.plan.operations.get(number)) {
            self.sessions_by_key.insert(key, created.session);
        }
    }
}

fn extract_attribute_write_events(event: &WatchEvent, changed: &Changed) -> Vec<FeedEvent> {
    let Some(at_ms) = event.at_ms else { return Vec::new() };
    if changed.attributes.iter().any(|change| !change.removed && change.value.is_none()) {
        return vec![FeedEvent::ERASED_WRITE];
    }
    let numbers = changed
        .attributes
        .iter()
        .filter_map(|change| operation_index_from_value(change.value.as_ref()?.as_bytes()));
    numbers
        .map(|operation_index| FeedEvent::AttributeWritten {
            operation_index,
            replica_id: event.replica_id,
            at_ms,
        })
        .collect()
}
