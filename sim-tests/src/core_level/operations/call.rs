//! Routes one client request to a node that stores the session, and returns the response.

use std::sync::Weak;
use std::time::Duration;

use parking_lot::Mutex;
use sojourn_node::session::{Partition, VersionVector};
use tokio::sync::oneshot;

use super::request::Request;
use super::serve::{Served, serve};
use crate::core_level::layout;
use crate::core_level::world::World;
use crate::plan::NodeId;
use crate::record::{Answer, Refusal};

/// The result of sending a request to one node.
enum Attempt {
    /// The node did not accept the request, so the client may try another node.
    NotTaken,
    Done(Served),
}

/// Tries nodes until one accepts the request, starting in the client's region. If `only_node` is set, only
/// that node is tried.
///
/// Returns the node that handled the request, the result and the causal token.
pub(in crate::core_level) async fn call(
    me: &Weak<Mutex<World>>,
    region: usize,
    first: Option<NodeId>,
    request: Request,
    timeout: Duration,
) -> (Option<NodeId>, Answer, Option<VersionVector>) {
    // A write that times out may still have been applied, whereas a read has no effect.
    let unknown = if request.is_write() { Answer::Unknown } else { refused(Refusal::Unavailable) };
    let mut last = None;
    let attempts = async {
        let nodes = match first {
            Some(node) => vec![node],
            None => candidates(me, region, request.target.partition),
        };
        for node in nodes {
            last = Some(node);
            if let Attempt::Done(served) = attempt(me, node, request.clone(), timeout).await {
                return served;
            }
        }
        last = None;
        Served { answer: refused(Refusal::Unavailable), token: None }
    };
    match tokio::time::timeout(timeout, attempts).await {
        Ok(served) => (last, served.answer, served.token),
        Err(_) => (last, unknown, None),
    }
}

fn refused(refusal: Refusal) -> Answer {
    Answer::Refused(refusal)
}

/// Returns the replicas of `partition` in the committed layout. Those in the client's region come first, in
/// round-robin order.
fn candidates(me: &Weak<Mutex<World>>, region: usize, partition: Partition) -> Vec<NodeId> {
    let Some(sim) = me.upgrade() else { return Vec::new() };
    let mut world = sim.lock();
    let membership = world.raft.view();
    let turn = world.next_turn();
    let mut here = Vec::new();
    let mut elsewhere = Vec::new();
    for replica in layout::serving(&membership, partition) {
        let Some(node) = world.raft.machine_of(replica) else { continue };
        let is_here = world.machine(node).is_some_and(|machine| machine.region == region);
        if is_here { here.push(node) } else { elsewhere.push(node) }
    }
    if !here.is_empty() {
        let places = here.len();
        here.rotate_left(turn % places);
    }
    here.extend(elsewhere);
    here
}

async fn attempt(me: &Weak<Mutex<World>>, node: NodeId, request: Request, timeout: Duration) -> Attempt {
    let Some(delay) = client_delay(me) else { return Attempt::NotTaken };
    tokio::time::sleep(delay).await;
    let (send, receive) = oneshot::channel();
    {
        let Some(sim) = me.upgrade() else { return Attempt::NotTaken };
        let mut world = sim.lock();
        let Some(run) = world.machine(node).and_then(|machine| machine.run.as_ref()) else {
            return Attempt::NotTaken;
        };
        let shared = run.shared.clone();
        let (me, callee) = (me.clone(), shared.clone());
        let task = async move { drop(send.send(serve(&me, &callee, request, timeout).await)) };
        shared.env.spawn.spawn("call", Box::pin(task));
    }
    let unknown = Served { answer: Answer::Unknown, token: None };
    let served = match receive.await {
        Ok(Some(served)) => served,
        Ok(None) => return Attempt::NotTaken,
        // The node died while handling the request.
        Err(_) => unknown.clone(),
    };
    let Some(delay) = client_delay(me) else { return Attempt::Done(unknown) };
    tokio::time::sleep(delay).await;
    Attempt::Done(served)
}

fn client_delay(me: &Weak<Mutex<World>>) -> Option<Duration> {
    let sim = me.upgrade()?;
    let world = &mut *sim.lock();
    Some(Duration::from_micros(world.network.client_latency_us(&mut world.rng)))
}
