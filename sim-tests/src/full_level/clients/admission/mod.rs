//! Runs the admission workload. Requests go directly to their nodes, so that the oracle knows what each node has seen.

mod backup;
mod requests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::task::JoinSet;
use tonic::transport::Channel;

use self::requests::{RaceClient, Responder};
use super::{ClientContext, client_host_name};
use crate::full_level::blackboard::SimulationPhase;
use crate::full_level::direct_client::SingleNodeClient;
use crate::full_level::node::SimNode;
use crate::internal::plan::admission::{AdmissionAction, AdmissionRace, LoginSource, PREVIOUS_CLUSTER};
use crate::internal::plan::{NodeId, generate_admission_races};
use crate::internal::record::{
    AdmissionEvent, AdmissionOutcome, AdmissionResponse, NodeState, RunEvent, START_UNIX_MS,
};

/// Sends the workload's requests to the nodes of one region.
struct RegionDriver {
    context: ClientContext,
    previous_cluster: Arc<SimNode>,
    started_at_us: u64,
    connections: Mutex<BTreeMap<NodeId, SingleNodeClient>>,
}

pub(super) async fn run_admission_races(context: ClientContext, previous_cluster: Arc<SimNode>) {
    let shared_state = context.shared_state.clone();
    let phase = shared_state.wait_for_phase(|phase| *phase > SimulationPhase::Startup).await;
    let SimulationPhase::FaultInjection { started_at_us } = phase else { return };
    let races: Vec<_> = generate_admission_races(&context.plan).into_iter().map(Arc::new).collect();
    let driver =
        Arc::new(RegionDriver { context, previous_cluster, started_at_us, connections: Mutex::default() });
    let mut tasks = JoinSet::new();
    for race in races {
        for &step in race.steps.iter().filter(|step| step.at_ms < driver.context.plan.chaos_duration_ms) {
            let driver = driver.clone();
            let race = race.clone();
            tasks.spawn(async move {
                tokio::time::sleep(Duration::from_millis(step.at_ms)).await;
                driver.send(&race, step.node, step.action).await;
            });
        }
        tasks.spawn(driver.clone().load_sessions_after_convergence(race));
    }
    tasks.join_all().await;
    shared_state.progress.lock().regions_done_with_admission += 1;
}

impl RegionDriver {
    /// Loads each session once more, when every node must have every logout.
    async fn load_sessions_after_convergence(self: Arc<Self>, race: Arc<AdmissionRace>) {
        self.context.shared_state.wait_for_phase(|phase| *phase >= SimulationPhase::LivenessCheck).await;
        let mut nodes = self.context.nodes.lock().clone();
        nodes.retain(|node| self.is_local_member(node));
        for (&session, node) in race.sessions.iter().zip(nodes.iter().cycle().skip(race.number)) {
            let action = match session.source {
                LoginSource::Native => AdmissionAction::Get(session),
                _ => AdmissionAction::Adopt(session),
            };
            self.send(&race, node.id, action).await;
        }
    }

    fn is_local_member(&self, node: &SimNode) -> bool {
        node.region_index == self.context.region_index
            && node.state() != NodeState::Removed
            && !self.context.shared_state.progress.lock().non_member_nodes.contains(&node.id)
    }

    /// Returns `None` unless the node is a member in this region.
    fn connect(&self, id: NodeId) -> Option<Channel> {
        let node = match id {
            PREVIOUS_CLUSTER => self.previous_cluster.clone(),
            id => self.context.nodes.lock().get(usize::from(id.0))?.clone(),
        };
        if !self.is_local_member(&node) {
            return None;
        }
        let mut connections = self.connections.lock();
        if let Some(client) = connections.get(&id) {
            return Some(client.channel());
        }
        let client = SingleNodeClient::new(&client_host_name(self.context.region_name()), &node).ok()?;
        Some(connections.entry(id).or_insert(client).channel())
    }

    async fn send(&self, race: &AdmissionRace, node: NodeId, action: AdmissionAction) {
        let Some(channel) = self.connect(node) else { return };
        let client = RaceClient {
            context: &self.context,
            channel,
            race: race.number,
            switched_at_ms: START_UNIX_MS + self.started_at_us / 1_000 + race.switch_at_ms,
        };
        if !client.has_inputs_for(action) {
            return;
        }
        let id = {
            let mut progress = self.context.shared_state.progress.lock();
            progress.admission_request_count += 1;
            progress.admission_request_count
        };
        let event =
            |response| RunEvent::Admission(AdmissionEvent { id, race: race.number, node, action, response });
        self.context.recorder.record(event(None));
        let (responder, outcome) = client.send(action).await;
        if matches!(outcome, AdmissionOutcome::Failed { .. }) {
            // A fault may have broken the connection silently.
            self.connections.lock().remove(&node);
        }
        let served_by = self.identify(responder, node);
        self.context.recorder.record(event(Some(AdmissionResponse { served_by, outcome })));
    }

    fn identify(&self, responder: Responder, contacted: NodeId) -> Option<NodeId> {
        let progress = self.context.shared_state.progress.lock();
        match responder {
            _ if contacted == PREVIOUS_CLUSTER => Some(contacted),
            Responder::ContactedNode => Some(contacted),
            Responder::Replica(id) => progress.nodes_by_replica_id.get(&id).copied(),
            Responder::UnnamedReplica => {
                // A node that stores every partition forwards nothing.
                let stored = &progress.status_reports_by_node.get(&contacted)?.digests_by_partition;
                let mut partitions = 0..self.context.plan.shape.partition_count as u16;
                partitions.all(|partition| stored.contains_key(&partition)).then_some(contacted)
            }
        }
    }
}
