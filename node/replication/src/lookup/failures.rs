//! Converts an unsuccessful lookup to the failure that a client receives.

use sojourn_base::status::{Failure, Reason, UNREACHABLE_REGIONS_METADATA_KEY};

use super::LookupMiss;

impl From<LookupMiss> for Failure {
    fn from(miss: LookupMiss) -> Self {
        match miss {
            LookupMiss::Everywhere => Self::not_found(),
            LookupMiss::Unasked(regions) => {
                let message = format!(
                    "no live session with this ID was found, but it may exist in regions that could not be \
                     queried: {}",
                    regions.join(", ")
                );
                Self::new(Reason::NotYet, message)
                    .with_metadata(UNREACHABLE_REGIONS_METADATA_KEY, regions.join(","))
            }
            LookupMiss::TooMany => {
                let message = "no live session with this ID was found locally, and lookups on other replicas \
                    are being rate limited (api.lookups_per_second_max)";
                Self::new(Reason::NotYet, message)
            }
        }
    }
}
