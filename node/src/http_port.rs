//! Starts the HTTP port, which serves clients that have an API key.

use sojourn_base::env::{Environment, Listener};
use sojourn_config::internal::Settings;
use sojourn_http::internal::HttpServerInputs;
use sojourn_http::{HttpPortFiles, HttpServer};
use sojourn_service::access::ApiKeyFile;
use tokio_util::sync::CancellationToken;

use crate::run_error::RunError;

/// Reads the API keys file, or returns `None` if none is configured.
pub(crate) fn read_api_keys(config: &Settings) -> Result<Option<ApiKeyFile>, RunError> {
    let path = &config.access.api_keys_file;
    let keys = (!path.as_os_str().is_empty()).then(|| ApiKeyFile::read(path));
    keys.transpose().map_err(RunError::ApiKeys)
}

/// Checks the port's address and loads its files. Returns `None` if the port is disabled.
///
/// Call this before starting the rest of the node, which can take long, so that a wrong setting is reported
/// immediately. The port stays closed until [`start`], so that clients fail over instead of waiting.
pub(crate) async fn prepare(config: &Settings, env: &Environment) -> Result<Option<HttpPortFiles>, RunError> {
    if config.http.listen.is_empty() {
        return Ok(None);
    }
    drop(listen(config, env).await?);
    Ok(Some(HttpPortFiles::load(&config.http)?))
}

/// Opens the port, and serves it until `stopping` is canceled.
pub(crate) async fn start(parts: HttpServerInputs<'_>, stopping: CancellationToken) -> Result<(), RunError> {
    let env = parts.env.clone();
    let listener = listen(parts.config, &env).await?;
    env.spawn.spawn_worker(
        "http.accept",
        stopping.clone(),
        Box::pin(HttpServer::from_inputs(parts)?.serve(listener, stopping)),
    );
    Ok(())
}

async fn listen(config: &Settings, env: &Environment) -> Result<Box<dyn Listener>, RunError> {
    let address = &config.http.listen;
    env.network
        .listen(address)
        .await
        .map_err(|source| RunError::HttpListen { address: address.clone(), source })
}
