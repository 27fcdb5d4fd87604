//! Bounds how wrong the clocks were.

use super::time_span::TimeSpan;
use super::timeline::InjectedFault;
use crate::internal::plan::{Fault, NodeId, SimClusterConfig};

/// A period in which a clock may be further from true time than half of `clock_offset_ms_max`.
pub(super) struct ClockError {
    pub(super) node: NodeId,
    pub(super) span: TimeSpan,
    /// How far the clock may be outside that range.
    pub(super) excess_us: u64,
    pub(super) is_ahead: bool,
}

pub(super) fn clock_errors(shape: &SimClusterConfig, faults: &[InjectedFault]) -> Vec<ClockError> {
    let error = |injected: &InjectedFault| {
        let (node, shift_ms) = clock_shift_ms(injected)?;
        // Overlapping faults add up. In the worst case, none of them cancels another.
        let total_ms: i64 = overlapping_shifts_ms(faults, node, injected.span)
            .filter(|ms| ms.signum() == shift_ms.signum())
            .sum();
        let offset_ms = shape.clock_offsets_ms.get(usize::from(node.0)).copied().unwrap_or(0) + total_ms;
        let excess_us = offset_ms.unsigned_abs().saturating_sub(shape.clock_offset_ms_max / 2) * 1_000;
        (excess_us > 0).then_some(ClockError {
            node,
            span: injected.span,
            excess_us,
            is_ahead: offset_ms > 0,
        })
    };
    faults.iter().filter_map(error).collect()
}

/// Returns how far each fault that overlaps `span` moves the clock of `node`.
pub(super) fn overlapping_shifts_ms(
    faults: &[InjectedFault],
    node: NodeId,
    span: TimeSpan,
) -> impl Iterator<Item = i64> {
    faults
        .iter()
        .filter(move |other| other.span.overlaps(span.from_us, span.until_us))
        .filter_map(clock_shift_ms)
        .filter_map(move |(shifted, shift_ms)| (shifted == node).then_some(shift_ms))
}

fn clock_shift_ms(injected: &InjectedFault) -> Option<(NodeId, i64)> {
    match injected.fault {
        Fault::ClockDrift { node, ppm } => {
            let lasted_ms = (injected.span.until_us - injected.span.from_us) / 1_000;
            Some((node, i64::from(ppm).saturating_mul(lasted_ms as i64) / 1_000_000))
        }
        Fault::ClockStep { node, by_ms } => Some((node, by_ms)),
        Fault::BootClockBack { node, by_ms } => Some((node, -(by_ms as i64))),
        _ => None,
    }
}
