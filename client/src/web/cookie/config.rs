//! The session cookie's configuration and its validation.

use super::keys::CookieKeys;
use crate::config::{ConfigError, ensure_field_valid};

/// The longest `Max-Age` that browsers honor, in seconds: 400 days (RFC 6265bis).
const BROWSER_MAX_AGE_LIMIT_S: u32 = 400 * 24 * 60 * 60;
const COOKIE_NAME_BYTES_MAX: usize = 128;
const COOKIE_PATH_BYTES_MAX: usize = 256;
const COOKIE_DOMAIN_BYTES_MAX: usize = 253;
/// The name prefix that binds a cookie to one host. Browsers silently drop a cookie that violates the
/// requirements of its prefix.
const HOST_COOKIE_PREFIX: &str = "__Host-";
const SECURE_COOKIE_PREFIX: &str = "__Secure-";
/// The highest allowed value of `CookieConfig::token_bytes_max`, the size limit for the causal token in the
/// cookie. It keeps an encrypted cookie within the 4,096 bytes of RFC 6265, even with the longest name, path
/// and domain.
const CAUSAL_TOKEN_BYTES_MAX: usize = 1_024;

/// The cookie's `SameSite` attribute, which controls whether browsers send it with cross-site requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SameSite {
    /// Never send the cookie with cross-site requests.
    Strict,
    /// Send the cookie when the user follows a link to this site, but not with other cross-site requests.
    #[default]
    Lax,
    /// Send the cookie with all cross-site requests. The cookie must also be `Secure`.
    None,
}

/// How the session ID is protected in the cookie.
#[derive(Clone, Debug, Default)]
pub enum CookieMode {
    /// The cookie contains the plain session ID, which is 256 random bits and cannot be guessed. The server
    /// cannot detect a forged cookie locally, so each forged cookie costs one lookup at a node.
    #[default]
    Plain,
    /// The ID is signed with HMAC-SHA-256, so a forged cookie is detected without contacting a node.
    Signed(CookieKeys),
    /// The ID and causal token are encrypted with AES-256-GCM, so the cookie reveals only their length. You
    /// must rotate the keys regularly: see [`CookieKeys`].
    Encrypted(CookieKeys),
}

/// The session cookie's name and attributes, and whether it is signed or encrypted. Set fields directly.
#[derive(Clone, Debug)]
pub struct CookieConfig {
    /// The cookie's name, at most 128 characters. Default: `__Host-session`, which browsers accept only from
    /// this exact host.
    ///
    /// A name that starts with `__Host-` requires `secure`, the path `/` and no domain. A name that starts
    /// with `__Secure-` requires `secure`.
    pub name: String,
    /// The `Path` attribute. Default: `/`.
    pub path: String,
    /// The `Domain` attribute, which also covers subdomains. Default: `None`, so the cookie is sent only to
    /// this host.
    pub domain: Option<String>,
    /// Whether the cookie is sent only over HTTPS. Default: true.
    ///
    /// Chrome, Firefox and curl also treat `http://localhost` as secure. Safari does not, and drops the
    /// cookie there, so logins do not persist. See [`CookieConfig::allow_http_in_debug_builds`].
    pub secure: bool,
    /// Whether the cookie is hidden from scripts (`HttpOnly`). Default: true.
    pub http_only: bool,
    /// Whether cross-site requests include the cookie. Default: [`SameSite::Lax`].
    pub same_site: SameSite,
    /// The `Max-Age` attribute, in seconds, from 1 to 34,560,000 (400 days). It restarts each time the cookie
    /// is set, and does not extend the session itself. Default: `None`, so the cookie lasts until the browser
    /// closes.
    pub max_age_s: Option<u32>,
    /// Whether the cookie is plain, signed or encrypted. Default: [`CookieMode::Plain`].
    pub mode: CookieMode,
    /// The maximum size of the causal token in the cookie, in bytes. The token lets users read their own
    /// writes in any region. A larger token is omitted, and 0 disables tokens. At most 1,024. Default: 512.
    pub token_bytes_max: usize,
}

impl Default for CookieConfig {
    fn default() -> Self {
        Self {
            name: "__Host-session".to_owned(),
            path: "/".to_owned(),
            domain: None,
            secure: true,
            http_only: true,
            same_site: SameSite::default(),
            max_age_s: None,
            mode: CookieMode::default(),
            token_bytes_max: 512,
        }
    }
}

impl CookieConfig {
    /// Lets the cookie work on `http://localhost` in Safari during development. In a debug build, this clears
    /// `Secure` and strips any `__Host-` or `__Secure-` prefix from the name, because those prefixes require
    /// `Secure`. In a release build it does nothing, so you can leave the call in your code. A debug build is
    /// one in which this crate is compiled with `debug_assertions`.
    ///
    /// ```
    /// let mut config = sojourn_client::web::SessionConfig::new("shop");
    /// config.cookie.allow_http_in_debug_builds();
    /// assert_eq!(config.cookie.secure, !cfg!(debug_assertions));
    /// ```
    pub fn allow_http_in_debug_builds(&mut self) {
        self.allow_http_if_debug_build(cfg!(debug_assertions));
    }

    pub(super) fn allow_http_if_debug_build(&mut self, is_debug_build: bool) {
        if is_debug_build {
            self.secure = false;
            let prefix = [HOST_COOKIE_PREFIX, SECURE_COOKIE_PREFIX]
                .into_iter()
                .find(|prefix| self.name_has_prefix(prefix));
            self.name.replace_range(..prefix.map_or(0, str::len), "");
        }
    }

    pub(in crate::web) fn validate(&self) -> Result<(), ConfigError> {
        let name_ok = is_http_token(&self.name) && self.name.len() <= COOKIE_NAME_BYTES_MAX;
        ensure_field_valid(
            "cookie.name",
            name_ok,
            "must be 1 to 128 letters, digits or any of !#$%&'*+-.^_`|~",
        )?;
        let path_ok =
            self.path.starts_with('/') && is_valid_cookie_attribute_value(&self.path, COOKIE_PATH_BYTES_MAX);
        ensure_field_valid(
            "cookie.path",
            path_ok,
            "must start with '/', contain no ';' and be at most 256 ASCII bytes",
        )?;
        let domain_ok = self.domain.as_deref().is_none_or(is_valid_domain);
        ensure_field_valid("cookie.domain", domain_ok, "must be a host name, or omitted")?;
        self.validate_name_prefix_rules()?;
        let same_site_ok = self.same_site != SameSite::None || self.secure;
        ensure_field_valid(
            "cookie.same_site",
            same_site_ok,
            "None requires secure, or browsers will reject the cookie",
        )?;
        let max_age_ok =
            self.max_age_s.is_none_or(|seconds| (1..=BROWSER_MAX_AGE_LIMIT_S).contains(&seconds));
        ensure_field_valid("cookie.max_age_s", max_age_ok, "must be 1 to 34560000 (400 days), or omitted")?;
        ensure_field_valid(
            "cookie.token_bytes_max",
            self.token_bytes_max <= CAUSAL_TOKEN_BYTES_MAX,
            "must be at most 1024",
        )
    }

    fn name_has_prefix(&self, prefix: &str) -> bool {
        self.name.get(..prefix.len()).is_some_and(|start| start.eq_ignore_ascii_case(prefix))
    }

    fn validate_name_prefix_rules(&self) -> Result<(), ConfigError> {
        if self.name_has_prefix(HOST_COOKIE_PREFIX) {
            let whole_host = self.path == "/" && self.domain.is_none();
            let problem = "a __Host- name requires secure, the path / and no domain";
            ensure_field_valid("cookie.name", self.secure && whole_host, problem)?;
        }
        ensure_field_valid(
            "cookie.name",
            self.secure || !self.name_has_prefix(SECURE_COOKIE_PREFIX),
            "__Secure- requires secure",
        )
    }
}

/// Returns true if `text` is a token as defined by RFC 9110, which a cookie name must be.
fn is_http_token(text: &str) -> bool {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte);
    !text.is_empty() && text.bytes().all(allowed)
}

fn is_valid_cookie_attribute_value(text: &str, bytes_max: usize) -> bool {
    text.len() <= bytes_max && text.bytes().all(|byte| (b' '..=b'~').contains(&byte) && byte != b';')
}

fn is_valid_domain(text: &str) -> bool {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'.';
    !text.is_empty() && text.len() <= COOKIE_DOMAIN_BYTES_MAX && text.bytes().all(allowed)
}
