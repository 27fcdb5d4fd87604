//! Formats the target of a fault as a short label.

use super::time::format_offset_ms;
use crate::internal::plan::Fault;
use crate::internal::prose::ClusterNames;

/// Returns a short label for a fault's timeline row. It names the affected nodes or region, or gives the size
/// of the fault.
pub(super) fn fault_target_label(fault: &Fault, names: &ClusterNames) -> String {
    let name = |node| names.node_name(node);
    match fault {
        Fault::RegionCut { region, .. }
        | Fault::RegionPowerLoss { region }
        | Fault::Restore { region }
        | Fault::RegionLost { region }
        | Fault::AddNode { region }
        | Fault::Overload { region } => names.region_name(*region),
        Fault::Partition { left, .. } => format!("{} | rest", names.join_node_names(left)),
        Fault::Bridge { node, left } => {
            format!("{} | rest, via {}", names.join_node_names(left), name(*node))
        }
        Fault::OneWay { from, to } | Fault::Clog { from, to } => format!("{} → {}", name(*from), name(*to)),
        Fault::Reset { a, b } => format!("{} – {}", name(*a), name(*b)),
        Fault::Loss { permille } | Fault::Duplicate { permille } | Fault::Reorder { permille } => {
            format!("{}%", f64::from(*permille) / 10.0)
        }
        Fault::Delay { extra_ms } => format_offset_ms(i64::try_from(*extra_ms).unwrap_or(i64::MAX)),
        Fault::ClockDrift { node, ppm } => format!("{}, {ppm:+} ppm", name(*node)),
        Fault::ClockStep { node, by_ms } => format!("{}, {}", name(*node), format_offset_ms(*by_ms)),
        Fault::BootClockBack { node, by_ms } => {
            format!("{}, {}", name(*node), format_offset_ms(i64::try_from(*by_ms).map_or(i64::MIN, |ms| -ms)))
        }
        Fault::SlowDisk { node, by_ms } | Fault::SlowLink { node, by_ms } => {
            format!("{}, +{by_ms} ms", name(*node))
        }
        other => other.target_node().map_or_else(|| "all nodes".into(), name),
    }
}
