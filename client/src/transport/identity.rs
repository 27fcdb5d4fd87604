//! Checks the identity in a node's certificate, which is one URI of the form
//! `sojourn://<cluster_id>/node/<region>/<name>`.

use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer, X509Certificate};

/// The identity that a node's certificate must have for the client to accept the connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ExpectedNodeIdentity {
    /// The cluster that the node must belong to.
    pub(crate) cluster_id: String,
    /// The region and name that the node must have, or `None` to accept any node in the cluster.
    pub(crate) region_and_name: Option<(String, String)>,
}

impl ExpectedNodeIdentity {
    /// Checks that a DER-encoded certificate has the expected identity.
    ///
    /// # Errors
    /// Returns a message that describes the mismatch, or why the certificate is malformed.
    pub(super) fn verify_certificate(&self, certificate: &[u8]) -> Result<(), String> {
        let uris = subject_alt_name_uris(certificate)?;
        let [uri] = uris.as_slice() else {
            return Err(format!("the node certificate needs exactly one URI SAN, but has {}", uris.len()));
        };
        if self.matches_uri(uri) {
            return Ok(());
        }
        Err(format!(
            "the node certificate is for {uri}, expected {}",
            self.expected_certificate_uri_pattern()
        ))
    }

    fn matches_uri(&self, uri: &str) -> bool {
        let prefix = format!("sojourn://{}/node/", self.cluster_id);
        let Some((region, name)) = uri.strip_prefix(&prefix).and_then(|rest| rest.split_once('/')) else {
            return false;
        };
        let is_expected_node = self.region_and_name.as_ref().is_none_or(|(r, n)| r == region && n == name);
        is_expected_node && !region.is_empty() && !name.is_empty() && !name.contains('/')
    }

    fn expected_certificate_uri_pattern(&self) -> String {
        let (region, name) =
            self.region_and_name.as_ref().map_or(("*", "*"), |(region, name)| (region, name));
        format!("sojourn://{}/node/{region}/{name}", self.cluster_id)
    }
}

fn subject_alt_name_uris(certificate: &[u8]) -> Result<Vec<String>, String> {
    let (_, parsed) = X509Certificate::from_der(certificate).map_err(|_| "malformed node certificate")?;
    let names = parsed.subject_alternative_name().map_err(|_| "malformed SAN in the node certificate")?;
    let names = names.map(|extension| extension.value.general_names.as_slice()).unwrap_or_default();
    let uris = names.iter().filter_map(|name| match name {
        GeneralName::URI(uri) => Some((*uri).to_owned()),
        _ => None,
    });
    Ok(uris.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn expected_identity(region_and_name: Option<(&str, &str)>) -> ExpectedNodeIdentity {
        let region_and_name = region_and_name.map(|(region, name)| (region.to_owned(), name.to_owned()));
        ExpectedNodeIdentity { cluster_id: "dev".into(), region_and_name }
    }

    #[test]
    fn accepts_only_node_uris_of_same_cluster() {
        let any = expected_identity(None);
        assert!(any.matches_uri("sojourn://dev/node/eu/eu-1"));
        for other in [
            "sojourn://prod/node/eu/eu-1",
            "sojourn://dev/client/shop",
            "sojourn://dev/node/eu",
            "sojourn://dev/node//eu-1",
            "sojourn://dev/node/eu/",
            "sojourn://dev/node/eu/eu-1/x",
            "sojourn://dev2/node/eu/eu-1",
            "https://dev/node/eu/eu-1",
        ] {
            assert!(!any.matches_uri(other), "{other}");
        }
    }

    #[test]
    fn known_node_must_match_region_and_name() {
        let known = expected_identity(Some(("eu", "eu-1")));
        assert!(known.matches_uri("sojourn://dev/node/eu/eu-1"));
        assert!(!known.matches_uri("sojourn://dev/node/eu/eu-2"));
        assert!(!known.matches_uri("sojourn://dev/node/us/eu-1"));
    }
}
