//! Prints revocation receipts, which list the regions that have applied a logout. Also implements the
//! `--wait` option, which waits for those regions.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value as Json, json};
use sojourn_client::Receipt;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::Output;

/// The value of the `--wait` option that makes a command wait until every region has applied a revocation.
pub(super) const ALL_REGIONS_KEYWORD: &str = "all";

/// The regions that must apply a revocation before the command returns.
pub(super) enum AwaitedRegions {
    NoWait,
    All,
    Named(Vec<String>),
}

impl AwaitedRegions {
    pub(super) fn new(regions: Vec<String>) -> Self {
        match regions.as_slice() {
            [] => Self::NoWait,
            [region] if region == ALL_REGIONS_KEYWORD => Self::All,
            _ => Self::Named(regions),
        }
    }
}

/// Makes a revocation request wait until the given `AwaitedRegions` have applied it.
macro_rules! with_region_wait {
    ($call:expr, $wait:expr) => {
        match $wait {
            $crate::commands::receipt::AwaitedRegions::NoWait => $call,
            $crate::commands::receipt::AwaitedRegions::All => $call.wait_all_regions(),
            $crate::commands::receipt::AwaitedRegions::Named(regions) => $call.wait_regions(regions),
        }
    };
}

pub(super) use with_region_wait;

/// Returns an error if any of the awaited regions has not yet applied the revocation.
pub(super) fn ensure_revocation_applied(
    receipt: &Receipt,
    awaited_regions: &[String],
) -> Result<(), CliError> {
    let is_awaited =
        |region: &&str| awaited_regions.iter().any(|it| it == ALL_REGIONS_KEYWORD || it == region);
    let pending: Vec<&str> = receipt.pending().filter(is_awaited).collect();
    if pending.is_empty() {
        return Ok(());
    }
    Err(CliError::RevocationPending(format!(
        "the revocation was accepted, but is not yet applied in {}",
        pending.join(", ")
    )))
}

/// Prints which regions have applied a revocation, and the token for checking again later. If no region has
/// applied it yet, prints the regions that it is still replicating to.
pub(super) fn print_revocation_receipt(receipt: &Receipt, output: &Output) {
    let pending: Vec<&str> = receipt.pending().collect();
    output.print_line(match receipt.applied().next() {
        None if !pending.is_empty() => format!("replicating to {}", pending.join(", ")),
        _ => receipt.to_string(),
    });
    output.print_note(format!("receipt token: {}", STANDARD.encode(receipt.token.as_bytes())));
}

/// Converts a revocation's per-region status to the JSON object that the CLI prints.
pub(super) fn to_json(receipt: &Receipt) -> Json {
    let region = |(name, region): (&String, &sojourn_client::RegionReceipt)| {
        json!({
            "region": name,
            "applied": region.applied,
            "replicas_applied": region.replicas_applied,
            "replicas": region.replicas,
        })
    };
    json!({
        "complete": receipt.is_complete(),
        "regions": receipt.regions.iter().map(region).collect::<Vec<_>>(),
        "token": STANDARD.encode(receipt.token.as_bytes()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fails_only_if_awaited_region_is_pending() {
        let region = |applied| sojourn_client::RegionReceipt { applied, ..Default::default() };
        let regions = [("eu".to_owned(), region(true)), ("us".to_owned(), region(false))].into();
        let receipt = Receipt { regions, ..Receipt::default() };
        let check = |waited: &[&str]| {
            ensure_revocation_applied(&receipt, &waited.iter().map(|it| (*it).to_owned()).collect::<Vec<_>>())
        };
        assert!(check(&[]).is_ok() && check(&["eu"]).is_ok());
        for waited in [&["all"][..], &["us"], &["eu", "us"]] {
            let message = check(waited).unwrap_err().to_string();
            assert_eq!(message, "the revocation was accepted, but is not yet applied in us");
        }
    }

    #[test]
    fn parses_wait_option() {
        let wait =
            |names: &[&str]| AwaitedRegions::new(names.iter().map(|name| (*name).to_owned()).collect());
        assert!(matches!(wait(&[]), AwaitedRegions::NoWait));
        assert!(matches!(wait(&["all"]), AwaitedRegions::All));
        assert!(matches!(wait(&["eu", "us"]), AwaitedRegions::Named(regions) if regions == ["eu", "us"]));
    }
}
