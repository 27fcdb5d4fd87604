//! The shop's request handlers. Each product's quantity is a separate session attribute, so carts that are
//! changed concurrently in two regions merge product by product.

use std::collections::BTreeMap;

use axum::extract::Path;
use axum::http::StatusCode;
use axum::{Form, Json};
use serde::{Deserialize, Serialize};
use tower_sessions::Session;

const CATALOG: [&str; 4] = ["apple", "bread", "cheese", "tea"];
const USER_ATTRIBUTE: &str = "user";
const QUANTITY_MAX: u32 = 99;

/// An HTTP status and a message for the visitor.
type HttpError = (StatusCode, String);

#[derive(Deserialize)]
pub(crate) struct LoginForm {
    user: String,
}

#[derive(Deserialize)]
pub(crate) struct AddToCartForm {
    item: String,
    #[serde(default = "default_quantity")]
    quantity: u32,
}

#[derive(Serialize)]
pub(crate) struct Cart {
    user: Option<String>,
    items: BTreeMap<&'static str, u32>,
}

fn default_quantity() -> u32 {
    1
}

/// Logs the user in. A real shop would check a password here.
pub(crate) async fn log_in(session: Session, Form(login): Form<LoginForm>) -> Result<String, HttpError> {
    if login.user.is_empty() || login.user.len() > 64 {
        return Err((StatusCode::BAD_REQUEST, "user must be 1 to 64 bytes long\n".to_owned()));
    }
    // Rotate the session ID at login to prevent session fixation.
    session.cycle_id().await.map_err(log_and_hide_error)?;
    session.insert(USER_ATTRIBUTE, &login.user).await.map_err(log_and_hide_error)?;
    Ok(format!("welcome, {}\n", login.user))
}

/// Revokes the session permanently, in every region.
pub(crate) async fn log_out(session: Session) -> Result<&'static str, HttpError> {
    session.flush().await.map_err(log_and_hide_error)?;
    Ok("goodbye\n")
}

pub(crate) async fn show_cart(session: Session) -> Result<Json<Cart>, HttpError> {
    let user = session.get(USER_ATTRIBUTE).await.map_err(log_and_hide_error)?;
    let mut items = BTreeMap::new();
    for item in CATALOG {
        if let Some(quantity) = session.get(&cart_attribute_name(item)).await.map_err(log_and_hide_error)? {
            items.insert(item, quantity);
        }
    }
    Ok(Json(Cart { user, items }))
}

pub(crate) async fn add_to_cart(
    session: Session,
    Form(form): Form<AddToCartForm>,
) -> Result<Json<Cart>, HttpError> {
    let key = cart_attribute_name(find_in_catalog(&form.item)?);
    let quantity: u32 = session.get(&key).await.map_err(log_and_hide_error)?.unwrap_or_default();
    let quantity = quantity.saturating_add(form.quantity).min(QUANTITY_MAX);
    session.insert(&key, quantity).await.map_err(log_and_hide_error)?;
    show_cart(session).await
}

pub(crate) async fn remove_from_cart(
    session: Session,
    Path(item): Path<String>,
) -> Result<Json<Cart>, HttpError> {
    session.remove::<u32>(&cart_attribute_name(find_in_catalog(&item)?)).await.map_err(log_and_hide_error)?;
    show_cart(session).await
}

fn find_in_catalog(item: &str) -> Result<&'static str, HttpError> {
    let product = CATALOG.into_iter().find(|known| *known == item);
    product.ok_or_else(|| (StatusCode::NOT_FOUND, format!("we sell {}\n", CATALOG.join(", "))))
}

fn cart_attribute_name(item: &str) -> String {
    format!("cart.{item}")
}

/// Logs the error and returns a generic message, so that internal details do not reach the visitor.
fn log_and_hide_error(error: tower_sessions::session::Error) -> HttpError {
    tracing::error!(%error, "session request failed");
    (StatusCode::SERVICE_UNAVAILABLE, "please try again\n".to_owned())
}
