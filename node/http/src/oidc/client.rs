//! Reads a provider's discovery document and keys, and compares them with the node's settings.

use std::sync::Arc;

use http::Uri;
use jsonwebtoken::jwk::Jwk;
use serde_json::Value;
use sojourn_base::env::Environment;
use sojourn_config::OidcProviderConfig;
use sojourn_outbound::internal::ProxyRules;

use super::fetch::{FetchError, Fetcher};
use super::logout_token::is_public_signing_key;
use crate::error::HttpPortError;

/// The maximum number of keys, each of which a token without a key ID is checked against.
const KEYS_MAX: usize = 64;

#[derive(Debug, thiserror::Error)]
#[error("cannot fetch its keys: {0}")]
pub(super) struct KeysError(#[from] FetchError);

pub(crate) struct ProviderClient {
    pub(crate) config: OidcProviderConfig,
    fetcher: Fetcher,
}

impl ProviderClient {
    /// Reads the proxy variables. Simulated nodes have no providers, so they do not depend on the environment.
    pub(crate) fn new(config: &OidcProviderConfig) -> Result<Self, HttpPortError> {
        let unusable = |detail| HttpPortError::ProviderTrust { provider: config.name.clone(), detail };
        let fetcher = Fetcher::new(&config.ca_file, ProxyRules::from_environment()).map_err(unusable)?;
        let first_url = if config.jwks_uri.is_empty() { &config.issuer } else { &config.jwks_uri };
        fetcher.check_proxy(first_url).map_err(unusable)?;
        Ok(Self { config: config.clone(), fetcher })
    }

    /// Runs every check once, for `sojournd --check`.
    pub(crate) async fn find_problems(&self, env: &Environment) -> Vec<String> {
        let remote_problem = match self.fetch_keys(env).await {
            Ok(_) => self.find_wrong_issuer(env).await,
            Err(error) => Some(error.to_string()),
        };
        let problems = self.find_stray_space().into_iter().chain(remote_problem);
        problems.map(|problem| format!("http.oidc_provider {}: {problem}", self.config.name)).collect()
    }

    /// Claims are compared exactly, so one character from a careless paste makes every token invalid.
    pub(super) fn find_stray_space(&self) -> Option<String> {
        let is_invisible =
            |it: char| it.is_whitespace() || it.is_control() || "\u{200b}\u{feff}".contains(it);
        let settings = [("issuer", &self.config.issuer), ("client_id", &self.config.client_id)];
        let (name, value) =
            settings.into_iter().find(|(_, value)| value.trim_matches(is_invisible) != *value)?;
        Some(format!("{name} {value:?} starts or ends with white space; remove it"))
    }

    /// Checks the issuer even though `jwks_uri` makes discovery unnecessary. It does not contact another host for
    /// that, because `jwks_uri` is often set to avoid the issuer's public address.
    pub(super) async fn find_wrong_issuer(&self, env: &Environment) -> Option<String> {
        let authority = |url: &str| url.parse::<Uri>().ok()?.into_parts().authority;
        if authority(&self.config.jwks_uri)? != authority(&self.config.issuer)? {
            return None;
        }
        let error = self.discover_jwks_uri(env).await.err()?;
        matches!(error, FetchError::WrongIssuer { .. }).then(|| error.to_string())
    }

    pub(super) async fn fetch_keys(&self, env: &Environment) -> Result<Arc<[Jwk]>, KeysError> {
        let jwks_uri = match self.config.jwks_uri.as_str() {
            "" => self.discover_jwks_uri(env).await?,
            configured => configured.to_owned(),
        };
        let set = self.fetcher.get_json(&jwks_uri, env).await?;
        let keys = set["keys"].as_array().filter(|keys| keys.len() <= KEYS_MAX);
        let keys = keys.ok_or(FetchError::Content("the response is not a set of at most 64 keys"))?;
        // Skip the keys of unsupported types, as RFC 7517 recommends.
        let keys = keys.iter().filter_map(|key: &Value| serde_json::from_value(key.clone()).ok());
        let keys: Arc<[Jwk]> = keys.filter(is_public_signing_key).collect();
        if keys.is_empty() {
            return Err(FetchError::Content("the key set has no supported signing key").into());
        }
        Ok(keys)
    }

    async fn discover_jwks_uri(&self, env: &Environment) -> Result<String, FetchError> {
        let configured = &self.config.issuer;
        let url = format!("{}/.well-known/openid-configuration", configured.trim_end_matches('/'));
        let document = self.fetcher.get_json(&url, env).await?;
        match (document["issuer"].as_str(), document["jwks_uri"].as_str()) {
            (Some(issuer), _) if issuer != configured => Err(FetchError::WrongIssuer {
                configured: configured.clone(),
                discovered: format!("{issuer:?}"),
            }),
            (Some(_), Some(jwks_uri)) => Ok(jwks_uri.to_owned()),
            _ => Err(FetchError::Content("the discovery document lacks issuer or jwks_uri")),
        }
    }
}
