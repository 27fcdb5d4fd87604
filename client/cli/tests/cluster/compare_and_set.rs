//! Tests that compare-and-set is atomic on one replica, but not across replicas.

use sojourn_client::{Changes, Client, Error, SessionId};

use crate::harness::{Cluster, eventually};
use crate::shared::{SharedCluster, shop};

const CONCURRENT_CALLERS: usize = 8;
const TICKETS_PER_CALLER: usize = 10;

async fn remaining_tickets(client: &Client, id: &SessionId) -> usize {
    client.get(shop(), id).await.unwrap().session.text("tickets").unwrap().parse().unwrap()
}

/// Decrements the ticket count with compare-and-set, and retries on conflict.
async fn claim_ticket(client: &Client, id: &SessionId) {
    loop {
        let remaining = remaining_tickets(client, id).await;
        let changes = Changes::new().set("tickets", (remaining - 1).to_string());
        match client.update(shop(), id, changes).expect_here("tickets", remaining.to_string()).await {
            Ok(_) => return,
            Err(Error::NotAsExpected(_)) => {}
            Err(error) => panic!("{error}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compare_and_set_is_atomic_on_one_replica() {
    let cluster = SharedCluster::get();
    let client = cluster.pinned_client("eu").await;
    let total = CONCURRENT_CALLERS * TICKETS_PER_CALLER;
    let created =
        client.create(shop()).changes(Changes::new().set("tickets", total.to_string())).await.unwrap();
    let callers = (0..CONCURRENT_CALLERS).map(|_| async {
        for _ in 0..TICKETS_PER_CALLER {
            claim_ticket(&client, &created.id).await;
        }
    });
    futures::future::join_all(callers).await;
    assert_eq!(remaining_tickets(&client, &created.id).await, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compare_and_set_succeeds_on_both_sides_of_partition_and_last_write_wins() {
    let cluster = Cluster::start("eu,us,ap", 1);
    let eu = cluster.pinned_client("eu").await;
    let us = cluster.pinned_client("us").await;
    let created = eu.create(shop()).await.unwrap();
    us.get(shop(), &created.id).after(&created.token).await.unwrap();
    cluster.isolate("eu");
    for (client, seat) in [(&eu, "window"), (&us, "aisle")] {
        let changes = Changes::new().set("seat", seat);
        client.update(shop(), &created.id, changes.clone()).expect_absent_here("seat").await.unwrap();
        let again = client.update(shop(), &created.id, changes).expect_absent_here("seat").await;
        assert!(matches!(again, Err(Error::NotAsExpected(_))), "{again:?}");
    }
    cluster.heal();
    eventually("digests match", || async { cluster.digests_agree() }).await;
    for client in [&eu, &us, &cluster.pinned_client("ap").await] {
        let seat = client.get(shop(), &created.id).await.unwrap().session.text("seat").map(str::to_owned);
        assert_eq!(seat.as_deref(), Some("aisle"), "the later write must win");
    }
}
