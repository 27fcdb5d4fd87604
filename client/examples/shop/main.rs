//! A small shop that stores its sessions in Sojourn through `tower-sessions`. Users can log in, fill a cart
//! and log out in any region.
//!
//! Environment variables:
//! - `SHOP_PORT`: the port to listen on, at 127.0.0.1 (default: 8080)
//! - `SOJOURN_ENDPOINTS`: comma-separated `host:port` node addresses (default: 127.0.0.1:7001)
//! - `SOJOURN_REGION`: the preferred region (default: the region of the first node that responds)
//! - `SOJOURN_CLUSTER`: the cluster ID (default: `dev`)
//! - `SOJOURN_CERTS`: a directory with `ca.pem`, `client.pem` and `client.key` (default: `certs`)
//! - `SOJOURN_URL`, `SOJOURN_API_KEY`: the HTTP port and its key, which replace the four variables above
//! - `SOJOURN_CA_FILE`, `SOJOURN_CRL_FILE`: the CAs to trust, and their revocation lists (optional)
//!
//! ```sh
//! curl -c jar -b jar -d user=ada localhost:8080/login
//! curl -c jar -b jar -d item=apple -d quantity=3 localhost:8080/cart
//! curl -c jar -b jar localhost:8080/cart
//! curl -c jar -b jar -X DELETE localhost:8080/cart/apple
//! curl -c jar -b jar -X POST localhost:8080/logout
//! ```

mod handlers;
mod settings;

use std::error::Error;
use std::io::Write;

use axum::Router;
use axum::routing::{delete, get, post};
use sojourn_client::SojournStore;
use tokio::net::TcpListener;
use tower_sessions::SessionManagerLayer;

use settings::Settings;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let settings = Settings::from_environment()?;

    let client = settings.client.connect().await?;
    let region = client.region().to_owned();
    // This example uses plain HTTP on localhost. In production, leave `secure` on.
    let sessions = SessionManagerLayer::new(SojournStore::new(client, "shop")).with_secure(false);

    let app = Router::new()
        .route("/login", post(handlers::log_in))
        .route("/logout", post(handlers::log_out))
        .route("/cart", get(handlers::show_cart).post(handlers::add_to_cart))
        .route("/cart/{item}", delete(handlers::remove_from_cart))
        .layer(sessions);

    let listener = TcpListener::bind(("127.0.0.1", settings.port)).await?;
    writeln!(std::io::stdout(), "shop listening on http://{}, region {region}", listener.local_addr()?)?;
    axum::serve(listener, app).await?;
    Ok(())
}
