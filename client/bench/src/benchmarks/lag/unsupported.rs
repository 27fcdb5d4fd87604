//! Replaces the replication lag benchmark on systems without network namespaces.

use sojourn_toolkit::error::CliError;
use sojourn_toolkit::progress::ProgressSpinner;

use super::peer::PeerBinary;
use crate::args::BenchArgs;
use crate::report::BenchReport;

/// Always fails.
pub(crate) async fn run(
    _: &BenchArgs,
    _: &PeerBinary,
    _: &ProgressSpinner,
    _: &mut BenchReport,
) -> Result<(), CliError> {
    Err(CliError::Other("this benchmark runs only on Linux".into()))
}
