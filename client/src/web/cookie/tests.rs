use http::header::{COOKIE, HeaderMap, HeaderValue};
use proptest::prelude::*;

use super::header::parse_cookie_value;
use super::payload::CookiePayload;
use super::{
    CookieConfig, CookieKeys, CookieMode, SameSite, build_cookie_removal_header, build_set_cookie_header,
    read_session_cookies,
};
use crate::config::ConfigError;
use crate::model::CausalToken;

const SESSION_ID: &str = "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";

fn test_keys(fill_bytes: &[u8]) -> CookieKeys {
    CookieKeys::new(fill_bytes.iter().map(|byte| [*byte; 64])).unwrap()
}

fn signed_and_encrypted_modes(fill_bytes: &[u8]) -> [CookieMode; 2] {
    [CookieMode::Signed(test_keys(fill_bytes)), CookieMode::Encrypted(test_keys(fill_bytes))]
}

fn config_with_mode(mode: CookieMode) -> CookieConfig {
    CookieConfig { mode, ..CookieConfig::default() }
}

fn payload_with_token(token: &[u8]) -> CookiePayload {
    CookiePayload { session_id: SESSION_ID.into(), causal_token: CausalToken::from_bytes(token.to_vec()) }
}

/// Returns the cookie value that the `Set-Cookie` header for `payload` contains.
fn cookie_value(config: &CookieConfig, payload: &CookiePayload) -> String {
    let header = build_set_cookie_header(config, payload).unwrap().to_str().unwrap().to_owned();
    let (pair, _) = header.split_once(';').unwrap();
    pair.strip_prefix(&format!("{}=", config.name)).unwrap().to_owned()
}

fn rejected_field(config: &CookieConfig) -> &'static str {
    match config.validate() {
        Err(ConfigError::Invalid { field, .. }) => field,
        other => panic!("{other:?}"),
    }
}

#[test]
fn default_cookie_is_host_only_secure_and_http_only() {
    let header = build_set_cookie_header(&CookieConfig::default(), &payload_with_token(b"")).unwrap();
    assert!(header.is_sensitive());
    let expected = format!("__Host-session={SESSION_ID}; HttpOnly; SameSite=Lax; Secure; Path=/");
    assert_eq!(header.to_str().unwrap(), expected);
    let removal = build_cookie_removal_header(&CookieConfig::default()).unwrap();
    let removal = removal.to_str().unwrap();
    assert!(removal.starts_with("__Host-session=; HttpOnly; SameSite=Lax; Secure; Path=/; Max-Age=0;"));
}

#[test]
fn enforces_host_and_secure_prefix_requirements() {
    assert_eq!(CookieConfig::default().validate(), Ok(()));
    let broken = [
        CookieConfig { secure: false, ..CookieConfig::default() },
        CookieConfig { path: "/shop".into(), ..CookieConfig::default() },
        CookieConfig { domain: Some("example.org".into()), ..CookieConfig::default() },
        CookieConfig { name: "__hOST-x".into(), secure: false, ..CookieConfig::default() },
        CookieConfig { name: "__Secure-x".into(), secure: false, ..CookieConfig::default() },
    ];
    assert!(broken.iter().all(|config| rejected_field(config) == "cookie.name"));
    let error = broken[0].validate().unwrap_err().to_string();
    assert_eq!(error, "cookie.name: a __Host- name requires secure, the path / and no domain");
}

#[test]
fn allows_plain_http_only_in_debug_builds() {
    for (name, bare) in [("__Host-session", "session"), ("__secure-Id", "Id"), ("sid", "sid")] {
        let strict = CookieConfig { name: name.into(), ..CookieConfig::default() };
        let mut released = strict.clone();
        released.allow_http_if_debug_build(false);
        assert_eq!((released.name.as_str(), released.secure), (name, true));
        let mut debugged = strict.clone();
        debugged.allow_http_if_debug_build(true);
        assert_eq!((debugged.name.as_str(), debugged.secure), (bare, false));
        assert_eq!(debugged.validate(), Ok(()));
    }
}

#[test]
fn every_field_is_checked() {
    let named = |name: &str| CookieConfig { name: name.into(), ..CookieConfig::default() };
    for name in ["", "a b", "a=b", "a;b", "ä", &"x".repeat(129)] {
        assert_eq!(rejected_field(&named(name)), "cookie.name");
    }
    for path in ["", "shop", "/;x", "/\n"] {
        assert_eq!(rejected_field(&CookieConfig { path: path.into(), ..named("sid") }), "cookie.path");
    }
    let domain = Some("a;b".to_owned());
    assert_eq!(rejected_field(&CookieConfig { domain, ..named("sid") }), "cookie.domain");
    let lax = CookieConfig { secure: false, same_site: SameSite::None, ..named("sid") };
    assert_eq!(rejected_field(&lax), "cookie.same_site");
    for seconds in [0, 400 * 86_400 + 1] {
        let config = CookieConfig { max_age_s: Some(seconds), ..named("sid") };
        assert_eq!(rejected_field(&config), "cookie.max_age_s");
    }
    let large = CookieConfig { token_bytes_max: 1_025, ..named("sid") };
    assert_eq!(rejected_field(&large), "cookie.token_bytes_max");
}

#[test]
fn keys_are_validated_and_hidden_from_debug_output() {
    assert!(CookieKeys::new([[7; 63]]).is_err());
    assert!(CookieKeys::new(Vec::<Vec<u8>>::new()).is_err());
    assert!(CookieKeys::new(vec![[7_u8; 64]; 9]).is_err());
    assert_eq!(
        format!("{:?}", config_with_mode(CookieMode::Signed(test_keys(&[7, 8]))).mode),
        "Signed(CookieKeys(2))"
    );
}

#[test]
fn largest_cookie_fits_browser_size_limit() {
    let config = CookieConfig {
        name: "n".repeat(128),
        path: format!("/{}", "p".repeat(255)),
        domain: Some("d".repeat(253)),
        max_age_s: Some(400 * 86_400),
        token_bytes_max: 1_024,
        mode: CookieMode::Encrypted(test_keys(&[1])),
        ..CookieConfig::default()
    };
    config.validate().unwrap();
    assert!(build_set_cookie_header(&config, &payload_with_token(&[0xff; 1_024])).unwrap().len() <= 4_096);
}

#[test]
fn omits_oversized_causal_token() {
    let config = CookieConfig { token_bytes_max: 3, ..CookieConfig::default() };
    assert_eq!(cookie_value(&config, &payload_with_token(b"abcd")), SESSION_ID);
    assert_eq!(cookie_value(&config, &payload_with_token(b"abc")), format!("{SESSION_ID}.YWJj"));
    let parsed = parse_cookie_value(&config, &format!("{SESSION_ID}.YWJjZA")).unwrap();
    assert_eq!(parsed.payload, payload_with_token(b""));
}

#[test]
fn rejects_malformed_session_ids() {
    let config = CookieConfig::default();
    let wrong = [
        "",
        "short",
        &"A".repeat(44),
        &format!("{}!", &SESSION_ID[1..]),
        &format!("{SESSION_ID}.a?"),
        "A..B",
    ];
    assert!(wrong.iter().all(|value| parse_cookie_value(&config, value).is_none()));
    assert!(
        parse_cookie_value(&config, &format!("{SESSION_ID}.{}", "A".repeat(5_000))).is_none(),
        "an oversized cookie must be rejected"
    );
}

#[test]
fn accepts_old_key_and_reissues_with_newest_key() {
    for (before, (during, after)) in signed_and_encrypted_modes(&[1])
        .into_iter()
        .zip(signed_and_encrypted_modes(&[2, 1]).into_iter().zip(signed_and_encrypted_modes(&[2])))
    {
        let before = config_with_mode(before);
        let during = config_with_mode(during);
        let after = config_with_mode(after);
        let first = cookie_value(&before, &payload_with_token(b"t"));
        let parsed = parse_cookie_value(&during, &first).unwrap();
        assert!(parsed.uses_old_secret_key && parsed.payload == payload_with_token(b"t"));
        assert!(
            parse_cookie_value(&after, &first).is_none(),
            "a cookie that uses a removed key must be rejected"
        );
        let second = cookie_value(&during, &parsed.payload);
        assert!(!parse_cookie_value(&after, &second).unwrap().uses_old_secret_key);
    }
}

#[test]
fn rejects_cookie_from_another_mode() {
    let [signed, encrypted] = signed_and_encrypted_modes(&[1]).map(config_with_mode);
    let plain = CookieConfig::default();
    for (writer, reader) in
        [(&signed, &encrypted), (&encrypted, &signed), (&plain, &signed), (&plain, &encrypted)]
    {
        assert!(parse_cookie_value(reader, &cookie_value(writer, &payload_with_token(b""))).is_none());
    }
    assert!(!cookie_value(&encrypted, &payload_with_token(b"")).contains(SESSION_ID));
}

#[test]
fn finds_valid_cookie_among_malformed_and_forged_ones() {
    let [config, _] = signed_and_encrypted_modes(&[1]).map(config_with_mode);
    let signed = cookie_value(&config, &payload_with_token(b""));
    let mut headers = HeaderMap::new();
    headers.append(COOKIE, HeaderValue::from_bytes(b"\xff").unwrap());
    headers.append(COOKIE, HeaderValue::from_static("a=1; __Host-session=planted; ;;=;"));
    let line = [b"b=\xff\xfe; __Host-session=", signed.as_bytes()].concat();
    headers.append(COOKIE, HeaderValue::from_bytes(&line).unwrap());
    let cookies = read_session_cookies(&config, &headers);
    assert_eq!((cookies.len(), &cookies[0].payload), (1, &payload_with_token(b"")));
}

proptest! {
    #[test]
    fn any_header_is_read_without_a_panic(bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
        let Ok(header) = HeaderValue::from_bytes(&bytes) else { return Ok(()) };
        let headers = HeaderMap::from_iter([(COOKIE, header)]);
        for mode in signed_and_encrypted_modes(&[1]).into_iter().chain([CookieMode::Plain]) {
            prop_assert!(read_session_cookies(&config_with_mode(mode), &headers).is_empty());
        }
    }

    #[test]
    fn any_value_is_parsed_without_a_panic(value in ".{0,200}") {
        for mode in signed_and_encrypted_modes(&[1]).into_iter().chain([CookieMode::Plain]) {
            prop_assert!(parse_cookie_value(&config_with_mode(mode), &value).is_none());
        }
    }

    #[test]
    fn cookie_survives_round_trip(token in proptest::collection::vec(any::<u8>(), 0..=512)) {
        for mode in signed_and_encrypted_modes(&[1]).into_iter().chain([CookieMode::Plain]) {
            let config = config_with_mode(mode);
            let shown = parse_cookie_value(&config, &cookie_value(&config, &payload_with_token(&token))).unwrap();
            prop_assert!(shown.payload == payload_with_token(&token) && !shown.uses_old_secret_key);
        }
    }

    #[test]
    fn a_forged_cookie_is_never_accepted(at in 0_usize..1_000, flipped in 1_u8..128) {
        for config in signed_and_encrypted_modes(&[1]).map(config_with_mode) {
            let sealed = cookie_value(&config, &payload_with_token(b"token"));
            let mut forged = sealed.clone().into_bytes();
            let at = at % forged.len();
            forged[at] ^= flipped;
            let Ok(forged) = String::from_utf8(forged) else { continue };
            prop_assert!(parse_cookie_value(&config, &forged).is_none(), "byte {at}");
        }
    }
}
