//! The application's request handlers. Each product's quantity is a counter, so concurrent additions in two
//! regions are summed. Each preference is a separate attribute.

use std::collections::BTreeMap;

use axum::http::StatusCode;
use axum::http::header::{HeaderMap, USER_AGENT};
use axum::response::{IntoResponse, Response};
use axum::{Form, Json};
use serde::{Deserialize, Serialize};
use sojourn_client::Auth;
use sojourn_client::web::{WebError, WebSession};

const CATALOG: [&str; 4] = ["apple", "bread", "cheese", "tea"];
const QUANTITY_MAX: i64 = 99;

#[derive(Deserialize)]
pub(crate) struct LoginForm {
    user: String,
}

#[derive(Deserialize)]
pub(crate) struct AddToCartForm {
    item: String,
    quantity: i64,
}

#[derive(Serialize)]
pub(crate) struct Cart {
    user: Option<String>,
    items: BTreeMap<&'static str, i64>,
}

/// The visitor's preferences. Each field is stored as a separate session attribute.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Preferences {
    theme: String,
    language: Option<String>,
}

#[derive(Deserialize)]
pub(crate) struct PreferencesForm {
    theme: Option<String>,
    language: Option<String>,
}

pub(crate) async fn welcome(session: WebSession) -> Result<String, WebError> {
    session.add("visits", 1)?;
    Ok(format!("visit {}\n", session.counter("visits").await?))
}

/// Logs the user in. A real application would check a password here.
pub(crate) async fn log_in(
    session: WebSession,
    headers: HeaderMap,
    Form(login): Form<LoginForm>,
) -> Result<Response, WebError> {
    if login.user.is_empty() || login.user.len() > 64 {
        return Ok((StatusCode::BAD_REQUEST, "user must be 1 to 64 bytes long\n").into_response());
    }
    // The device name appears in the list of the user's sessions.
    let device = headers.get(USER_AGENT).and_then(|name| name.to_str().ok()).unwrap_or_default();
    session.log_in_on_device(Auth::new(&login.user).method("pwd"), device).await?;
    Ok(format!("welcome, {}\n", login.user).into_response())
}

/// Revokes the session permanently, in every region.
pub(crate) async fn log_out(session: WebSession) -> Result<&'static str, WebError> {
    session.log_out().await?;
    Ok("goodbye\n")
}

pub(crate) async fn show_cart(session: WebSession) -> Result<Json<Cart>, WebError> {
    let mut items = BTreeMap::new();
    for item in CATALOG {
        let quantity = session.counter(&cart_counter_name(item)).await?;
        if quantity > 0 {
            items.insert(item, quantity);
        }
    }
    let user = session.auth().await?.map(|auth| auth.principal);
    Ok(Json(Cart { user, items }))
}

pub(crate) async fn add_to_cart(
    session: WebSession,
    Form(form): Form<AddToCartForm>,
) -> Result<Response, WebError> {
    let Some(item) = CATALOG.into_iter().find(|known| *known == form.item) else {
        return Ok((StatusCode::NOT_FOUND, format!("we sell {}\n", CATALOG.join(", "))).into_response());
    };
    session.add(&cart_counter_name(item), form.quantity.clamp(-QUANTITY_MAX, QUANTITY_MAX))?;
    Ok(show_cart(session).await?.into_response())
}

pub(crate) async fn show_preferences(session: WebSession) -> Result<Json<Preferences>, WebError> {
    Ok(Json(session.data().await?))
}

/// Saves only the preferences that were submitted and have changed.
pub(crate) async fn set_preferences(
    session: WebSession,
    Form(form): Form<PreferencesForm>,
) -> Result<Json<Preferences>, WebError> {
    let change = |preferences: &mut Preferences| {
        if let Some(theme) = form.theme {
            preferences.theme = theme;
        }
        preferences.language = form.language.or(preferences.language.take());
    };
    session.update(change).await?;
    show_preferences(session).await
}

fn cart_counter_name(item: &str) -> String {
    format!("cart.{item}")
}
