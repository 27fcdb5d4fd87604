//! Parses `cookie_format = "django"`, for which the released [`CookieFormat`] cannot get a variant.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use toml::Spanned;

use crate::{ConfigError, CookieFormat};

/// Unstable. Every value of `http.gateway.cookie_format`.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ExtendedCookieFormat {
    /// The session ID, optionally followed by a dot and a causal token.
    Plain,
    /// The signed cookie of `express-session`.
    Express,
    /// A session ID, or a key from one of Django's own engines whose session was adopted.
    Django,
}

impl From<CookieFormat> for ExtendedCookieFormat {
    fn from(format: CookieFormat) -> Self {
        match format {
            CookieFormat::Plain => Self::Plain,
            CookieFormat::Express => Self::Express,
        }
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct File {
    http: HttpSection,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct HttpSection {
    gateway: Vec<GatewayEntry>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct GatewayEntry {
    name: String,
    cookie_format: Option<Spanned<ExtendedCookieFormat>>,
}

/// Replaces the formats that [`CookieFormat`] lacks with `plain`, and returns them by gateway name.
pub(crate) fn extract_cookie_formats(
    text: &mut String,
) -> Result<BTreeMap<String, ExtendedCookieFormat>, ConfigError> {
    // The second parser names the setting in its errors, but its spans do not refer to the original text.
    let file: File = match toml::from_str(text) {
        Ok(file) => file,
        Err(_) => return sojourn_base::toml_file::parse::<File>(text).map(|_| BTreeMap::new()),
    };
    let mut formats = BTreeMap::new();
    // Start at the end, so that the remaining spans stay valid.
    for GatewayEntry { name, cookie_format } in file.http.gateway.into_iter().rev() {
        if let Some(format) = cookie_format.filter(|it| *it.get_ref() == ExtendedCookieFormat::Django) {
            text.replace_range(format.span(), "'plain'");
            formats.insert(name, format.into_inner());
        }
    }
    Ok(formats)
}
