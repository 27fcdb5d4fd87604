//! Keeps responses that depend on the session out of shared HTTP caches (RFC 9111).

use http::header::{CACHE_CONTROL, HeaderMap, HeaderName, HeaderValue, VARY};

/// Headers that some shared caches obey instead of `Cache-Control`: `CDN-Cache-Control` (RFC 9213) and its
/// vendor-specific equivalents.
const CDN_CACHE_HEADERS: [&str; 7] = [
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
pub(super) fn mark_response_private(headers: &mut HeaderMap, default_directive: &'static str) {
    for name in CDN_CACHE_HEADERS {
        headers.remove(name);
    }
    let mut directives = header_list_elements(headers, &CACHE_CONTROL);
    if directives.is_empty() {
        headers.insert(CACHE_CONTROL, HeaderValue::from_static(default_directive));
    } else {
        directives.retain(|directive| !allows_shared_caching(directive));
        // Put `private` first, so that an unclosed quote in the handler's directives cannot hide it.
        directives.insert(0, b"private".to_vec());
        set_header_list(headers, CACHE_CONTROL, &directives);
    }
    let mut varies_by = header_list_elements(headers, &VARY);
    let covers_cookie = |name: &Vec<u8>| name == b"*" || name.eq_ignore_ascii_case(b"cookie");
    if !varies_by.iter().any(covers_cookie) {
        varies_by.push(b"Cookie".to_vec());
        set_header_list(headers, VARY, &varies_by);
    }
}

/// Returns true if a `Cache-Control` directive could let a shared cache store the response. The caller
/// removes such directives, and then adds a plain `private`.
///
/// - `private` itself counts, because `private="field"` protects only the listed fields.
/// - `must-revalidate` does not count, because it has no such effect once `private` is present.
///
/// Adding `no-store` instead of `private` would not be safe, because `must-understand` overrides `no-store`.
fn allows_shared_caching(directive: &[u8]) -> bool {
    let name = directive.split(|byte| *byte == b'=').next().unwrap_or_default().trim_ascii();
    ["public", "s-maxage", "private"].iter().any(|known| name.eq_ignore_ascii_case(known.as_bytes()))
}

/// Returns the elements of a comma-separated header, across all of its lines.
fn header_list_elements(headers: &HeaderMap, name: &HeaderName) -> Vec<Vec<u8>> {
    let lines = headers.get_all(name).into_iter().flat_map(|line| split_at_unquoted_commas(line.as_bytes()));
    lines.map(<[u8]>::trim_ascii).filter(|member| !member.is_empty()).map(<[u8]>::to_vec).collect()
}

/// Splits a header line at the commas outside of quoted strings.
fn split_at_unquoted_commas(line: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut is_quoted = false;
    let mut is_escaped = false;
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

fn set_header_list(headers: &mut HeaderMap, name: HeaderName, members: &[Vec<u8>]) {
    // This cannot fail, because joining parts of valid header values gives a valid value.
    if let Ok(value) = HeaderValue::from_bytes(&members.join(&b", "[..])) {
        headers.insert(name, value);
    }
}
