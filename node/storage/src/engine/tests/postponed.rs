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
    replica.shutdown().await;
    let replica = node.open_with_store_and_spawner(Arc::new(node.disk.open()), disk.clone());
    run_command(&writer, 1, revoke_command()).await.unwrap();
    let stall = async { advance_clock(node, 2_000) };
    let apply = replica.apply_remote_entries(all_log_entries(&writer).await);
    let (applied, ()) = futures::join!(tokio::time::timeout(Duration::from_secs(1), apply), stall);
    assert_eq!(applied.unwrap().unwrap().new.len(), 1);
    assert!(replica.is_disk_stalled());
    (replica, writer)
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
        with_working_disk(&disk, replica.save_log()).unwrap();
        if has_checkpoint {
            with_working_disk(&disk, replica.persist()).unwrap();
        }
        assert_eq!(node.crash_and_reopen(replica).digest(Partition(0)), writer.digest(Partition(0)));
    }
}
