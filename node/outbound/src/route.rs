//! Combines a server's address, its proxy and the CAs to trust.

use std::sync::Arc;

use http::Uri;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore};

use crate::proxy::Proxy;
use crate::rules::{ProxyRules, RouteError};
use crate::tls::{client_config, server_name};

/// How to reach one server.
#[derive(Debug)]
pub struct Route {
    /// The server's `host:port`.
    pub(crate) address: String,
    /// The name that the server's certificate must have.
    pub name: ServerName<'static>,
    /// Whether the server's URL is `https://`.
    pub uses_tls: bool,
    /// Verifies both the server and an `https://` proxy.
    pub tls: Arc<ClientConfig>,
    pub(crate) proxy: Option<Proxy>,
}

impl Route {
    /// Finds the route to the server in `url`, whose certificate must be from one of `roots`.
    ///
    /// # Errors
    /// Fails if the URL has no valid host, or if a proxy variable that applies to it is unusable.
    pub fn new(url: &Uri, roots: Arc<RootCertStore>, rules: &ProxyRules) -> Result<Self, RouteError> {
        let uses_tls = url.scheme_str() == Some("https");
        let host = url.host().unwrap_or_default();
        let port = url.port_u16().unwrap_or(if uses_tls { 443 } else { 80 });
        let name = server_name(host).ok_or_else(|| RouteError(format!("{host:?} is not a valid host")))?;
        let proxy = rules.proxy_for(uses_tls, &name, port)?;
        let https_proxy = proxy.as_ref().and_then(|proxy| Some((&proxy.name, proxy.tls_roots.as_deref()?)));
        let tls = client_config(&name, roots, https_proxy)
            .map_err(|error| RouteError(format!("cannot configure TLS: {error}")))?;
        Ok(Self { address: format!("{host}:{port}"), name, uses_tls, tls: Arc::new(tls), proxy })
    }

    /// Returns " through the proxy URL" for an error message, or an empty string if the route is direct.
    #[must_use]
    pub fn describe_proxy(&self) -> String {
        self.proxy.as_ref().map(|proxy| format!(" through the proxy {proxy}")).unwrap_or_default()
    }
}
