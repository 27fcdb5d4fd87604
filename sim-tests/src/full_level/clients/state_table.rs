//! Keeps a table of live sessions from the change feed's state mode, with pauses. At the end of the run, it must
//! equal the table of a new subscription.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use sojourn_client::{Session, Watch, WatchCursor, WatchEntry, WatchKind};

use super::super::blackboard::SimulationPhase;
use super::super::content::NAMESPACE;
use super::ClientContext;
use super::feed_pauses::{FeedPauses, open_feed};

const CLIENT_SEED: u64 = 0x7ab1e << 40;
const COMPARISON_INTERVAL: Duration = Duration::from_secs(1);

type RowKey = (u32, [u8; 16]);

#[derive(Default)]
struct StateTable {
    rows: BTreeMap<RowKey, (Option<[u8; 12]>, Session)>,
    /// The rows that their partition's current scan has not reported yet.
    unconfirmed: BTreeSet<RowKey>,
}

pub(super) async fn run_state_table(context: ClientContext) {
    let report = |difference| context.shared_state.progress.lock().state_table_difference = difference;
    report(Some("it was never compared".to_owned()));
    let client = context.connect_client(0, CLIENT_SEED).await;
    let call = || client.watch(NAMESPACE).states().include_values();
    let (mut table, mut pauses) = (StateTable::default(), FeedPauses::new(&context, CLIENT_SEED));
    let is_comparing = || matches!(*context.shared_state.phase.borrow(), SimulationPhase::ReplicaComparison);
    let mut watch = open_feed(call, WatchCursor::default()).await;
    while !is_comparing() {
        for _ in 0..4 * pauses.batch_count() {
            if is_comparing() || !table.apply_next_batch(&mut watch).await {
                break;
            }
        }
        watch = open_feed(call, pauses.pause(watch).await).await;
    }
    loop {
        let (mut fresh, mut scan) = (StateTable::default(), open_feed(call, WatchCursor::default()).await);
        while scan.progress().complete_until_ms.is_none() && fresh.apply_next_batch(&mut scan).await {}
        let _ = tokio::time::timeout(COMPARISON_INTERVAL, async {
            while table.apply_next_batch(&mut watch).await {}
        })
        .await;
        let Some(now_ms) = scan.progress().complete_until_ms else { continue };
        let mut keys = table.rows.keys().chain(fresh.rows.keys());
        let Some(key) = keys.find(|key| table.live_row(key, now_ms) != fresh.live_row(key, now_ms)) else {
            return report(None);
        };
        report(Some(format!("it has {:?}, but a scan finds {:?}", table.rows.get(key), fresh.rows.get(key))));
    }
}

impl StateTable {
    /// Returns `false` if the feed has ended.
    async fn apply_next_batch(&mut self, watch: &mut Watch) -> bool {
        let Some(Ok(entries)) = watch.next_entries().await else { return false };
        for entry in entries {
            self.apply(entry);
        }
        true
    }

    fn apply(&mut self, WatchEntry { generation, event, .. }: WatchEntry) {
        let (partition, key) = (event.partition, (event.partition, event.key));
        match event.kind {
            WatchKind::State { session, .. } => {
                self.unconfirmed.remove(&key);
                self.rows.insert(key, (generation, session));
            }
            WatchKind::Revoked { .. } | WatchKind::Expired { .. }
                if self.rows.get(&key).is_some_and(|row| row.0 <= generation) =>
            {
                drop(self.rows.remove(&key))
            }
            WatchKind::ScanStarted => {
                self.unconfirmed.extend(self.rows.keys().filter(|key| key.0 == partition))
            }
            WatchKind::ScanFinished => {
                self.rows.retain(|key, _| key.0 != partition || !self.unconfirmed.remove(key))
            }
            _ => {}
        }
    }

    fn live_row(&self, key: &RowKey, now_ms: u64) -> Option<&Session> {
        self.rows.get(key).map(|(_, session)| session).filter(|session| session.expires_at_ms > now_ms)
    }
}
