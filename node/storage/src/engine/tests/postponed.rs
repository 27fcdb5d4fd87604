//! Tests replicated writes whose records are on a stalled disk.

use futures::FutureExt;

use super::*;

/// Returns a replica that has acknowledged the logout of session 1 without reading it, and the node that accepted it.
async fn postpone_logout(node: &TestNode, disk: &Arc<QueuedSpawn>) -> (Arc<Engine>, Arc<Engine>) {
    let writer = TestNode::new(2).open();
    run_command(&writer, 1, create_command()).await.unwrap();
    run_command(&writer, 1, set_attribute("cart", "full")).await.unwrap();
    let replica = node.open();
    replica.apply_remote_entries(all_log_entries(&writer).await).await.unwrap();
    run_command(&writer, 1, revoke_command()).await.unwrap();
    (postpone_last_write(node, disk, replica, &writer).await, writer)
}

/// Restarts the replica with an empty cache and a stalled disk.
async fn postpone_last_write(
    node: &TestNode,
    disk: &Arc<QueuedSpawn>,
    replica: Arc<Engine>,
    writer: &Engine,
) -> Arc<Engine> {
    replica.shutdown().await;
    let replica = node.open_with_store_and_spawner(Arc::new(node.disk.open()), disk.clone());
    let stall = async { advance_clock(node, 1_000) };
    let apply = replica.apply_remote_entries(all_log_entries(writer).await);
    let (applied, ()) = futures::join!(tokio::time::timeout(Duration::from_secs(1), apply), stall);
    assert_eq!(applied.unwrap().unwrap().new.len(), 1);
    assert!(!replica.monitor().is_disk_stalled());
    advance_clock(node, 1);
    assert!(replica.monitor().is_disk_stalled());
    replica
}

/// Runs no other task, so that no background checkpoint completes the merge.
fn with_working_disk<T>(disk: &QueuedSpawn, work: impl Future<Output = T>) -> T {
    let mut work = std::pin::pin!(work);
    let step = |_| {
        disk.run_queued();
        work.as_mut().now_or_never()
    };
    (0..100).find_map(step).unwrap()
}

#[tokio::test(start_paused = true)]
async fn read_includes_a_postponed_logout() {
    let disk = Arc::default();
    let (replica, writer) = postpone_logout(&TestNode::new(1), &disk).await;
    assert_eq!(with_working_disk(&disk, read_attribute(&replica, 1, "cart")), None);
    assert_eq!(replica.digest(Partition(0)), writer.digest(Partition(0)));
}

#[tokio::test(start_paused = true)]
async fn scan_includes_a_postponed_logout() {
    let disk = Arc::default();
    let (replica, writer) = postpone_logout(&TestNode::new(1), &disk).await;
    assert_eq!(
        with_working_disk(&disk, recompute_digest(&replica, Partition(0))),
        writer.digest(Partition(0))
    );
}

#[tokio::test(start_paused = true)]
async fn postponed_logout_survives_a_crash() {
    for has_checkpoint in [false, true] {
        let node = TestNode::new(1);
        let disk = Arc::default();
        let (replica, writer) = postpone_logout(&node, &disk).await;
        with_working_disk(&disk, replica.maintenance().save_log()).unwrap();
        if has_checkpoint {
            with_working_disk(&disk, replica.persist()).unwrap();
        }
        assert_eq!(node.crash_and_reopen(replica).digest(Partition(0)), writer.digest(Partition(0)));
    }
}

#[tokio::test(start_paused = true)]
async fn postponed_write_beyond_the_record_limit_is_rejected_like_any_other() {
    const VALUE_BYTES: usize = 240_000;
    for has_crashed in [false, true] {
        let node = TestNode::new(1);
        let replica = node.open();
        run_command(&replica, 1, create_command()).await.unwrap();
        let creation = all_log_entries(&replica).await;
        let fitting_count = replica.shared.decode_limits.bytes_max / VALUE_BYTES;
        let mut writers = Vec::new();
        for number in 0..=fitting_count {
            let writer = TestNode::new(2 + number as u16).open();
            writer.apply_remote_entries(creation.clone()).await.unwrap();
            let write = set_attribute(&number.to_string(), &"x".repeat(VALUE_BYTES));
            run_command(&writer, 1, write).await.unwrap();
            writers.push(writer);
        }
        let last_writer = writers.pop().unwrap();
        for writer in writers {
            replica.apply_remote_entries(all_log_entries(&writer).await).await.unwrap();
        }
        let digest = replica.digest(Partition(0));
        let disk = Arc::default();
        let mut replica = postpone_last_write(&node, &disk, replica, &last_writer).await;
        if has_crashed {
            with_working_disk(&disk, replica.maintenance().save_log()).unwrap();
            replica = node.crash_and_reopen(replica);
        }
        assert!(with_working_disk(&disk, read_attribute(&replica, 1, "0")).is_some());
        assert_eq!((replica.stats().refused_entries, replica.digest(Partition(0))), (1, digest));
    }
}

#[tokio::test(start_paused = true)]
async fn log_write_counts_as_stalled_after_a_second() {
    let node = TestNode::new(1);
    let engine = node.open();
    let mut write = Box::pin(engine.shared.time_log_write(std::future::pending::<()>()));
    assert!(write.as_mut().now_or_never().is_none());
    advance_clock(&node, 1_000);
    assert!(!engine.monitor().is_disk_stalled());
    advance_clock(&node, 1);
    assert!(engine.monitor().is_disk_stalled());
}
