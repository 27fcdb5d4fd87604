//! Keeps responses that depend on the session out of shared HTTP caches (RFC 9111).

use http::header::{CACHE_CONTROL, HeaderMap, HeaderName, HeaderValue, VARY};

/// Headers that some shared caches obey instead of `Cache-Control`: `CDN-Cache-Control` (RFC 9213) and its
/// vendor-specific equivalents.
const OVERRULING: [&str; 7] = [
    "cdn-cache-control",
    "cloudflare-cdn-cache-control",
    "edge-control",
    "netlify-cdn-cache-control",
    "surrogate-control",
    "vercel-cdn-cache-control",
    "x-accel-expires",
];

/// Marks a response as private to one user, and adds `Vary: Cookie`. The handler's other caching directives
/// are kept. If the handler set none, `Cache-Control` is set to `default_directive`.
pub(super) fn keep_private(headers: &mut HeaderMap, otherwise: &'static str) {
    for name in OVERRULING {
        headers.remove(name);
    }
    let mut kept = members(headers, &CACHE_CONTROL);
    if kept.is_empty() {
        headers.insert(CACHE_CONTROL, HeaderValue::from_static(otherwise));
    } else {
        kept.retain(|directive| !allows_sharing(directive));
        // Put `private` first, so that an unclosed quote in the handler's directives cannot hide it.
        kept.insert(0, b"private".to_vec());
        set(headers, CACHE_CONTROL, &kept);
    }
    let mut varies_by = members(headers, &VARY);
    let is_told = |name: &Vec<u8>| name == b"*" || name.eq_ignore_ascii_case(b"cookie");
    if !varies_by.iter().any(is_told) {
        varies_by.push(b"Cookie".to_vec());
        set(headers, VARY, &varies_by);
    }
}

/// Returns true if a directive can let a shared cache store the response.
///
/// This includes `private`, because with a list of field names it protects only those fields.
/// `must-revalidate` allows sharing only without `private`. `no-store` is no substitute for `private`,
/// because `must-understand` overrides it.
fn allows_sharing(directive: &[u8]) -> bool {
    let name = directive.split(|byte| *byte == b'=').next().unwrap_or_default().trim_ascii();
    ["public", "s-maxage", "private"].iter().any(|known| name.eq_ignore_ascii_case(known.as_bytes()))
}

/// Returns the elements of a comma-separated header, across all of its lines.
fn members(headers: &HeaderMap, name: &HeaderName) -> Vec<Vec<u8>> {
    let lines = headers.get_all(name).into_iter().flat_map(|line| split(line.as_bytes()));
    lines.map(<[u8]>::trim_ascii).filter(|member| !member.is_empty()).map(<[u8]>::to_vec).collect()
}

/// Splits a header line at the commas outside of quoted strings.
fn split(line: &[u8]) -> impl Iterator<Item = &[u8]> {
    let (mut is_quoted, mut is_escaped) = (false, false);
    line.split(move |byte| {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = is_quoted,
            b'"' => is_quoted = !is_quoted,
            b',' => return !is_quoted,
            _ => {}
        }
        false
    })
}

fn set(headers: &mut HeaderMap, name: HeaderName, members: &[Vec<u8>]) {
    // This cannot fail, because joining parts of valid header values gives a valid value.
    if let Ok(value) = HeaderValue::from_bytes(&members.join(&b", "[..])) {
        headers.insert(name, value);
    }
}
