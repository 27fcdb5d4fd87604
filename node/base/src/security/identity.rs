//! Parses the identity in a certificate. A certificate must have exactly one URI subject alternative name
//! (SAN): `sojourn://<cluster id>/node/<region>/<name>` or `sojourn://<cluster id>/client/<name>`.

use std::fmt;

use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer, X509Certificate};

#[doc(hidden)]
pub use crate::compat::security_identity::*;

const CERTIFICATE_IDENTITY_URI_PREFIX: &str = "sojourn://";

/// Maximum length of a cluster ID, region name, node name or client name, in bytes.
pub const IDENTITY_NAME_BYTES_MAX: usize = 64;

/// The identity in a verified certificate. The server attaches it to each request as an extension.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum PeerIdentity {
    /// A node of the cluster.
    Node {
        /// The node's name, which is unique in the cluster.
        name: String,
        /// The node's region.
        region: String,
    },
    /// A client, which is an application or an operator.
    Client {
        /// The client name from the certificate.
        name: String,
    },
}

/// The reason why a certificate has no valid identity for this cluster.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IdentityError {
    /// The bytes are not a valid X.509 certificate.
    #[error("cannot parse the certificate")]
    Unreadable,
    /// The certificate does not have exactly one URI subject alternative name (SAN).
    #[error("the certificate has {count} URI subject alternative names, but it must have exactly one")]
    UriNames {
        /// The number of URI subject alternative names in the certificate.
        count: usize,
    },
    /// The certificate's URI subject alternative name is not a valid node or client identity.
    #[error(
        "the certificate's URI name {uri:?} must be sojourn://<cluster id>/node/<region>/<name> or \
         sojourn://<cluster id>/client/<name>, where each name is 1 to 64 characters from [a-z0-9_.-]"
    )]
    Malformed {
        /// The invalid URI, truncated to 256 characters.
        uri: String,
    },
    /// The certificate was issued for a different cluster.
    #[error("the certificate is for cluster {actual:?}, but this is cluster {expected:?}")]
    ForeignCluster {
        /// This node's cluster ID.
        expected: String,
        /// The cluster ID in the certificate.
        actual: String,
    },
    /// The peer presented no certificate.
    #[error("no certificate was presented")]
    Missing,
}

impl PeerIdentity {
    /// Extracts the identity from a DER certificate. The caller must have verified the certificate already.
    ///
    /// # Errors
    /// Fails unless the certificate has exactly one well-formed URI SAN, and that URI names `cluster_id`.
    pub fn from_certificate(der: &[u8], cluster_id: &str) -> Result<Self, IdentityError> {
        Self::parse(&extract_uri_san(der)?, cluster_id)
    }

    /// Extracts the cluster ID and the identity from a DER certificate of any cluster.
    ///
    /// # Errors
    /// Fails unless the certificate has exactly one well-formed URI SAN.
    pub fn cluster_and_identity_from_certificate(der: &[u8]) -> Result<(String, Self), IdentityError> {
        Self::parse_with_cluster_id(&extract_uri_san(der)?)
    }

    /// Parses an identity URI.
    ///
    /// # Errors
    /// Fails if the URI is malformed, or names a cluster other than `cluster_id`.
    pub fn parse(uri: &str, cluster_id: &str) -> Result<Self, IdentityError> {
        let (actual, identity) = Self::parse_with_cluster_id(uri)?;
        if actual != cluster_id {
            return Err(IdentityError::ForeignCluster { expected: cluster_id.to_owned(), actual });
        }
        Ok(identity)
    }

    fn parse_with_cluster_id(uri: &str) -> Result<(String, Self), IdentityError> {
        let malformed = || IdentityError::Malformed { uri: uri.chars().take(256).collect() };
        let parts: Vec<&str> =
            uri.strip_prefix(CERTIFICATE_IDENTITY_URI_PREFIX).ok_or_else(malformed)?.split('/').collect();
        let (cluster, identity) = match parts.as_slice() {
            [cluster, "node", region, name] if is_valid_name(region) && is_valid_name(name) => {
                (*cluster, Self::Node { name: (*name).to_owned(), region: (*region).to_owned() })
            }
            [cluster, "client", name] if is_valid_name(name) => {
                (*cluster, Self::Client { name: (*name).to_owned() })
            }
            _ => return Err(malformed()),
        };
        if !is_valid_name(cluster) {
            return Err(malformed());
        }
        Ok((cluster.to_owned(), identity))
    }

    /// Formats this identity as the URI that a certificate must have as its subject alternative name (SAN).
    #[must_use]
    pub fn uri(&self, cluster_id: &str) -> String {
        match self {
            Self::Node { name, region } => {
                format!("{CERTIFICATE_IDENTITY_URI_PREFIX}{cluster_id}/node/{region}/{name}")
            }
            Self::Client { name } => format!("{CERTIFICATE_IDENTITY_URI_PREFIX}{cluster_id}/client/{name}"),
        }
    }
}

/// Returns the URI subject alternative name (SAN) of a DER certificate. Fails unless there is exactly one.
fn extract_uri_san(der: &[u8]) -> Result<String, IdentityError> {
    let (_, certificate) = X509Certificate::from_der(der).map_err(|_| IdentityError::Unreadable)?;
    let names = certificate.subject_alternative_name().map_err(|_| IdentityError::Unreadable)?;
    let mut uris = names
        .iter()
        .flat_map(|extension| &extension.value.general_names)
        .filter_map(|name| if let GeneralName::URI(uri) = name { Some(*uri) } else { None });
    match (uris.next(), uris.count()) {
        (Some(uri), 0) => Ok(uri.to_owned()),
        (Some(_), more) => Err(IdentityError::UriNames { count: 1 + more }),
        (None, _) => Err(IdentityError::UriNames { count: 0 }),
    }
}

impl fmt::Display for PeerIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node { name, region } => write!(f, "node {name} in region {region}"),
            Self::Client { name } => write!(f, "client {name}"),
        }
    }
}

/// Returns whether `name` is a valid cluster ID, region name, node name or client name: 1 to 64 characters
/// from `[a-z0-9_.-]`.
#[must_use]
pub fn is_valid_name(name: &str) -> bool {
    let allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_' | b'.' | b'-');
    !name.is_empty() && name.len() <= IDENTITY_NAME_BYTES_MAX && name.bytes().all(allowed)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn certificate_with_uris(uris: &[&str]) -> Vec<u8> {
        let mut params = rcgen::CertificateParams::new(vec!["localhost".into()]).unwrap();
        for uri in uris {
            params.subject_alt_names.push(rcgen::SanType::URI((*uri).try_into().unwrap()));
        }
        let key = rcgen::KeyPair::generate().unwrap();
        params.self_signed(&key).unwrap().der().to_vec()
    }

    fn node_identity(region: &str, name: &str) -> PeerIdentity {
        PeerIdentity::Node { name: name.into(), region: region.into() }
    }

    #[test]
    fn extracts_identity_from_single_uri_san() {
        let der = certificate_with_uris(&["sojourn://dev/node/eu/eu-1"]);
        assert_eq!(PeerIdentity::from_certificate(&der, "dev"), Ok(node_identity("eu", "eu-1")));
        let der = certificate_with_uris(&["sojourn://dev/client/shop"]);
        let shop = PeerIdentity::Client { name: "shop".into() };
        assert_eq!(PeerIdentity::from_certificate(&der, "dev"), Ok(shop));
    }

    #[test]
    fn rejects_zero_or_multiple_uri_sans() {
        let identity_from =
            |uris: &[&str]| PeerIdentity::from_certificate(&certificate_with_uris(uris), "dev");
        assert_eq!(identity_from(&[]), Err(IdentityError::UriNames { count: 0 }));
        let two = ["sojourn://dev/node/eu/eu-1", "sojourn://dev/client/shop"];
        assert_eq!(identity_from(&two), Err(IdentityError::UriNames { count: 2 }));
        assert_eq!(
            identity_from(&["sojourn://dev/client/a", "https://x.example"]).unwrap_err(),
            IdentityError::UriNames { count: 2 }
        );
    }

    #[test]
    fn error_names_foreign_cluster() {
        let error = PeerIdentity::parse("sojourn://prod/client/a", "dev").unwrap_err();
        assert_eq!(error, IdentityError::ForeignCluster { expected: "dev".into(), actual: "prod".into() });
    }

    #[test]
    fn rejects_malformed_uris() {
        for uri in [
            "spiffe://dev/node/eu/a",
            "sojourn://dev/node/eu",
            "sojourn://dev/node//a",
            "sojourn://dev/node/eu/a/b",
            "sojourn://dev/client/A",
            "sojourn:///client/a",
            "sojourn://dev/admin/a",
            "",
        ] {
            let error = PeerIdentity::parse(uri, "dev").unwrap_err();
            assert_eq!(error, IdentityError::Malformed { uri: uri.into() });
        }
        assert!(PeerIdentity::from_certificate(b"not a certificate", "dev").is_err());
    }

    #[test]
    fn identity_uris_round_trip() {
        for identity in [node_identity("eu", "eu-1"), PeerIdentity::Client { name: "shop".into() }] {
            assert_eq!(PeerIdentity::parse(&identity.uri("dev"), "dev"), Ok(identity));
        }
    }
}
