//! Tests for extracting the user name from the sessions of each library.

use proptest::prelude::*;
use sojourn_config::RedisKeyPrefixConfig;
use sojourn_service::service::keys::STRING_VALUE_ATTRIBUTE;

use super::*;
use crate::keyspace::{KeyContent, read_user};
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
const FLASK: SessionLocation =
    ("session:x7Q-k_ZpL0aa-9RtY_3mNw2BvC5dEf8GhJ1kLm4nPq6", STRING_VALUE_ATTRIBUTE);
const LARAVEL: SessionLocation =
    ("shop_database_SoM4aAyL4H0CdxyHXFtkY14O47D3PqUY9f4FtVgF", STRING_VALUE_ATTRIBUTE);
const DEVISE: SessionLocation =
    ("2::e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855", STRING_VALUE_ATTRIBUTE);
const SYMFONY: SessionLocation = ("sf_s0123456789abcdef0123456789abcdef", STRING_VALUE_ATTRIBUTE);
/// A key with `principal = "userID"`.
const CONFIGURED: SessionLocation = ("configured:", STRING_VALUE_ATTRIBUTE);

const UUID: &str = "fb5b0a3e-3a0c-4f0b-9e0a-6d1c1c1c1c1c";
const UNREADABLE: &str = "(unreadable)";
const AMBIGUOUS: &str = "(ambiguous)";
const OIDC_JSON: &str = include_str!("samples/oidc.json");
const OIDC_WRAPPER: &[u8] = include_bytes!("samples/oidc-wrapper.ser");

/// An empty name means that nobody is logged in.
const SAMPLES: &[(SessionLocation, &[u8], &str)] = &[
    (FLASK, include_bytes!("samples/flask.msgpack"), "42"),
    (FLASK, b"\x82\xa6_fresh\xc3\xa8_user_id\xcf\xff\xff\xff\xff\xff\xff\xff\xff", "18446744073709551615"),
    (FLASK, b"\x81\xa8_user_id\xc0", ""),
    (FLASK, b"!\x80\x05}\x8c\x08_user_id\x8c\x03adas.", "ada"),
    (LARAVEL, include_bytes!("samples/laravel.serialized"), "42"),
    (LARAVEL, br#"s:56:"{"login_web_59ba36addc2b2f9401580f014c7f58ea4e30989d":7}";"#, "7"),
    (DEVISE, include_bytes!("samples/devise.marshal"), "ada"),
    (DEVISE, br#"{"warden.user.user.key":[[7],"salt"]}"#, "7"),
    (DEVISE, br#"{"warden.user.user.key":[[1,7],"salt"]}"#, UNREADABLE),
    (DEVISE, br#"{"warden.user.user.key":["User",7]}"#, UNREADABLE),
    (DEVISE, br#"{"warden.user.admin.key":[[7],"salt"]}"#, UNREADABLE),
    (CONFIGURED, include_bytes!("samples/scs.gob"), "42"),
    (CONFIGURED, include_bytes!("samples/gorilla.gob"), "0b5b0a3e-3a0c-4f0b-9e0a-6d1c1c1c1c1c"),
    (CONFIGURED, b"\x04\x08{\x06:\x0buserIDi\xfe\xd4\xfe", "-300"),
    // A hash that contains itself.
    (CONFIGURED, b"\x04\x08{\x06:\x0buserID@\x00", UNREADABLE),
    (CONFIGURED, br#"a:3:{i:0;E:3:"A:B";i:1;C:1:"A":2:{};}s:6:"userID";s:3:"ada";}"#, "ada"),
    (EXPRESS, br#"{"passport":{"user":{"id":7,"username":"ada"}}}"#, "ada"),
    (EXPRESS, br#"{"user":{"email":"ada@example.com","id":null,"_id":"","sub":"7"}}"#, "7"),
    (EXPRESS, br#"{"user":"bob","passport":{"user":"ada"}}"#, "ada"),
    (EXPRESS, br#"{"userId":7}"#, "7"),
    (EXPRESS, br#"{"user":{"username":"ada","id":7}}"#, "7"),
    (EXPRESS, br#"{"user":"ada"}"#, "ada"),
    (EXPRESS, br#"{"user":{"name":"Ada"}}"#, UNREADABLE),
    (DJANGO, include_bytes!("samples/django-2.pickle"), "42"),
    (DJANGO, include_bytes!("samples/django-5.pickle"), "42"),
    (DJANGO, b"\x80\x05}\x94.", ""),
    (DJANGO, br#"{"_auth_user_id": "42"}"#, "42"),
    (SPRING, include_bytes!("samples/user.ser"), "ädå😀"),
    (SPRING_CUSTOM_NAMESPACE, include_bytes!("samples/oauth.ser"), "-7"),
    (SPRING, br#"{"authentication":{"principal":{"username":"ada"}}}"#, "ada"),
    (SPRING, include_bytes!("samples/saml.ser"), "ädå😀"),
    (SPRING, br#"{"authentication":{"principal":{"name":"ada","sessionIndexes":[]}}}"#, "ada"),
    (SPRING, br#"{"authentication":{"principal":{"name":"Ada","id":7}}}"#, UNREADABLE),
    (SPRING, br#"{"authentication":{"principal":{"username":"ada","userId":"a1"}}}"#, AMBIGUOUS),
    (SPRING, br#"{"authentication":{"principal":{"username":"ada","last_login_ip":"::1"}}}"#, "ada"),
    (SPRING, br#"{"authentication":{"principal":null}}"#, UNREADABLE),
    (SPRING, br#"{"authentication":null}"#, ""),
    (SPRING, include_bytes!("samples/entity.ser"), AMBIGUOUS),
    (SPRING, OIDC_WRAPPER, AMBIGUOUS),
    (SPRING, OIDC_JSON.as_bytes(), "subject"),
    (SYMFONY, include_bytes!("samples/symfony.session"), UUID),
    (SYMFONY, br#"_sf2_meta|N;_sf2_attributes|a:1:{s:23:"_security.last_username";s:3:"ada";}"#, ""),
    (SYMFONY, br#"_sf2_meta|N;_sf2_attributes|a:1:{s:15:"_security_admin";s:1:"O";}"#, UNREADABLE),
    (CONFIGURED, include_bytes!("samples/object-id.pickle"), "05f1c0ffee0123456789abcd"),
    (CONFIGURED, include_bytes!("samples/uuid.pickle"), UUID),
    (CONFIGURED, include_bytes!("samples/pgtype.gob"), UUID),
    (CONFIGURED, br#"a:2:{i:0;s:3:"ada";s:6:"userID";R:2;}"#, "ada"),
    // The reference is to a value inside the opaque object.
    (CONFIGURED, br#"a:3:{i:0;C:1:"A":4:{i:7;}i:1;s:3:"bob";s:6:"userID";R:3;}"#, UNREADABLE),
    (CONFIGURED, br#"{"userID":false}"#, ""),
    (CONFIGURED, br#"{"userID":true}"#, UNREADABLE),
];

fn extract_user((key, attribute): SessionLocation, value: &[u8]) -> String {
    let rules = KeyPrefixRules::new(&[RedisKeyPrefixConfig {
        starts_with: CONFIGURED.0.to_owned(),
        principal: Some("userID".to_owned()),
        ..RedisKeyPrefixConfig::default()
    }]);
    let content = match attribute {
        STRING_VALUE_ATTRIBUTE => KeyContent::String(value.into()),
        field => KeyContent::Hash([(field.as_bytes().into(), value.into())].into()),
    };
    match read_user(&rules, key.as_bytes(), &content) {
        StoredUser::Anonymous => String::new(),
        StoredUser::Unreadable => UNREADABLE.to_owned(),
        StoredUser::Ambiguous => AMBIGUOUS.to_owned(),
        StoredUser::Named(name) | StoredUser::Inferred(name) => name,
    }
}

#[test]
fn extracts_user_and_rejects_truncated_values() {
    for &(location, value, name) in SAMPLES {
        assert_eq!(extract_user(location, value), name, "{}", value.escape_ascii());
        for length in 1..value.len() {
            let user = extract_user(location, &value[..length]);
            // PHP's session format can end after any variable.
            let is_shorter_session = location == SYMFONY && ["", name].contains(&user.as_str());
            assert!(user == UNREADABLE || is_shorter_session, "{name}: {length}");
        }
    }
    assert_eq!(extract_user(SPRING, b""), "", "a removed attribute must yield an empty user");
}

#[test]
fn deep_nesting_does_not_overflow_stack() {
    // The gob defines `type T []T`, and starts a value of it.
    let gob = b"\x09\x7f\x02\x02\xff\x80\x00\x00\x7f\xff\x80\x00";
    assert!(gob::parse(&[&gob[..], b"\x01\x00"].concat()).is_some());
    let formats: [(&[u8], &[u8]); 8] = [
        (b"", b"\x81"),
        (b"", b"a:1:{i:0;"),
        (b"", b"{\"a\":["),
        (b"a|", b"O:1:\"A\":1:{i:0;"),
        (marshal::HEADER, b"[\x06"),
        (marshal::HEADER, b"I"),
        (java::STREAM_HEADER, b"\x73"),
        (gob, b"\x01"),
    ];
    for (header, level) in formats {
        assert_eq!(extract_user(CONFIGURED, &[header, &level.repeat(200_000)].concat()), UNREADABLE);
    }
    let tuples = [&b"\x80\x05}\x8c\x01aN"[..], &[0x85; 500_000], b"s."].concat();
    assert_eq!(extract_user(DJANGO, &tuples), "");
}

#[test]
fn a_cyclic_symfony_token_is_unreadable() {
    let session = br#"_sf2_meta|N;_sf2_attributes|a:1:{s:14:"_security_main";s:20:"O:1:"A":1:{i:0;r:1;}";}"#;
    assert!(php::parse_session(session).is_some());
    assert_eq!(extract_user(SYMFONY, session), UNREADABLE);
}

#[test]
fn a_memoized_pickle_state_is_not_copied() {
    // One state of 1,000 entries, which 1,000 objects receive.
    let state = [&b"\x80\x02}q\x00("[..], &b"NN".repeat(1_000), b"u"].concat();
    let pickled = [state, b"NNRh\x00b".repeat(1_000), b".".to_vec()].concat();
    let (document, _) = pickle::parse(&pickled).unwrap();
    assert_eq!(document.values().map(|value| value.fields().len()).sum::<usize>(), 1_000);
}

#[test]
fn limits_the_number_of_values() {
    let nulls =
        |count: u32| [b"\x81\xa0\xdd", &count.to_be_bytes()[..], &vec![0xc0; count as usize]].concat();
    assert_eq!(extract_user(FLASK, &nulls(524_285)), "");
    assert_eq!(extract_user(FLASK, &nulls(524_286)), UNREADABLE);
}

#[test]
fn limits_the_fields_of_a_custom_principal() {
    let user = |count: usize| {
        let fields = r#""a":1,"#.repeat(count - 1);
        let context = format!(r#"{{"authentication":{{"principal":{{{fields}"username":"ada"}}}}}}"#);
        extract_user(SPRING, context.as_bytes())
    };
    assert_eq!([user(1_024), user(1_025)], ["ada", AMBIGUOUS]);
}

#[test]
fn an_empty_field_of_a_logged_in_user_is_unreadable() {
    let path = ["authentication", "principal", "email"].map(String::from);
    let context = br#"{"authentication":{"principal":{"username":"ada","email":null}}}"#;
    assert_eq!(read_user_from_value(context, &[path]), StoredUser::Unreadable);
}

#[test]
fn fibers_conventions_must_agree() {
    let paths = FIBER_USER_PATHS.map(|path| path.iter().map(ToString::to_string).collect::<Vec<_>>());
    let user = |session: &str| read_user_from_value(session.as_bytes(), &paths);
    assert_eq!(user(r#"{"uid":"7","user":{"ID":7}}"#), StoredUser::Named("7".to_owned()));
    assert_eq!(user(r#"{"user_id":7,"user":"ada"}"#), StoredUser::Ambiguous);
    assert_eq!(user(r#"{"name":"ada"}"#), StoredUser::Unreadable);
}

#[test]
fn reads_the_claims_of_the_id_token() {
    let claims = OidcClaims {
        issuer: Some("https://id.example:8443/realms/shop".to_owned()),
        subject: Some("subject".to_owned()),
        session_id: Some("session".to_owned()),
    };
    assert_eq!(read_oidc_claims(OIDC_WRAPPER).as_ref(), Some(&claims));
    assert_eq!(read_oidc_claims(include_bytes!("samples/oauth.ser")), None);
    // The first copy of the token is in the principal's authorities.
    let refreshed = OIDC_JSON.replacen(r#""sid":"session""#, r#""sid":"previous""#, 1);
    assert_eq!(read_oidc_claims(refreshed.as_bytes()).as_ref(), Some(&claims));
    let wrap = |context: &str| format!(r#"{{"wrapped":{context}}}"#);
    assert_eq!(read_oidc_claims(wrap(OIDC_JSON).as_bytes()), Some(claims));
    assert_eq!(read_oidc_claims(wrap(&refreshed).as_bytes()), None);
}

proptest! {
    #[test]
    fn fuzz_spliced_values_never_panic(
        (place, value, _) in prop::sample::select(SAMPLES),
        [end, restart] in any::<[prop::sample::Index; 2]>(),
        inserted in prop::collection::vec(any::<u8>(), 0..12),
    ) {
        let value = [&value[..end.index(value.len())], &inserted, &value[restart.index(value.len())..]].concat();
        extract_user(place, &value);
        read_oidc_claims(&value);
    }

    #[test]
    fn fuzz_corrupt_values_never_panic(
        (place, value, _) in prop::sample::select(SAMPLES.to_vec()),
        edits in prop::collection::vec(any::<(prop::sample::Index, u8)>(), 1..6),
    ) {
        let mut value = value.to_vec();
        edits.iter().for_each(|(at, byte)| *at.get_mut(&mut value) = *byte);
        // A byte of a binary ID takes up to three characters.
        prop_assert!(extract_user(place, &value).len() <= 3 * value.len());
        read_oidc_claims(&value);
    }

    #[test]
    fn fuzz_json_names_match_serde_json(name in "(?s).+", before in "(?s).*", number: i64, is_pretty: bool) {
        let session = serde_json::json!({ "a": [before, number, 1.5, {}, [], true], "userID": name, "z": null });
        let text = if is_pretty { format!("{session:#}") } else { session.to_string() };
        prop_assert_eq!(extract_user(CONFIGURED, text.as_bytes()), name);
    }

    #[test]
    fn fuzz_pickled_integers_keep_their_value(number: i128, shift in 0..128_u32) {
        let number: i128 = number >> shift;
        let pickled = [&b"\x80\x05}\x8c\x06userID\x8a\x10"[..], &number.to_le_bytes(), b"s."].concat();
        prop_assert_eq!(extract_user(CONFIGURED, &pickled), number.to_string());
    }
}

#[test]
fn user_input_elsewhere_in_json_does_not_hide_the_user() {
    let nested = format!(r#""q":{}{}"#, "[".repeat(500), "]".repeat(500));
    for input in [r#""q":"hi\ud83d""#, r#""\ud83d":1"#, &nested] {
        let session = format!(r#"{{{input},"user":{{{input},"id":7}}}}"#);
        let user =
            read_user_from_value(session.as_bytes(), &[["user", "id"].map(String::from)]).into_principal();
        assert_eq!(user.as_deref(), Some("7"), "{input}");
    }
}
