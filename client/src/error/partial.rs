//! Partial success: a write that was applied, but that too few replicas confirmed in time.

use std::fmt;

use super::Details;
use crate::model::{CausalToken, SessionId};

/// A write that was applied, but that too few replicas confirmed in time for its consistency level. It is not
/// rolled back and will keep replicating, but it may not be visible everywhere yet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Partial {
    /// The regions that met the consistency level: enough of their replicas applied the write and confirmed
    /// it.
    pub applied: Vec<String>,
    /// The regions in which too few replicas have confirmed the write so far.
    pub pending: Vec<String>,
    /// The session's new ID, if the write created the session or rotated its ID.
    pub new_id: Option<SessionId>,
    /// A causal token. A later request that passes it, in any region, sees at least this write.
    pub token: CausalToken,
    /// The error details from the node.
    pub details: Details,
}

impl Partial {
    pub(super) fn new(mut details: Details) -> Self {
        // The session ID is a secret, so remove it from the metadata, which appears in `Debug` output.
        let new_id = details.metadata.remove("session_id").map(SessionId::from);
        let metadata_value = |key: &str| details.metadata.get(key).map_or("", String::as_str);
        let names = |key: &str| {
            metadata_value(key).split(',').filter(|name| !name.is_empty()).map(str::to_owned).collect()
        };
        let applied = names("applied_regions");
        let pending = names("pending_regions");
        let token = metadata_value("causal_token").parse().unwrap_or_default();
        Self { applied, pending, new_id, token, details }
    }
}

impl fmt::Display for Partial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.details.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn parses_regions_and_causal_token() {
        let pairs = [("applied_regions", "eu"), ("pending_regions", "ap,us"), ("causal_token", "AQID")];
        let metadata: BTreeMap<_, _> = pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        let partial = Partial::new(Details { metadata, ..Details::default() });
        assert_eq!((partial.applied, partial.pending), (vec!["eu".into()], vec!["ap".into(), "us".into()]));
        assert_eq!(partial.token.as_bytes(), [1, 2, 3]);
        assert_eq!(Partial::new(Details::default()), Partial::default());
    }

    #[test]
    fn new_id_is_returned_but_never_printed() {
        let metadata = BTreeMap::from([("session_id".to_owned(), "secret".to_owned())]);
        let partial = Partial::new(Details { metadata, ..Details::default() });
        assert!(!format!("{partial:?} {partial}").contains("secret"));
        assert_eq!(partial.new_id.unwrap().reveal(), "secret");
    }
}
