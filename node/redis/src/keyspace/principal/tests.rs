//! Tests for extracting the user name from Django and Spring sessions.

use proptest::prelude::*;
use sojourn_service::service::keys::STRING_VALUE_ATTRIBUTE;

use super::*;
use crate::rules::KeyPrefixRules;

/// A key name, and the attribute in which the session library stores the user.
type SessionLocation = (&'static str, &'static str);

const EXPRESS: SessionLocation = ("sess:1", STRING_VALUE_ATTRIBUTE);
const DJANGO: SessionLocation =
    (":1:django.contrib.sessions.cache0123456789abcdefghijklmnopqrstuv", STRING_VALUE_ATTRIBUTE);
const SPRING: SessionLocation =
    ("spring:session:sessions:0b5b0a3e-3a0c-4f0b-9e0a-6d1c1c1c1c1c", "sessionAttr:SPRING_SECURITY_CONTEXT");
const SPRING_CUSTOM_NAMESPACE: SessionLocation =
    ("shop:sessions:0b5b0a3e-3a0c-4f0b-9e0a-6d1c1c1c1c1c", SPRING.1);

const SAMPLES: [(SessionLocation, &[u8], &str); 15] = [
    (EXPRESS, br#"{"user":"bob","passport":{"user":"ada"}}"#, "ada"),
    (EXPRESS, br#"{"userId":7}"#, "7"),
    (EXPRESS, br#"{"user":{"username":"ada","id":7}}"#, "7"),
    (EXPRESS, br#"{"user":"ada"}"#, "ada"),
    (EXPRESS, br#"{"user":{"name":"Ada"}}"#, ""),
    (DJANGO, include_bytes!("samples/django-2.pickle"), "42"),
    (DJANGO, include_bytes!("samples/django-5.pickle"), "42"),
    (DJANGO, b"\x80\x05}\x94.", ""),
    (DJANGO, br#"{"_auth_user_id": "42"}"#, "42"),
    (SPRING, include_bytes!("samples/user.ser"), "ädå😀"),
    (SPRING_CUSTOM_NAMESPACE, include_bytes!("samples/oauth.ser"), "4711"),
    (SPRING, br#"{"authentication":{"principal":{"username":"ada"}}}"#, "ada"),
    (SPRING, include_bytes!("samples/saml.ser"), "ada@example.com"),
    (SPRING, br#"{"authentication":{"principal":{"name":"ada","sessionIndexes":[]}}}"#, "ada"),
    (SPRING, br#"{"authentication":{"principal":{"name":"Ada","id":7}}}"#, ""),
];

fn extract_user((key, attribute): SessionLocation, value: &[u8]) -> Option<String> {
    let rules = KeyPrefixRules::new(&[]);
    let is_string = attribute == STRING_VALUE_ATTRIBUTE;
    let paths = rules.paths_to_username_field(key.as_bytes(), is_string.then_some(value));
    if is_string {
        return extract_principal_from_value(value, paths);
    }
    extract_principal_from_hash_field(value, paths.first()?.strip_prefix(&[attribute.to_owned()])?)
}

#[test]
fn extracts_user_and_rejects_truncated_values() {
    for (location, value, name) in SAMPLES {
        assert_eq!(extract_user(location, value).as_deref(), Some(name));
        assert!((1..value.len()).all(|bytes| extract_user(location, &value[..bytes]).is_none()), "{name}");
    }
    assert_eq!(
        extract_user(SPRING, b"").as_deref(),
        Some(""),
        "a removed attribute must yield an empty user"
    );
}

#[test]
fn deep_nesting_does_not_overflow_stack() {
    assert_eq!(extract_user(SPRING, &[java::STREAM_HEADER, &[0x73; 500_000]].concat()), None);
    assert_eq!(
        extract_user(DJANGO, &[&b"\x80\x05N"[..], &[0x85; 500_000], b"."].concat()).as_deref(),
        Some("")
    );
}

proptest! {
    #[test]
    fn fuzz_corrupt_values_never_panic(
        (place, value, _) in prop::sample::select(SAMPLES.to_vec()),
        edits in prop::collection::vec(any::<(prop::sample::Index, u8)>(), 1..6),
    ) {
        let mut value = value.to_vec();
        edits.iter().for_each(|(at, byte)| *at.get_mut(&mut value) = *byte);
        prop_assert!(extract_user(place, &value).is_none_or(|name| name.len() <= value.len()));
    }
}
