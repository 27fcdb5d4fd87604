//! Converts an unsuccessful lookup to the failure that a client receives.

use sojourn_base::status::{Failure, Reason, UNASKED_REGIONS};

use super::Unknown;

impl From<Unknown> for Failure {
    fn from(unknown: Unknown) -> Self {
        match unknown {
            Unknown::Everywhere => Self::not_found(),
            Unknown::Unasked(regions) => {
                let message = format!(
                    "no live session with this ID was found, but it may exist in regions that could not be \
                     queried: {}",
                    regions.join(", ")
                );
                Self::new(Reason::NotYet, message).with(UNASKED_REGIONS, regions.join(","))
            }
            Unknown::TooMany => {
                let message = "no live session with this ID was found locally, and lookups on other replicas \
                    are being rate limited (api.lookups_per_second_max)";
                Self::new(Reason::NotYet, message)
            }
        }
    }
}
