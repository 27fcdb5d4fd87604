//! Parses the `[[fault]]` tables of a drill file.

use toml::Spanned;

use super::error::DrillError;
use super::fields::{FaultTable, Fields};
use super::file::File;
use crate::plan::{Fault, PlannedFault, expressible};
use crate::prose::{Names, duration};

/// The duration of a fault that has no `for` field.
const LASTS_MS_DEFAULT: u64 = 10_000;

/// Parses all faults of a drill file. `text` is the file's source, which errors need for their line numbers.
pub(super) fn read_all(text: &str, file: &File) -> Result<Vec<PlannedFault>, DrillError> {
    let names = Names::new(&file.shape());
    file.fault.iter().map(|table| read(text, file, table, &names)).collect()
}

fn read(
    text: &str,
    file: &File,
    table: &Spanned<FaultTable>,
    names: &Names,
) -> Result<PlannedFault, DrillError> {
    let mut fields = Fields::new(text, table, names);
    let kinds: Vec<_> = expressible(file.level).map(|class| (class.kind(), class)).collect();
    let class = fields.word("kind", kinds.iter().copied())?;
    let at_ms = fields.time_ms("at", "a start time such as \"10s\"")?;
    let lasts_ms = fields.time_ms_or("for", LASTS_MS_DEFAULT)?;
    if at_ms + lasts_ms >= file.lasts.0 {
        let lasts = duration(file.lasts.0);
        return Err(fields.error(format!("`at` plus `for` must be less than `lasts`, which is {lasts}")));
    }
    let fault = Fault::of_class(class, &mut fields)?;
    fields.finish()?;
    Ok(PlannedFault { at_ms, lasts_ms, fault })
}
