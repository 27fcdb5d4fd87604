//! Consumes a region's change feed, like an application that mirrors sessions. The client repeatedly
//! disconnects and resumes from its cursor.

use std::collections::{BTreeMap, BTreeSet};

use sojourn_client::{Changed, Client, Watch, WatchCursor, WatchEvent, WatchKind};

use super::super::content::NAMESPACE;
use super::{ClientContext, RETRY_INTERVAL};
use crate::plan::{INITIAL_ATTRIBUTE, SessionId, operation_that_wrote};
use crate::record::{FeedEvent, RunEvent};

/// The number of event batches after which the change feed client reconnects, to test resuming from a cursor.
const BATCHES_PER_WATCH: usize = 8;
/// How long opening the feed may take before the client retries.
const OPEN_TIMEOUT_MS: u32 = 5_000;
/// The random seed of the change feed client. It differs from the seeds of all other clients.
const CLIENT_SEED: u64 = 0xfeed << 40;

/// Records the change feed's events until the run ends.
pub(super) async fn run_feed_client(context: ClientContext) {
    let client = context.connect(0, CLIENT_SEED + context.region as u64).await;
    let mut consumer =
        FeedConsumer { context, sessions_by_key: BTreeMap::new(), early_revocations: BTreeSet::new() };
    let mut watch = open_watch(&client, WatchCursor::default()).await;
    consumer.context.blackboard.state.lock().feeds_started += 1;
    loop {
        for _ in 0..BATCHES_PER_WATCH {
            // An error ends the watch, which is reopened below.
            let Some(Ok(events)) = watch.next().await else { break };
            events.iter().for_each(|event| consumer.record_event(event));
        }
        watch = open_watch(&client, watch.cursor()).await;
    }
}

async fn open_watch(client: &Client, cursor: WatchCursor) -> Watch {
    loop {
        let call = client.watch(NAMESPACE).include_values().from_cursor(cursor.clone());
        match call.timeout_ms(OPEN_TIMEOUT_MS).await {
            Ok(watch) => return watch,
            Err(_) => tokio::time::sleep(RETRY_INTERVAL).await,
        }
    }
}

/// Maps change feed events to the plan's sessions and operations, and records them.
struct FeedConsumer {
    context: ClientContext,
    /// The sessions whose creation event has arrived, by session key.
    sessions_by_key: BTreeMap<[u8; 16], SessionId>,
    /// The keys of sessions whose revocation event arrived before their creation event. This can happen
    /// because the feed does not order writes from different nodes.
    early_revocations: BTreeSet<[u8; 16]>,
}

impl FeedConsumer {
    fn record_event(&mut self, event: &WatchEvent) {
        let events = match &event.kind {
            WatchKind::Created(changed) => {
                self.register_session(event.key, changed);
                let revocation =
                    self.early_revocations.take(&event.key).and_then(|key| self.resolve_revocation(key));
                attribute_write_events(event, changed).into_iter().chain(revocation).collect()
            }
            WatchKind::Changed(changed) => attribute_write_events(event, changed),
            WatchKind::Revoked { .. } => self.resolve_revocation(event.key).into_iter().collect(),
            WatchKind::Missed { changes: true, .. } => vec![FeedEvent::Missed],
            _ => Vec::new(),
        };
        let region = self.context.region;
        let partition = event.partition;
        for event in events {
            self.context.recorder.record(RunEvent::FeedEventReceived { region, partition, event });
        }
    }

    /// Returns the revocation event for `key`. If the session is not known yet, remembers the revocation and
    /// returns `None`.
    fn resolve_revocation(&mut self, key: [u8; 16]) -> Option<FeedEvent> {
        let session = self.sessions_by_key.get(&key);
        if session.is_none() {
            self.early_revocations.insert(key);
        }
        session.map(|session| FeedEvent::Revoked { session: *session })
    }

    /// Records which of the plan's sessions has the session key `key`. The session is identified by its
    /// `INITIAL_ATTRIBUTE` in `changed`, whose value names the operation that created the session.
    fn register_session(&mut self, key: [u8; 16], changed: &Changed) {
        let initial_attribute = changed.attributes.iter().find(|change| change.name == INITIAL_ATTRIBUTE);
        let number =
            initial_attribute.and_then(|change| operation_that_wrote(change.value.as_ref()?.as_bytes()));
        if let Some(created) = number.and_then(|number| self.context.plan.operations.get(number)) {
            self.sessions_by_key.insert(key, created.session);
        }
    }
}

fn attribute_write_events(event: &WatchEvent, changed: &Changed) -> Vec<FeedEvent> {
    let Some(at_ms) = event.at_ms else { return Vec::new() };
    let numbers = changed
        .attributes
        .iter()
        .filter_map(|change| operation_that_wrote(change.value.as_ref()?.as_bytes()));
    numbers
        .map(|operation| FeedEvent::AttributeWritten { operation, replica: event.replica_id, at_ms })
        .collect()
}
