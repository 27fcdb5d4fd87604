//! Checks a node's own certificate for problems that would make peers reject it.

use std::ops::RangeInclusive;
use std::sync::Arc;

use rustls::CertificateError;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use x509_parser::prelude::{ASN1Time, FromDer, X509Certificate};

use super::tls_material::TlsMaterial;
use super::trust::crypto_provider;

/// Returns the certificate's validity period in milliseconds since the Unix epoch. A certificate that cannot be
/// parsed expires at 0.
pub(super) fn validity_ms(leaf: &[u8]) -> RangeInclusive<u64> {
    let Ok((_, certificate)) = X509Certificate::from_der(leaf) else { return 0..=0 };
    let to_ms = |time: ASN1Time| u64::try_from(time.timestamp()).unwrap_or_default().saturating_mul(1_000);
    to_ms(certificate.validity().not_before)..=to_ms(certificate.validity().not_after)
}

/// Checks that peers would accept this node's certificate, both as the server certificate for `host` and as a
/// client certificate. Returns a message for each problem.
pub(super) fn find_certificate_problems(material: &TlsMaterial, host: &str, now: UnixTime) -> Vec<String> {
    let Some((leaf, intermediates)) = material.certificate_chain.split_first() else { return Vec::new() };
    let results = [
        verify_for_server_auth(material, leaf, intermediates, host, now),
        verify_for_client_auth(material, leaf, intermediates, now),
    ];
    let mut messages: Vec<String> = results.into_iter().filter_map(Result::err).collect();
    // Most problems fail both checks with the same message.
    messages.dedup();
    messages
}

fn verify_for_server_auth(
    material: &TlsMaterial,
    leaf: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    host: &str,
    now: UnixTime,
) -> Result<(), String> {
    let verifier = WebPkiServerVerifier::builder_with_provider(
        material.trust_store.root_certificates.clone(),
        crypto_provider(),
    )
    .build();
    let verifier = verifier.map_err(|error| error.to_string())?;
    let name = ServerName::try_from(host.to_owned())
        .map_err(|_| format!("node.advertise: {host:?} is not a valid host name or IP address"))?;
    let verified = verifier.verify_server_cert(leaf, intermediates, &name, &[], now);
    verified.map(drop).map_err(|error| explain_certificate_error(&error, "serverAuth", host))
}

fn verify_for_client_auth(
    material: &TlsMaterial,
    leaf: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    now: UnixTime,
) -> Result<(), String> {
    let verifier = WebPkiClientVerifier::builder_with_provider(
        Arc::clone(&material.trust_store.root_certificates),
        crypto_provider(),
    )
    .build();
    let verifier = verifier.map_err(|error| error.to_string())?;
    let verified = verifier.verify_client_cert(leaf, intermediates, now);
    verified.map(drop).map_err(|error| explain_certificate_error(&error, "clientAuth", ""))
}

/// Returns a message that explains a certificate verification error and how to fix it.
fn explain_certificate_error(error: &rustls::Error, usage: &str, host: &str) -> String {
    use CertificateError as E;
    let rustls::Error::InvalidCertificate(problem) = error else { return error.to_string() };
    match problem {
        E::Expired | E::ExpiredContext { .. } => "it has expired; issue a new one".to_owned(),
        E::NotValidYet | E::NotValidYetContext { .. } => {
            "it is not valid yet; check this machine's clock, or reissue it with an earlier start \
             time"
                .to_owned()
        }
        E::NotValidForName | E::NotValidForNameContext { .. } => {
            format!(
                "it is not valid for {host}, the host in node.advertise; add that host as a subject \
                 alternative name"
            )
        }
        E::InvalidPurpose | E::InvalidPurposeContext { .. } => {
            format!("its extended key usage lacks {usage}; a node needs both serverAuth and clientAuth")
        }
        E::UnknownIssuer | E::BadSignature => {
            "it was not signed by a CA in tls.ca_file; put the issuing root CA there, and any intermediate \
             CAs in tls.cert_file"
                .to_owned()
        }
        other => format!("peers will reject it: {other}"),
    }
}
