//! Parses the `[[fault]]` tables of a drill file.

use toml::Spanned;

use super::error::DrillError;
use super::fields::{FaultFieldReader, RawFaultTable};
use super::file::ChaosDrillFile;
use crate::internal::plan::{Fault, FaultClass, FaultParameterSource, PlannedFault, supported_fault_classes};
use crate::internal::prose::{ClusterNames, format_duration_ms};

/// How long a fault lasts, in milliseconds, if its `[[fault]]` table does not set the `for` key.
const FAULT_DURATION_MS_DEFAULT: u64 = 10_000;
const DISK_FAULTS: [FaultClass; 4] =
    [FaultClass::FailedSync, FaultClass::DiskFull, FaultClass::DiskError, FaultClass::SlowDisk];

/// Parses all `[[fault]]` tables of a drill file. `text` is the file's source, which is needed to report line
/// numbers in errors.
pub(super) fn parse_faults(text: &str, file: &ChaosDrillFile) -> Result<Vec<PlannedFault>, DrillError> {
    let names = ClusterNames::new(&file.cluster_shape());
    let faults = file.fault_toml_tables.iter().map(|table| parse_fault(text, file, table, &names));
    Ok(faults.collect::<Result<Vec<_>, _>>()?.concat())
}

/// A disk fault that names a region becomes one fault for each of its nodes.
fn parse_fault(
    text: &str,
    file: &ChaosDrillFile,
    table: &Spanned<RawFaultTable>,
    names: &ClusterNames,
) -> Result<Vec<PlannedFault>, DrillError> {
    let mut fields = FaultFieldReader::new(text, table, names);
    let kinds: Vec<_> =
        supported_fault_classes(file.simulation_detail_level).map(|class| (class.kind(), class)).collect();
    let class = fields.read_keyword("kind", kinds.iter().copied())?;
    let start_at_ms = fields.read_duration_ms("at", "a start time such as \"10s\"")?;
    let lasts_ms = fields.read_duration_ms_or("for", FAULT_DURATION_MS_DEFAULT)?;
    if start_at_ms + lasts_ms >= file.workload_duration.0 {
        let drill_duration = format_duration_ms(file.workload_duration.0);
        return Err(fields.error_at_table_start(format!(
            "`at` plus `for` must be less than `lasts`, which is {drill_duration}"
        )));
    }
    let is_regional = DISK_FAULTS.contains(&class) && table.get_ref().contains_key("region");
    let readers = if is_regional {
        let region = usize::from(fields.region()?);
        let shape = file.cluster_shape();
        shape
            .nodes_with_regions()
            .filter(|(_, it)| *it == region)
            .map(|(node, _)| fields.for_node(node))
            .collect()
    } else {
        vec![fields]
    };
    let read = |mut fields: FaultFieldReader<'_>| {
        let fault = Fault::from_class_and_parameters(class, &mut fields)?;
        fields.ensure_no_unknown_fields()?;
        Ok(PlannedFault { start_at_ms, lasts_ms, fault })
    };
    readers.into_iter().map(read).collect()
}
