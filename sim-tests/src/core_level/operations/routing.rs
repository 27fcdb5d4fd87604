//! Routes one client request to a node that stores the session, and returns the response.

use std::sync::Weak;
use std::time::Duration;

use parking_lot::Mutex;
use sojourn_node::session::{Partition, VersionVector};
use tokio::sync::oneshot;

use super::request::ClientRequest;
use super::serve::{NodeResponse, handle_request};
use crate::core_level::{SimulatedWorld, layout};
use crate::internal::plan::NodeId;
use crate::internal::record::{RequestRejectionReason, RequestResult};

/// The result of sending a request to one node.
enum AttemptResult {
    /// The node did not accept the request, so the client may try another node.
    NotAccepted,
    Completed(NodeResponse),
}

/// Sends `request` to one node after another until a node accepts it, starting in the client's region. If
/// `only_node` is set, only that node is tried.
///
/// Returns the node that handled the request, the result and the causal token.
pub(in crate::core_level) async fn send_request(
    weak_world: &Weak<Mutex<SimulatedWorld>>,
    region: usize,
    only_node: Option<NodeId>,
    request: ClientRequest,
    timeout: Duration,
) -> (Option<NodeId>, RequestResult, Option<VersionVector>) {
    // A write that times out may still have been applied, whereas a read has no effect.
    let timeout_result = if request.is_write() {
        RequestResult::OutcomeUnknown
    } else {
        rejected_result(RequestRejectionReason::Unavailable)
    };
    let mut last_node = None;
    let attempts = async {
        let nodes = match only_node {
            Some(node) => vec![node],
            None => candidate_nodes(weak_world, region, request.target_session.partition),
        };
        for node in nodes {
            last_node = Some(node);
            if let AttemptResult::Completed(response) =
                send_to_node(weak_world, node, request.clone(), timeout).await
            {
                return response;
            }
        }
        last_node = None;
        NodeResponse { result: rejected_result(RequestRejectionReason::Unavailable), causal_token: None }
    };
    match tokio::time::timeout(timeout, attempts).await {
        Ok(response) => (last_node, response.result, response.causal_token),
        Err(_) => (last_node, timeout_result, None),
    }
}

fn rejected_result(rejection: RequestRejectionReason) -> RequestResult {
    RequestResult::Rejected(rejection)
}

/// Returns the nodes that serve `partition`, in the order in which a client tries them. The nodes in the
/// client's `region` come first, and their order rotates between calls to spread the load.
fn candidate_nodes(
    weak_world: &Weak<Mutex<SimulatedWorld>>,
    region: usize,
    partition: Partition,
) -> Vec<NodeId> {
    let Some(sim) = weak_world.upgrade() else { return Vec::new() };
    let mut world = sim.lock();
    let membership = world.raft.committed_membership();
    let offset = world.next_round_robin_index();
    let mut local_nodes = Vec::new();
    let mut remote_nodes = Vec::new();
    for replica in layout::serving_replicas(&membership, partition) {
        let Some(node) = world.raft.node_of_replica(replica) else { continue };
        let is_local = world.machine_mut(node).is_some_and(|machine| machine.region_index == region);
        if is_local { local_nodes.push(node) } else { remote_nodes.push(node) }
    }
    if !local_nodes.is_empty() {
        let local_count = local_nodes.len();
        local_nodes.rotate_left(offset % local_count);
    }
    local_nodes.extend(remote_nodes);
    local_nodes
}

async fn send_to_node(
    weak_world: &Weak<Mutex<SimulatedWorld>>,
    node: NodeId,
    request: ClientRequest,
    timeout: Duration,
) -> AttemptResult {
    let Some(delay) = sample_client_latency(weak_world) else { return AttemptResult::NotAccepted };
    tokio::time::sleep(delay).await;
    let (send, receive) = oneshot::channel();
    {
        let Some(sim) = weak_world.upgrade() else { return AttemptResult::NotAccepted };
        let mut world = sim.lock();
        let Some(running) = world.machine_mut(node).and_then(|machine| machine.running_process.as_ref())
        else {
            return AttemptResult::NotAccepted;
        };
        let context = running.context.clone();
        let weak_world = weak_world.clone();
        let callee = context.clone();
        let task =
            async move { drop(send.send(handle_request(&weak_world, &callee, request, timeout).await)) };
        context.env.spawn.spawn("call", Box::pin(task));
    }
    let unknown = NodeResponse { result: RequestResult::OutcomeUnknown, causal_token: None };
    let response = match receive.await {
        Ok(Some(response)) => response,
        Ok(None) => return AttemptResult::NotAccepted,
        // The node died while handling the request.
        Err(_) => unknown.clone(),
    };
    let Some(delay) = sample_client_latency(weak_world) else { return AttemptResult::Completed(unknown) };
    tokio::time::sleep(delay).await;
    AttemptResult::Completed(response)
}

fn sample_client_latency(weak_world: &Weak<Mutex<SimulatedWorld>>) -> Option<Duration> {
    let sim = weak_world.upgrade()?;
    let world = &mut *sim.lock();
    Some(Duration::from_micros(world.network.sample_client_latency_us(&mut world.rng)))
}
