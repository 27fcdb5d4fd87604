//! Tests that an unhealthy node stops being ready on every interface, and that its clients are sent elsewhere.

use std::collections::HashMap;
use std::future::poll_fn;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::task::Poll;

use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use sojourn_node::env::{Environment, Spawn, TokioSpawn};
use sojourn_node::store::SimDisk;
use sojourn_proto::cluster::v1::region_service_client::RegionServiceClient;
use sojourn_proto::cluster::v1::{NodeFault, ServeAloneRequest};
use sojourn_proto::feed::v1::WatchRequest;
use sojourn_proto::feed::v1::feed_service_client::FeedServiceClient;
use tonic::Code;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

use crate::redis::redis_listen_config;
use crate::support::RedisClient;
use crate::support::clock::SteppedClock;
use crate::support::nodes::{
    TestCluster, TestNode, assert_rejected, free_address, wait_for_stable_cluster, wait_until,
};
use crate::support::region::TestRegion;

async fn wait_until_not_ready(node: &TestNode, reason: &str) {
    wait_until(reason, async || {
        let health = HealthClient::new(node.channel.clone()).check(HealthCheckRequest::default()).await;
        health.unwrap().into_inner().status() == ServingStatus::NotServing
            && node.status().await.unwrap().not_ready_reasons.concat().contains(reason)
    })
    .await;
}

async fn subscribe_to_failovers(address: &str) -> RedisClient {
    let mut sentinel = RedisClient::connect_when_ready(address).await;
    sentinel.run_inline("SUBSCRIBE +switch-master").await;
    sentinel
}

fn switch_master_event(address: &str) -> String {
    format!("message +switch-master mymaster 0.0.0.0 0 {}", address.replace(':', " "))
}

#[tokio::test(flavor = "multi_thread")]
async fn node_is_ready_only_while_its_certificate_is_valid() {
    const YEAR_MS: i64 = 365 * 24 * 3_600_000;
    let cluster = TestCluster::new(&[("eu", "eu-1")]);
    let address = free_address();
    let clock = Arc::new(SteppedClock::default());
    let env = Environment { clock: clock.clone(), ..Environment::real() };
    let node = cluster.start_with_env(env, 0, &redis_listen_config(&address)).await;
    let id = node.create_session().await.session_id;
    // Test certificates are valid from 1975 to 4096.
    for (years, reason) in [(-100, "certificate is not valid yet"), (3_000, "certificate has expired")] {
        let mut redis = RedisClient::connect_when_ready(&address).await;
        clock.offset_ms.store(years * YEAR_MS, Ordering::Relaxed);
        wait_until_not_ready(&node, reason).await;
        assert_eq!(redis.read_until_closed().await, "");
        assert_rejected(node.get_session(&id).await, Code::Unavailable, "NOT_READY");
        clock.offset_ms.store(0, Ordering::Relaxed);
    }
    node.stop().await;
}

type Task = BoxFuture<'static, ()>;

/// A spawner from which a test can take a running task.
#[derive(Default)]
struct TaskControl {
    tasks_by_name: Mutex<HashMap<&'static str, Weak<Mutex<Option<Task>>>>>,
    /// A starved task that the next disk access drops.
    kill_at_disk_access: Mutex<Option<Task>>,
}

impl TaskControl {
    async fn start_node(cluster: &TestCluster) -> (TestNode, Arc<Self>) {
        let tasks = Arc::new(Self::default());
        let env = Environment { spawn: tasks.clone(), ..Environment::real() };
        (cluster.start_with_env(env, 0, "").await, tasks)
    }

    /// Stops running the task. It counts as alive until the result is dropped.
    fn starve(&self, name: &str) -> Task {
        let slot = self.tasks_by_name.lock()[name].upgrade().unwrap();
        slot.lock().take().unwrap()
    }

    /// Drops the task, as a panic would.
    fn kill(&self, name: &str) {
        drop(self.starve(name));
    }
}

impl Spawn for TaskControl {
    fn spawn(&self, name: &'static str, task: Task) {
        let slot = Arc::new(Mutex::new(Some(task)));
        self.tasks_by_name.lock().insert(name, Arc::downgrade(&slot));
        let run = poll_fn(move |cx| slot.lock().as_mut().map_or(Poll::Ready(()), |task| task.poll_unpin(cx)));
        TokioSpawn.spawn(name, run.boxed());
    }

    fn blocking(&self, work: Box<dyn FnOnce() + Send>) {
        *self.kill_at_disk_access.lock() = None;
        TokioSpawn.blocking(work);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn node_with_a_dead_worker_is_not_ready() {
    let cluster = TestCluster::new(&[("eu", "eu-1")]);
    let (node, tasks) = TaskControl::start_node(&cluster).await;
    tasks.kill("run.reload");
    wait_until_not_ready(&node, "\"run.reload\" has stopped").await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn starved_node_reports_a_fault_that_occurs_during_a_status_request() {
    let cluster = TestCluster::new(&[("eu", "eu-1")]);
    let (node, tasks) = TaskControl::start_node(&cluster).await;
    let serving = node.serving.clone().unwrap();
    wait_until("the probe reports ready", async || serving.is_ready()).await;
    let starved = ["readiness.monitor", "run.readiness"].map(|name| tasks.starve(name));
    let reloader = tasks.starve("run.reload");
    *tasks.kill_at_disk_access.lock() = Some(reloader);
    assert!(!node.status().await.unwrap().ready, "the status is outdated");
    assert!(!serving.is_ready(), "the probe lags behind the status");
    drop(starved);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn feed_stream_ends_if_membership_stops_with_an_unseen_update() {
    let cluster = TestCluster::new(&[("eu", "eu-1")]);
    let (node, tasks) = TaskControl::start_node(&cluster).await;
    // The monitor would report the dead worker, and so end the stream first.
    let monitor = tasks.starve("readiness.monitor");
    tasks.kill("membership publisher");
    // A new stream has seen none of the updates since the node started.
    let request = WatchRequest { namespace: "shop".into(), ..Default::default() };
    let mut stream = FeedServiceClient::new(node.channel.clone()).watch(request).await.unwrap().into_inner();
    wait_until("the stream ends", async || match stream.message().await {
        Ok(Some(_)) => false,
        end => {
            assert_rejected(end, Code::Unavailable, "NOT_READY");
            true
        }
    })
    .await;
    drop((stream, monitor));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn full_disk_moves_redis_clients_unless_the_node_is_the_last_one() {
    let cluster = TestCluster::new(&[("eu", "eu-1"), ("eu", "eu-2")]);
    let addresses = [free_address(), free_address()];
    let disks = [SimDisk::new(), SimDisk::new()];
    let mut nodes = Vec::new();
    for (index, disk) in disks.iter().enumerate() {
        let config = redis_listen_config(&addresses[index]);
        nodes
            .push(cluster.start_with_store(Arc::new(disk.open()), Environment::real(), index, &config).await);
    }
    wait_for_stable_cluster(&nodes).await;
    let mut sentinel = subscribe_to_failovers(&addresses[0]).await;
    let mut moved = RedisClient::connect_when_ready(&addresses[1]).await;

    disks[1].set_capacity_bytes(Some(0));
    let id = nodes[0].create_session().await.session_id;
    assert_eq!(sentinel.read_reply().await, switch_master_event(&addresses[0]));
    assert_eq!(moved.read_until_closed().await, "");
    wait_until("the healthy node names the fault", async || {
        // A region of two gives up its majority only for a node that blocks writes.
        nodes[0].create_session().await;
        let excluded = nodes[0].status().await.unwrap().in_sync.unwrap().excluded;
        matches!(excluded[..], [node] if node.fault() == NodeFault::Disk)
    })
    .await;

    let mut kept = RedisClient::connect_when_ready(&addresses[0]).await;
    let mut writer = RedisClient::connect_when_ready(&addresses[0]).await;
    disks[0].set_capacity_bytes(Some(0));
    // A write that fails after its reply was staged closes its own connection.
    assert_ne!(writer.run_command(&["SET", "a", "b"]).await.as_deref(), Some("OK"));
    wait_until_not_ready(&nodes[0], "").await;
    for command in ["PING", "ROLE", "SENTINEL masters"] {
        assert!(kept.run_inline(command).await.starts_with("LOADING "), "{command}");
    }
    nodes[0].get_session(&id).await.unwrap();
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn minority_stops_until_it_may_serve_alone() {
    const STOP: &str = "[replication]\nminority = 'stop'\n";
    let address = free_address();
    let mut region = TestRegion::start(&[&(redis_listen_config(&address) + STOP), STOP, STOP]).await;
    let id = region.nodes[0].create_session().await.session_id;
    let mut operator = RegionServiceClient::new(region.nodes[0].channel.clone());
    let premature = operator.serve_alone(ServeAloneRequest {}).await;
    assert_rejected(premature, Code::FailedPrecondition, "NODE_CHANGE_REFUSED");

    let mut sentinel = subscribe_to_failovers(&address).await;
    region.kill(2);
    assert_eq!(sentinel.read_reply().await, switch_master_event(&address));
    region.kill(1);
    let survivor = &region.nodes[0];
    wait_until_not_ready(survivor, "cannot reach a majority").await;
    sentinel.read_until_closed().await;
    assert_rejected(survivor.get_session(&id).await, Code::Unavailable, "NOT_READY");

    operator.serve_alone(ServeAloneRequest {}).await.unwrap();
    assert_eq!(RedisClient::connect_when_ready(&address).await.run_inline("SET a b").await, "OK");
    survivor.get_session(&id).await.unwrap();
    // The unreachable replicas may have a session that this node has never seen.
    assert_rejected(survivor.get_session(&format!("{id}x")).await, Code::Unavailable, "NOT_YET");
}
