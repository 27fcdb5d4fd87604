//! Measures the network traffic that nodes spend on gossip.

use std::collections::BTreeMap;

use crate::internal::record::{RecordedSimulationPhase, RunEvent};

/// Returns a sentence with the average gossip bandwidth per node and the average number of connected peers,
/// both measured at the end of the workload. Returns `None` for a simulation of only the core logic, which
/// does not count gossip bytes.
pub(super) fn describe_gossip_traffic(timeline: &[(u64, RunEvent)]) -> Option<String> {
    let mut samples: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (at_us, event) in timeline
        .iter()
        .take_while(|(_, event)| *event != RunEvent::PhaseStarted(RecordedSimulationPhase::Heal))
    {
        if let RunEvent::NodeStateSampled { node, sample } = event {
            samples.entry(node).or_default().push((
                *at_us,
                sample.sent_gossip_bytes?,
                sample.connected_peer_count,
            ));
        }
    }
    let final_rate_and_links = |samples: &Vec<(u64, u64, usize)>| {
        let [(from_us, before, _), (until_us, after, links)] = samples.last_chunk()?;
        // Bytes per microsecond times 1,000 gives KB/s. A node whose counter went back, as after a restart,
        // is skipped.
        Some((after.checked_sub(*before)? as f64 * 1e3 / (until_us - from_us) as f64, *links as f64))
    };
    let (rates, links): (Vec<f64>, Vec<f64>) = samples.values().filter_map(final_rate_and_links).unzip();
    let mean = |values: &[f64]| values.iter().sum::<f64>() / values.len() as f64;
    (!rates.is_empty()).then(|| {
        format!("At the end, a node sent {:.2} KB/s of gossip over {:.0} links.", mean(&rates), mean(&links))
    })
}
