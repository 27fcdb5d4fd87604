//! The shop's request handlers. Each product's quantity is a separate session attribute, so carts that are
//! changed concurrently in two regions merge product by product.

use std::collections::BTreeMap;

use axum::extract::Path;
use axum::http::StatusCode;
use axum::{Form, Json};
use serde::{Deserialize, Serialize};
use tower_sessions::Session;

const CATALOGUE: [&str; 4] = ["apple", "bread", "cheese", "tea"];
const USER: &str = "user";
const QUANTITY_MAX: u32 = 99;

/// An HTTP status and a message for the visitor.
type Failure = (StatusCode, String);

#[derive(Deserialize)]
pub(crate) struct Login {
    user: String,
}

#[derive(Deserialize)]
pub(crate) struct Item {
    item: String,
    #[serde(default = "one")]
    quantity: u32,
}

#[derive(Serialize)]
pub(crate) struct Cart {
    user: Option<String>,
    items: BTreeMap<&'static str, u32>,
}

fn one() -> u32 {
    1
}

/// Logs the user in. A real shop would check a password here.
pub(crate) async fn log_in(session: Session, Form(login): Form<Login>) -> Result<String, Failure> {
    if login.user.is_empty() || login.user.len() > 64 {
        return Err((StatusCode::BAD_REQUEST, "user must be 1 to 64 bytes long\n".to_owned()));
    }
    // Rotate the session ID at login to prevent session fixation.
    session.cycle_id().await.map_err(failed)?;
    session.insert(USER, &login.user).await.map_err(failed)?;
    Ok(format!("welcome, {}\n", login.user))
}

/// Revokes the session permanently, in every region.
pub(crate) async fn log_out(session: Session) -> Result<&'static str, Failure> {
    session.flush().await.map_err(failed)?;
    Ok("goodbye\n")
}

pub(crate) async fn show_cart(session: Session) -> Result<Json<Cart>, Failure> {
    let user = session.get(USER).await.map_err(failed)?;
    let mut items = BTreeMap::new();
    for item in CATALOGUE {
        if let Some(quantity) = session.get(&key(item)).await.map_err(failed)? {
            items.insert(item, quantity);
        }
    }
    Ok(Json(Cart { user, items }))
}

pub(crate) async fn add_to_cart(session: Session, Form(wanted): Form<Item>) -> Result<Json<Cart>, Failure> {
    let key = key(known(&wanted.item)?);
    let quantity: u32 = session.get(&key).await.map_err(failed)?.unwrap_or_default();
    let quantity = quantity.saturating_add(wanted.quantity).min(QUANTITY_MAX);
    session.insert(&key, quantity).await.map_err(failed)?;
    show_cart(session).await
}

pub(crate) async fn remove_from_cart(
    session: Session,
    Path(item): Path<String>,
) -> Result<Json<Cart>, Failure> {
    session.remove::<u32>(&key(known(&item)?)).await.map_err(failed)?;
    show_cart(session).await
}

fn known(item: &str) -> Result<&'static str, Failure> {
    let found = CATALOGUE.into_iter().find(|known| *known == item);
    found.ok_or_else(|| (StatusCode::NOT_FOUND, format!("we sell {}\n", CATALOGUE.join(", "))))
}

fn key(item: &str) -> String {
    format!("cart.{item}")
}

/// Logs the error and returns a generic message, so that internal details do not reach the visitor.
fn failed(error: tower_sessions::session::Error) -> Failure {
    tracing::error!(%error, "session request failed");
    (StatusCode::SERVICE_UNAVAILABLE, "please try again\n".to_owned())
}
