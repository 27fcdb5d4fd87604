//! Creates sessions directly at each node of a region. The client library would hide a failing node by choosing
//! another one.

use std::time::Duration;

use super::{ClientContext, client_host_name};
use crate::full_level::blackboard::SimulationPhase;
use crate::full_level::direct_client::SingleNodeClient;
use crate::internal::record::RunEvent;

/// A separate namespace keeps these sessions out of the other invariants.
const PROBE_NAMESPACE: &str = "availability";

/// Probes the region's initial nodes in turn while faults are injected, and records each failure.
pub(super) async fn run_availability_probes(context: ClientContext, interval_ms: u64) {
    let host = client_host_name(context.region_name());
    let nodes = context.nodes.lock().clone();
    let phase = context.shared_state.wait_for_phase(|phase| *phase > SimulationPhase::Startup).await;
    for node in nodes.iter().filter(|node| node.region_index == context.region_index).cycle() {
        tokio::time::sleep(Duration::from_millis(interval_ms)).await;
        if context.shared_state.phase() > phase {
            return;
        }
        // Use a new connection, because an earlier fault may have broken an old one silently.
        let Ok(client) = SingleNodeClient::new(&host, node) else { continue };
        let asked_at_us = context.recorder.now_us();
        if let Err(status) = client.create_session(PROBE_NAMESPACE).await {
            let failure = format!("did not create a session ({})", status.message());
            context.recorder.record(RunEvent::NodeFailedToServe { node: node.id, asked_at_us, failure });
        }
    }
}
