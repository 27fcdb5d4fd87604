//! Converts membership errors to the failures that operators receive.

use sojourn_base::status::{Failure, Reason};

use super::{ChangeRejection, MembershipError};

impl From<ChangeRejection> for Failure {
    fn from(refusal: ChangeRejection) -> Self {
        match &refusal {
            ChangeRejection::UnknownReplica { .. } => Self::new(Reason::UnknownNode, refusal.to_string()),
            ChangeRejection::Invalid { what, rule } => {
                Self::invalid_field(what, rule.trim_start_matches("must be "))
            }
            _ => Self::new(Reason::NodeChangeRefused, refusal.to_string()),
        }
    }
}

impl From<MembershipError> for Failure {
    fn from(error: MembershipError) -> Self {
        match error {
            MembershipError::Refused(refusal) => refusal.into(),
            MembershipError::RefusedByPeer { .. } | MembershipError::WrongCluster { .. } => {
                Self::new(Reason::NodeChangeRefused, error.to_string())
            }
            _ => Self::new(Reason::NoMajority, error.to_string()),
        }
    }
}
