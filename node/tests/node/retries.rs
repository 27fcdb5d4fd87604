//! Tests that a write with an idempotency key is applied once, whichever nodes of a region receive it.

use futures::future::join_all;
use rustix::process::Signal;
use sojourn_proto::cluster::v1::cluster_service_client::ClusterServiceClient;
use sojourn_proto::cluster::v1::{NodeAction, NodeChange};
use sojourn_proto::session::v1 as pb;
use sojourn_proto::session::v1::pipeline_call::Call;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tonic::{Code, Streaming};

use crate::support::nodes::{
    TestCluster, TestNode, assert_rejected, set_attribute_request, text_value, wait_for_stable_cluster,
    wait_until,
};
use crate::support::region::{TestRegion, token_for_future_writes};

fn keyed_update(id: &str, key: &str, changes: pb::Changes) -> pb::UpdateRequest {
    pb::UpdateRequest {
        namespace: "shop".into(),
        session_id: id.into(),
        changes: Some(changes),
        options: Some(pb::WriteOptions { idempotency_key: key.to_owned().into(), ..Default::default() }),
        return_session: true,
        ..Default::default()
    }
}

fn increment(id: &str, key: &str) -> pb::UpdateRequest {
    keyed_update(id, key, pb::Changes { add_counters: [("visits".into(), 1)].into(), ..Default::default() })
}

fn at_all_replicas(mut request: pb::UpdateRequest) -> pb::UpdateRequest {
    request.options.get_or_insert_default().consistency = pb::Consistency::All.into();
    request
}

async fn apply(node: &TestNode, request: pb::UpdateRequest) -> pb::Session {
    node.update_session(request).await.unwrap().session.unwrap()
}

async fn read_all_replicas(node: &TestNode, id: &str) -> pb::Session {
    let options = Some(pb::ReadOptions { consistency: pb::Consistency::All.into(), ..Default::default() });
    let request = pb::GetRequest { namespace: "shop".into(), session_id: id.into(), options };
    node.session_client().get(request).await.unwrap().into_inner().session.unwrap()
}

/// Starts `request`, which then waits for a write that never comes. Returns once the peers have its claim.
async fn start_stalled_attempt(
    node: &TestNode,
    mut request: pb::UpdateRequest,
    token: &[u8],
) -> Streaming<pb::PipelineResponse> {
    request.options.get_or_insert_default().causal_token = token_for_future_writes(token, 1_000);
    // Claims reach a peer in order, so the response to this one proves that the first has arrived.
    let barrier =
        keyed_update(&request.session_id, &rand::random::<u64>().to_string(), pb::Changes::default());
    let to_call = |update| pb::PipelineCall {
        call: Some(Call::Update(update)),
        timeout_ms: 30_000,
        ..Default::default()
    };
    let message = pb::PipelineRequest { calls: [request, barrier].map(to_call).into() };
    let mut responses =
        node.session_client().pipeline(tokio_stream::iter([message])).await.unwrap().into_inner();
    responses.message().await.unwrap();
    responses
}

#[tokio::test(flavor = "multi_thread")]
async fn retry_at_any_of_five_nodes_neither_counts_again_nor_restores_a_role() {
    let region = TestRegion::start(&[""; 5]).await;
    for first in &region.nodes {
        let id = region.nodes[0].create_session().await.session_id;
        let change_role = |key, add: Vec<_>, remove: Vec<_>| {
            let change_sets = vec![pb::SetChange { name: "roles".into(), add, remove }];
            at_all_replicas(keyed_update(&id, key, pb::Changes { change_sets, ..Default::default() }))
        };
        let grant = change_role("grant", vec!["admin".into()], vec![]);
        apply(first, grant.clone()).await;
        let sets = apply(first, change_role("remove", vec![], vec!["admin".into()])).await.sets;
        apply(first, increment(&id, "visit")).await;
        for node in &region.nodes {
            assert_eq!(apply(node, increment(&id, "visit")).await.counters["visits"], 1);
            assert_eq!(apply(node, grant.clone()).await.sets, sets);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn simultaneous_duplicates_of_updates_and_rotations_apply_once() {
    let region = TestRegion::start(&[""; 5]).await;
    let each_node_twice = || region.nodes.iter().chain(&region.nodes);
    for _ in 0..30 {
        let id = region.nodes[0].create_session().await.session_id;
        for session in join_all(each_node_twice().map(|node| apply(node, increment(&id, "visit")))).await {
            assert_eq!(session.counters["visits"], 1);
        }
        let pb::UpdateRequest { namespace, session_id, changes, options, .. } =
            increment(&id, "a key that is long enough");
        let request = pb::RotateRequest { namespace, session_id, changes, options, ..Default::default() };
        let rotate = async |node: &TestNode| {
            node.session_client().rotate(request.clone()).await.unwrap().into_inner().session_id
        };
        let new_ids = join_all(each_node_twice().map(rotate)).await;
        assert!(new_ids.iter().all(|id| *id == new_ids[0]));
        assert_eq!(read_all_replicas(&region.nodes[0], &new_ids[0]).await.counters["visits"], 2);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn retry_is_detected_after_the_first_node_is_killed_or_restarted() {
    let mut region = TestRegion::start(&[""; 3]).await;
    let id = region.nodes[2].create_session().await.session_id;
    apply(&region.nodes[2], at_all_replicas(increment(&id, "visit"))).await;
    region.kill(2);
    assert_eq!(apply(&region.nodes[1], increment(&id, "visit")).await.counters["visits"], 1);
    let too_few_replicas = region.nodes[0].update_session(at_all_replicas(increment(&id, "visit"))).await;
    assert_eq!(crate::access::error_reason(&too_few_replicas.unwrap_err()), "CONSISTENCY_NOT_REACHED");
    apply(&region.nodes[1], increment(&id, "while down")).await;
    region.restart(2).await;
    for key in ["while down", "visit"] {
        assert_eq!(apply(&region.nodes[2], increment(&id, key)).await.counters["visits"], 2);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unfinished_attempt_blocks_a_retry_only_if_both_could_take_effect() {
    let mut region = TestRegion::start(&[""; 3]).await;
    let pb::CreateResponse { session_id: id, causal_token, .. } = region.nodes[2].create_session().await;
    let expected_here = vec![pb::Expectation { name: "cart".into(), value: Some(text_value("full")) }];
    let rejected = pb::UpdateRequest { expected_here, ..increment(&id, "rejected") };
    region.nodes[2].update_session(rejected).await.unwrap_err();
    assert_eq!(apply(&region.nodes[0], increment(&id, "rejected")).await.counters["visits"], 1);
    drop(start_stalled_attempt(&region.nodes[2], increment(&id, "canceled"), &causal_token).await);
    assert_eq!(apply(&region.nodes[0], increment(&id, "canceled")).await.counters["visits"], 2);

    let overwrite =
        keyed_update(&id, "overwrite", set_attribute_request(&id, "cart", text_value("1")).changes.unwrap());
    let _increment = start_stalled_attempt(&region.nodes[2], increment(&id, "crashed"), &causal_token).await;
    let _overwrite = start_stalled_attempt(&region.nodes[2], overwrite.clone(), &causal_token).await;
    region.kill(2);
    let in_doubt = region.nodes[0].update_session(increment(&id, "crashed")).await;
    assert_rejected(in_doubt, Code::DeadlineExceeded, "TIMED_OUT");
    assert_eq!(apply(&region.nodes[0], overwrite).await.attributes["cart"], text_value("1"));
}

#[tokio::test(flavor = "multi_thread")]
async fn frozen_replica_blocks_no_write_and_detects_retries_afterward() {
    const WRITE_COUNT: i64 = 20;
    let region = TestRegion::start(&[""; 3]).await;
    let id = region.nodes[0].create_session().await.session_id;
    region.processes[2].send_signal(Signal::STOP);
    for number in 0..WRITE_COUNT {
        apply(&region.nodes[0], increment(&id, &number.to_string())).await;
    }
    region.processes[2].send_signal(Signal::CONT);
    wait_until("the node has resumed", async || region.nodes[2].get_session(&id).await.is_ok()).await;
    apply(&region.nodes[2], increment(&id, "9")).await;
    assert_eq!(read_all_replicas(&region.nodes[2], &id).await.counters["visits"], WRITE_COUNT);
}

#[tokio::test(flavor = "multi_thread")]
async fn node_whose_peers_are_all_frozen_applies_a_write_only_if_it_may_serve_alone() {
    for (node_count, minority, may_serve) in [(2, "stop", true), (3, "serve", true), (3, "stop", false)] {
        let config = format!("[replication]\nminority = '{minority}'\n");
        let region = TestRegion::start(&vec![config.as_str(); node_count]).await;
        let node = &region.nodes[0];
        let id = node.create_session().await.session_id;
        region.processes[1..].iter().for_each(|process| process.send_signal(Signal::STOP));
        let save = async || node.update_session(increment(&id, "visit")).await.is_ok();
        if may_serve {
            wait_until("the node has evicted its peers", save).await;
        } else {
            assert!(!save().await, "the peers could have applied another attempt");
        }
        region.processes[1..].iter().for_each(|process| process.send_signal(Signal::CONT));
        wait_until("the retry succeeds", save).await;
        wait_for_stable_cluster(&region.nodes).await;
        assert_eq!(read_all_replicas(node, &id).await.counters["visits"], 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn pinned_key_is_detected_after_its_node_forwards_to_another_replica() {
    let mut region = TestRegion::start(&[""; 4]).await;
    let own_replica_id = region.nodes[0].create_session().await.replica_id;
    let (request, replica_id) = loop {
        let id = region.nodes[3].create_session().await.session_id;
        let request = increment(&id, "sojourn-pinned:visit");
        let response = region.nodes[0].update_session(at_all_replicas(request.clone())).await.unwrap();
        if response.replica_id != own_replica_id {
            break (request, response.replica_id);
        }
    };
    let created = join_all(region.nodes.iter().map(TestNode::create_session)).await;
    region.kill(created.iter().position(|response| response.replica_id == replica_id).unwrap());
    wait_until("the retry succeeds", async || region.nodes[0].update_session(request.clone()).await.is_ok())
        .await;
    assert_eq!(apply(&region.nodes[0], request).await.counters["visits"], 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn pinned_key_is_detected_after_its_partition_moves_to_or_from_its_node() {
    let region = TestRegion::start(&[""; 4]).await;
    let node = &region.nodes[0];
    let created = join_all((0..64).map(|_| region.nodes[3].create_session())).await;
    for (visits, action) in [(1, NodeAction::Drain), (2, NodeAction::Return)] {
        let pinned = |id| increment(id, &format!("sojourn-pinned:{visits}"));
        join_all(created.iter().map(|it| apply(node, pinned(&it.session_id)))).await;
        let old_layout = node.status().await.unwrap().layout_version;
        let change = NodeChange { node: "eu-4".into(), action: action.into(), ..Default::default() };
        let cluster = ClusterServiceClient::new(region.cluster.channel_as_client(0, "operator"));
        wait_until("changed", async || cluster.clone().change_nodes(change.clone()).await.is_ok()).await;
        let has_moved = async || node.status().await.unwrap().layout_version > old_layout;
        wait_until("the partitions have moved", has_moved).await;
        let mut unknown_outcomes = 0;
        for id in created.iter().map(|it| &it.session_id) {
            let retry = node.update_session(pinned(id)).await;
            unknown_outcomes += usize::from(retry.is_err_and(|error| error.code() == Code::DeadlineExceeded));
            assert_eq!(read_all_replicas(node, id).await.counters["visits"], visits);
        }
        assert_eq!(unknown_outcomes > 0, action == NodeAction::Return);
    }
}

/// Relays connections to `target` while `work` runs, and then closes them. Without a target, it closes each immediately.
async fn with_relay<T>(listener: &TcpListener, target: Option<&str>, work: impl Future<Output = T>) -> T {
    let mut connections = JoinSet::new();
    let mut work = std::pin::pin!(work);
    loop {
        let mut caller = tokio::select! {
            output = &mut work => return output,
            accepted = listener.accept() => accepted.unwrap().0,
        };
        let Some(target) = target else { continue };
        if let Ok(mut callee) = TcpStream::connect(target).await {
            connections.spawn(async move { tokio::io::copy_bidirectional(&mut caller, &mut callee).await });
        }
    }
}

async fn with_relays<T>(
    listeners: &[TcpListener],
    targets: [Option<&str>; 3],
    work: impl Future<Output = T>,
) -> T {
    let work = with_relay(&listeners[0], targets[0], Box::pin(work));
    with_relay(&listeners[2], targets[2], with_relay(&listeners[1], targets[1], work)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn pinned_key_is_detected_after_its_node_forwards_it_while_peers_cannot_connect_to_that_node() {
    let cluster = TestCluster::new(&[("eu", "eu-1"), ("eu", "eu-2"), ("eu", "eu-3")]);
    let address = cluster.listen_address(2).to_owned();
    let relay = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let route = format!("[node.routes.eu]\neu-3 = '{}'\n", relay.local_addr().unwrap());
    let region =
        with_relay(&relay, Some(&address), TestRegion::start_in(cluster, &[&route, &route, ""])).await;
    let node = &region.nodes[2];
    let pb::CreateResponse { session_id: id, replica_id, .. } = node.create_session().await;
    let pinned = |number| increment(&id, &format!("sojourn-pinned:{number}"));
    let (mut write_count, mut forwarded_count) = (0, 0);
    // The notice of the last write may still arrive once the relay is open again.
    let write_until_forwarded = wait_until("the node forwards several writes", async || {
        write_count += 1;
        let response = node.update_session(pinned(write_count)).await;
        forwarded_count += usize::from(response.is_ok_and(|response| response.replica_id != replica_id));
        forwarded_count == 10
    });
    with_relay(&relay, None, write_until_forwarded).await;
    let retry_all = async {
        let save = || node.update_session(set_attribute_request(&id, "cart", text_value("1")));
        let is_local = async || save().await.is_ok_and(|response| response.replica_id == replica_id);
        wait_until("the node has caught up", is_local).await;
        for number in 1..=write_count {
            wait_until("the retry succeeds", async || node.update_session(pinned(number)).await.is_ok())
                .await;
        }
        read_all_replicas(node, &id).await.counters["visits"]
    };
    assert_eq!(with_relay(&relay, Some(&address), retry_all).await, write_count);
}

#[tokio::test(flavor = "multi_thread")]
async fn first_attempt_at_an_isolated_node_undoes_no_later_removal_or_login() {
    let cluster = TestCluster::new(&[("eu", "eu-1"), ("eu", "eu-2"), ("eu", "eu-3")]);
    let addresses = [0, 1, 2].map(|index| cluster.listen_address(index).to_owned());
    let relays =
        join_all(addresses.iter().map(async |_| TcpListener::bind("127.0.0.1:0").await.unwrap())).await;
    let route = |index: usize| format!("eu-{} = '{}'\n", index + 1, relays[index].local_addr().unwrap());
    let [to_isolated, from_isolated] =
        [route(2), route(0) + &route(1)].map(|it| format!("[node.routes.eu]\n{it}"));
    let targets = |is_open: bool| addresses.each_ref().map(|it| is_open.then_some(it.as_str()));
    let start = async {
        let region = TestRegion::start_in(cluster, &[&to_isolated, &to_isolated, &from_isolated]).await;
        let id = region.nodes[2].create_session().await.session_id;
        read_all_replicas(&region.nodes[0], &id).await;
        (region, id)
    };
    let (region, id) = with_relays(&relays, targets(true), start).await;
    let log_in = |id: &str, key: &str, level, changes| {
        let set_auth = Some(pb::AuthBlock { principal: "ada".into(), level, ..Default::default() });
        let pb::UpdateRequest { namespace, session_id, changes, options, .. } =
            keyed_update(id, key, pb::Changes { set_auth, ..changes });
        pb::RotateRequest { namespace, session_id, changes, options, ..Default::default() }
    };
    let rotate = async |index: usize, request| region.nodes[index].session_client().rotate(request).await;
    let retry_and_go_on = async {
        // Only a pinned key lets an isolated node apply a login.
        let set_cart = set_attribute_request(&id, "cart", text_value("full")).changes.unwrap();
        let login = log_in(&id, "sojourn-pinned:a key that is long enough", 1, set_cart);
        let id = rotate(2, login.clone()).await.unwrap().into_inner().session_id;
        assert_eq!(rotate(0, login).await.unwrap().into_inner().session_id, id);
        let remove_cart = pb::Changes { remove_attributes: vec!["cart".into()], ..Default::default() };
        let step_up = log_in(&id, "another key that is long enough", 2, remove_cart);
        rotate(0, step_up).await.unwrap().into_inner().session_id
    };
    let id = with_relays(&relays, targets(false), retry_and_go_on).await;
    let read_after_healing = async {
        let save = at_all_replicas(set_attribute_request(&id, "theme", text_value("dark")));
        wait_until("all replicas respond", async || {
            region.nodes[0].update_session(save.clone()).await.is_ok()
        })
        .await;
        wait_for_stable_cluster(&region.nodes).await;
        read_all_replicas(&region.nodes[0], &id).await
    };
    let session = with_relays(&relays, targets(true), read_after_healing).await;
    assert_eq!((session.auth.unwrap().level, session.attributes.get("cart")), (2, None));
}
