//! A web application that stores its sessions in Sojourn through `sojourn_client::web`. It counts visits, and
//! users can log in, fill a cart, choose a theme and log out in any region.
//!
//! Environment variables:
//! - `SHOP_PORT`: the port to listen on, at 127.0.0.1 (default: 8080)
//! - `SOJOURN_ENDPOINTS`: comma-separated `host:port` node addresses (default: 127.0.0.1:7001)
//! - `SOJOURN_REGION`: the preferred region (default: the region of the first node that responds)
//! - `SOJOURN_CLUSTER`: the cluster ID (default: `dev`)
//! - `SOJOURN_CERTS`: a directory with `ca.pem`, `client.pem` and `client.key` (default: `certs`)
//! - `SOJOURN_URL`, `SOJOURN_API_KEY`: the HTTP port and its key, which replace the four variables above
//! - `SOJOURN_CA_FILE`, `SOJOURN_CRL_FILE`: the CAs to trust, and their revocation lists (optional)
//! - `COOKIE_KEY_FILE`: a file with at least 64 random bytes. If set, the cookie is encrypted. Use the same
//!   file in every region, and rotate the key regularly (see `CookieKeys`).
//! - `COOKIE_OVER_HTTP`: if set, a debug build also works on `http://localhost` in Safari.
//!
//! ```sh
//! curl -c jar -b jar localhost:8080/
//! curl -c jar -b jar -d user=ada localhost:8080/login
//! curl -c jar -b jar -d item=apple -d quantity=3 localhost:8080/cart
//! curl -c jar -b jar -d theme=dark localhost:8080/preferences
//! curl -c jar -b jar localhost:8080/cart
//! curl -c jar -b jar -X POST localhost:8080/logout
//! ```

mod handlers;
mod log;
#[path = "../shop/settings.rs"]
mod settings;
mod shutdown;

use std::error::Error;
use std::io::Write;

use axum::routing::{get, post};
use axum::{Router, middleware};
use sojourn_client::web::{CookieKeys, CookieMode, HalfCloseListener, SessionConfig, SessionLayer};
use tokio::net::TcpListener;

use settings::Settings;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let settings = Settings::from_environment()?;

    let client = settings.client.connect().await?;
    let region = client.region().to_owned();
    let mut config = SessionConfig::new("web");
    config.cookie.mode = cookie_mode()?;
    if std::env::var_os("COOKIE_OVER_HTTP").is_some() {
        config.cookie.allow_http_in_debug_builds();
    }
    let sessions = SessionLayer::new(client, config)?;

    let app = Router::new()
        .route("/", get(handlers::welcome))
        .route("/login", post(handlers::log_in))
        .route("/logout", post(handlers::log_out))
        .route("/cart", get(handlers::show_cart).post(handlers::add_to_cart))
        .route("/preferences", get(handlers::show_preferences).post(handlers::set_preferences))
        .layer(sessions.clone())
        .layer(middleware::from_fn(log::log_request));

    let listener = TcpListener::bind(("127.0.0.1", settings.port)).await?;
    writeln!(std::io::stdout(), "web listening on http://{}, region {region}", listener.local_addr()?)?;
    // Let a logout finish even if the browser disconnects before the response.
    let listener = HalfCloseListener::new(listener);
    axum::serve(listener, app).with_graceful_shutdown(shutdown::signal()?).await?;
    // Wait for background writes whose browser has disconnected.
    sessions.finish_writes().await;
    Ok(())
}

fn cookie_mode() -> Result<CookieMode, Box<dyn Error>> {
    let Some(file) = std::env::var_os("COOKIE_KEY_FILE") else { return Ok(CookieMode::Plain) };
    let keys = CookieKeys::new([std::fs::read(file)?])?;
    Ok(CookieMode::Encrypted(keys))
}
