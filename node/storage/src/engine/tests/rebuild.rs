//! Old records after a repair that lost key lists.

use sojourn_model::command::Command;
use sojourn_model::session::Partition;
use sojourn_model::session::retention::RETENTION_AFTER_LAST_USE_MS;

use crate::engine::testing::*;
use crate::store::keys::REBUILD_MARKER_KEY;
use crate::store::{Tree, save_metadata};

#[tokio::test(start_paused = true)]
async fn old_records_are_dropped_only_if_a_peer_supplied_their_partition() {
    for uncopied in [&[][..], &[Partition(0)]] {
        let lifetime_ms = RETENTION_AFTER_LAST_USE_MS + 86_400_000;
        let mut node = TestNode::new(1);
        node.config.limits.absolute_timeout_ms_max = lifetime_ms;
        let mut engine = node.open();
        let Command::Create(mut create) = create_command() else { unreachable!() };
        create.absolute_timeout_ms = lifetime_ms;
        // The first record is in the database, and the second only in the log.
        for number in [1, 2] {
            engine.persist().await.unwrap();
            run_command(&engine, number, Command::Create(create.clone())).await.unwrap();
            engine.execute(key(number), set_attribute("cart", "7"), &synced_options()).await.unwrap();
        }
        let records = engine.scan(Partition(0), None, 9).await.unwrap();
        assert_eq!(records.len(), 2);
        let all_writes = engine.read(key(1)).await.unwrap().unwrap().vector;
        advance_clock(&node, RETENTION_AFTER_LAST_USE_MS + 60_000);
        for _ in 0..2 {
            save_metadata(&*engine.shared.store, &REBUILD_MARKER_KEY, Some(Vec::new())).unwrap();
            engine = node.crash_and_reopen(engine);
            assert_eq!(engine.scan(Partition(0), None, 9).await.unwrap(), []);
        }
        if uncopied.is_empty() {
            // The peer has received both records, and has since collected their tombstones.
            engine
                .merge_peer_records(Partition(0), Vec::new(), partition_coverage(all_writes))
                .await
                .unwrap();
        }
        engine.finish_rebuild(uncopied).await.unwrap();
        let expected = if uncopied.is_empty() { Vec::new() } else { records };
        for _ in 0..2 {
            assert_eq!(engine.scan(Partition(0), None, 9).await.unwrap(), expected);
            engine = node.crash_and_reopen(engine);
        }
        assert_eq!(engine.shared.store.scan(Tree::Deltas, &[0xff], &[0xff; 2], 9).unwrap(), []);
    }
}
