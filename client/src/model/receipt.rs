//! Receipts, which report the regions that have applied a revocation.

use std::collections::BTreeMap;
use std::fmt;

use sojourn_proto::session::v1;

use super::CausalToken;

/// A report of which regions have applied a revocation. Its `Display` output looks like `applied in eu, us;
/// pending ap`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Receipt {
    /// The revocation's status in each region that stores the session, by region name.
    pub regions: BTreeMap<String, RegionReceipt>,
    /// A token that identifies the revocation. Use it to check again which regions have applied the
    /// revocation.
    pub token: CausalToken,
}

/// The status of a revocation in one region.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RegionReceipt {
    /// True if every replica in the region is known to have applied the revocation, so no read there returns
    /// the session.
    pub applied: bool,
    /// The number of replicas in the region that are known to have applied the revocation.
    pub replicas_applied: u32,
    /// The total number of replicas in the region.
    pub replicas: u32,
}

impl Receipt {
    /// Returns the regions that have applied the revocation.
    pub fn applied(&self) -> impl Iterator<Item = &str> {
        self.regions_with_applied_status(true)
    }

    /// Returns the regions that are not yet known to have applied the revocation.
    pub fn pending(&self) -> impl Iterator<Item = &str> {
        self.regions_with_applied_status(false)
    }

    /// Returns true if every region has applied the revocation.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        !self.regions.is_empty() && self.pending().next().is_none()
    }

    fn regions_with_applied_status(&self, applied: bool) -> impl Iterator<Item = &str> {
        let matching = self.regions.iter().filter(move |(_, region)| region.applied == applied);
        matching.map(|(name, _)| name.as_str())
    }

    pub(crate) fn from_wire(receipt: Option<v1::Receipt>) -> Self {
        let v1::Receipt { regions, token } = receipt.unwrap_or_default();
        let regions = regions.into_iter().map(|region| {
            let v1::RegionReceipt { region, applied, replicas_applied, replicas } = region;
            (region, RegionReceipt { applied, replicas_applied, replicas })
        });
        Self { regions: regions.collect(), token: CausalToken::from_bytes(token) }
    }
}

impl fmt::Display for Receipt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = |names: Vec<&str>| if names.is_empty() { "none".to_owned() } else { names.join(", ") };
        write!(f, "applied in {}", list(self.applied().collect()))?;
        if self.is_complete() { Ok(()) } else { write!(f, "; pending {}", list(self.pending().collect())) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn receipt_with_regions(regions: &[(&str, bool)]) -> Receipt {
        let region = |applied| RegionReceipt { applied, ..RegionReceipt::default() };
        let regions = regions.iter().map(|(name, applied)| ((*name).to_owned(), region(*applied)));
        Receipt { regions: regions.collect(), token: CausalToken::default() }
    }

    #[test]
    fn displays_applied_and_pending_regions() {
        let some = receipt_with_regions(&[("eu", true), ("us", true), ("ap", false)]);
        assert_eq!(some.to_string(), "applied in eu, us; pending ap");
        assert!(!some.is_complete());
        assert_eq!(receipt_with_regions(&[("eu", true)]).to_string(), "applied in eu");
        assert_eq!(receipt_with_regions(&[("eu", false)]).to_string(), "applied in none; pending eu");
        assert!(!receipt_with_regions(&[]).is_complete(), "an empty receipt must not be complete");
    }
}
