use sojourn_config::WriteAfterDeleteRule::{Always, IfSeenAbsent, Never};

use super::*;

const BASE64_ID_32: &str = "x7Q-k_ZpL0aa-9RtY_3mNw2BvC5dEf8G";
const BASE64_ID_43: &str = "x7Q-k_ZpL0aa-9RtY_3mNw2BvC5dEf8GhJ1kLm4nPq6";
const LOWERCASE_ID_26: &str = "1p2h9tq8f0aj5e7k3m4n6r8s0u";
const LOWERCASE_ID_32: &str = "1p2h9tq8f0aj5e7k3m4n6r8s0uv2c4d6";
const HEX_ID_32: &str = "9f86d081884c7d659a2feaa0c55ad015";
const MIXED_CASE_ID_40: &str = "SoM4aAyL4H0CdxyHXFtkY14O47D3PqUY9f4FtVgF";
const SHA1: &str = "da39a3ee5e6b4b0d3255bfef95601890afd80709";
const SHA256: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
const UUID: &str = "0b5b0a3e-3a0c-4f0b-9e0a-6d1c1c1c1c1c";
const EXPRESS_SESSION_JSON: &str =
    r#"{"cookie":{"originalMaxAge":null,"expires":null,"path":"/"},"user":"ada"}"#;

const SESSION_KEYS: [(&str, &str, WriteAfterDeleteRule); 27] = [
    ("sess:", BASE64_ID_32, Never),
    ("koa:sess:", BASE64_ID_32, Never),
    ("session:", BASE64_ID_43, Never),
    ("session:", BASE64_ID_32, Never),
    ("scs:session:", BASE64_ID_43, Never),
    ("AIOHTTP_SESSION_", HEX_ID_32, Never),
    (":1:django.contrib.sessions.cache", LOWERCASE_ID_32, Never),
    ("shop:2:django.contrib.sessions.cache", LOWERCASE_ID_32, Never),
    (":1:django.contrib.sessions.cached_db", LOWERCASE_ID_32, Never),
    ("spring:session:sessions:", UUID, Never),
    ("shop:session:sessions:", UUID, Never),
    ("shop:AuthSessionStore-", UUID, Never),
    ("2::", SHA256, Never),
    ("shop:session2::", SHA256, Never),
    ("shop:_session_id:2::", SHA256, Never),
    ("PHPREDIS_SESSION:", LOWERCASE_ID_26, IfSeenAbsent),
    ("PHPREDIS_SESSION:", "00000000000000000000000007", IfSeenAbsent),
    ("PHPREDIS_SESSION:", "Ab,3-x9QAb,3-x9QAb,3-x9Q", IfSeenAbsent),
    ("sf_s", HEX_ID_32, IfSeenAbsent),
    ("sess_", LOWERCASE_ID_26, IfSeenAbsent),
    ("wiki:MWSession:", LOWERCASE_ID_32, IfSeenAbsent),
    ("shop_database_shop_cache:", MIXED_CASE_ID_40, IfSeenAbsent),
    ("shop_database_shop_cache_", MIXED_CASE_ID_40, IfSeenAbsent),
    ("shop_database_shop_cache_:", MIXED_CASE_ID_40, IfSeenAbsent),
    ("shop-database-shop-cache-", MIXED_CASE_ID_40, IfSeenAbsent),
    ("shop_database_", MIXED_CASE_ID_40, IfSeenAbsent),
    ("shop-database-", MIXED_CASE_ID_40, IfSeenAbsent),
];

const CIPHERTEXT: &[u8] = b"\x9f\x03\xe1 not UTF-8";

fn string(value: &(impl AsRef<[u8]> + ?Sized)) -> KeyContent<'_> {
    KeyContent::String(value.as_ref().into())
}

fn hash<'a>(fields: &[&'a str]) -> KeyContent<'a> {
    KeyContent::Hash(fields.iter().map(|field| (field.as_bytes().into(), b"1".into())).collect())
}

fn builtin_rule_for(name: &str, content: &KeyContent<'_>) -> WriteAfterDeleteRule {
    let rules = KeyPrefixRules::new(&[]);
    let rule = rules.logout_rule(name.as_bytes(), content);
    assert_eq!(rules.tracks_reads(name.as_bytes(), content), rule == IfSeenAbsent, "{name}");
    assert!(rule == Always || rules.may_have_logout_rule(name.as_bytes()), "{name}");
    rule
}

/// Returns the rule for content that no library's signature matches, in the type that suits the name.
fn builtin_rule(name: &str) -> WriteAfterDeleteRule {
    let content = if name.contains(":sessions:") { hash(&["other"]) } else { string(CIPHERTEXT) };
    builtin_rule_for(name, &content)
}

fn builtin_rule_for_value(name: &str, value: &str) -> WriteAfterDeleteRule {
    builtin_rule_for(name, &string(value))
}

fn prefix_config(starts_with: &str) -> RedisKeyPrefixConfig {
    RedisKeyPrefixConfig { starts_with: starts_with.to_owned(), ..RedisKeyPrefixConfig::default() }
}

#[test]
fn session_keys_get_the_rule_of_their_library() {
    for (prefix, id, expected) in SESSION_KEYS {
        assert_eq!(builtin_rule(&format!("{prefix}{id}")), expected, "{prefix}{id}");
    }
}

#[test]
fn library_prefix_without_valid_id_has_no_rule() {
    for (prefix, id, _) in SESSION_KEYS {
        let rests = ["", "42", "123", "user:42", "otp:7"].map(str::to_owned);
        let derived = [".lock", "_LOCK", ":cart"].map(|suffix| format!("{id}{suffix}"));
        for rest in rests.into_iter().chain(derived).chain([format!("expires:{id}")]) {
            assert_eq!(builtin_rule(&format!("{prefix}{rest}")), Always, "{prefix}{rest}");
        }
    }
}

#[test]
fn lookalike_keys_and_id_reusing_libraries_have_no_rule() {
    let keys = [
        ("", UUID),
        ("", MIXED_CASE_ID_40),
        ("shop_cache:", MIXED_CASE_ID_40),
        ("shop_database_shop_cache:", SHA1),
        ("shop_database_", SHA1),
        ("assets:v2::", SHA256),
        ("session:", UUID),
        ("_oauth2_proxy-", HEX_ID_32),
        ("authelia-session:", LOWERCASE_ID_32),
        ("starsessions.", HEX_ID_32),
        ("session_", MIXED_CASE_ID_40),
    ];
    for (prefix, id) in keys {
        assert_eq!(builtin_rule(&format!("{prefix}{id}")), Always, "{prefix}{id}");
    }
}

#[test]
fn a_signature_identifies_a_session_under_any_prefix() {
    let better_auth =
        format!(r#"{{"session":{{"userId":"7","token":"{LOWERCASE_ID_32}"}},"user":{{"id":"7"}}}}"#);
    let sessions = [
        (BASE64_ID_32, EXPRESS_SESSION_JSON),
        ("x7Q+k/ZpL0aa+9RtY/3mNw==", EXPRESS_SESSION_JSON),
        (UUID, r#"{"cookie":{"expires":null,"originalMaxAge":600000}}"#),
        (UUID, r#"{"user":"ada","_expire":1700000000000,"_maxAge":86400000}"#),
        (UUID, r#"{"user":"ada","_session":true}"#),
        (LOWERCASE_ID_32, &better_auth),
    ];
    for (id, value) in sessions {
        assert_eq!(builtin_rule_for_value(id, value), Never, "{value}");
        assert_eq!(builtin_rule_for_value(&format!("shop:{id}"), value), Never, "{value}");
        for name in ["sess:123", "session:user:42", &format!("shop:{id}.lock")] {
            assert_eq!(builtin_rule_for_value(name, value), Always, "{name} {value}");
        }
    }
    let others = [
        "",
        "{",
        r#"{"cookie":{"flavor":"oat"},"originalMaxAge":1}"#,
        r#"{"backup":{"cookie":{"originalMaxAge":1}}}"#,
        r#"{"user":"ada","_maxAge":1}"#,
        &better_auth,
    ];
    for value in others {
        assert_eq!(builtin_rule_for_value(&format!("shop:{HEX_ID_32}"), value), Always, "{value}");
    }
}

#[test]
fn content_identifies_a_library_under_any_prefix_and_under_that_of_another() {
    let laravel = r#"a:2:{s:6:"_token";s:1:"t";s:6:"_flash";a:0:{}}"#;
    let cached_laravel = format!(r#"s:{}:"{laravel}";"#, laravel.len());
    let sessions: [(&str, &[u8], WriteAfterDeleteRule); 14] = [
        (MIXED_CASE_ID_40, laravel.as_bytes(), IfSeenAbsent),
        (MIXED_CASE_ID_40, cached_laravel.as_bytes(), IfSeenAbsent),
        (MIXED_CASE_ID_40, br#"{"_token":"t","_flash":{"old":[],"new":[]}}"#, IfSeenAbsent),
        (MIXED_CASE_ID_40, br#"s:12:"eyJpdiI6IkE9";"#, IfSeenAbsent),
        (LOWERCASE_ID_32, br#"user|s:3:"ada";"#, IfSeenAbsent),
        (LOWERCASE_ID_26, b"_sf2_attributes|a:0:{}_sf2_meta|a:0:{}", IfSeenAbsent),
        (BASE64_ID_43, b"\x81\xaa_permanent\xc3", Never),
        (BASE64_ID_43, br#"{"_fresh":true,"_user_id":"7"}"#, Never),
        (BASE64_ID_32, b"!\x80\x02}q\x00X\x06\x00\x00\x00_freshq\x01\x88s.", Never),
        (LOWERCASE_ID_32, br#"{"_auth_user_id":"7","_auth_user_backend":"b"}"#, Never),
        (HEX_ID_32, br#"{"created": 1700000000, "session": {}}"#, Never),
        (UUID, b"\x81\xaa_permanent\xc3", Always),
        (HEX_ID_32, b"\x81\xaa_permanent\xc3", Always),
        (HEX_ID_32, br#"{"user": 7, "__metadata__": {"created": 1, "last_access": 2}}"#, Always),
    ];
    for (id, value, expected) in sessions {
        for prefix in ["", "shop:", "sess:", "session:", "shop:sessions:"] {
            let rule = builtin_rule_for(&format!("{prefix}{id}"), &string(value));
            assert_eq!(rule, expected, "{prefix}{id} {}", value.escape_ascii());
        }
    }
    for fields in [&["lastAccessedTime"][..], &["sessionAttr:cart"], &["maxInactiveInterval", "extra"]] {
        for id in [UUID, BASE64_ID_32] {
            assert_eq!(builtin_rule_for(&format!("shop:sessions:{id}"), &hash(fields)), Never, "{fields:?}");
        }
    }
}

#[test]
fn a_type_or_content_that_the_library_never_writes_contradicts_its_name() {
    let set = KeyContent::Set(["member".into()].into());
    let sorted_set = KeyContent::SortedSet([("member".into(), 1.0)].into());
    for (prefix, id, _) in SESSION_KEYS {
        let name = format!("{prefix}{id}");
        assert_eq!([&set, &sorted_set].map(|it| builtin_rule_for(&name, it)), [Always; 2], "{name}");
    }
    let others = [
        ("user:sessions:", UUID, hash(&["laptop", "lastAccessedTime"])),
        ("user:sessions:", UUID, string(CIPHERTEXT)),
        ("sess:", BASE64_ID_32, hash(&["user"])),
        ("sess_", HEX_ID_32, hash(&["user"])),
        ("sess_", HEX_ID_32, string("{}")),
        ("session:", HEX_ID_32, string(CIPHERTEXT)),
        ("session:", BASE64_ID_43, string("42")),
        ("session:", BASE64_ID_43, string(r#"{"messages": []}"#)),
        ("shop_database_", MIXED_CASE_ID_40, string("1")),
        ("shop_database_", MIXED_CASE_ID_40, string(r#"a:1:{s:4:"file";i:1;}"#)),
    ];
    for (prefix, id, content) in others {
        assert_eq!(builtin_rule_for(&format!("{prefix}{id}"), &content), Always, "{prefix}{id} {content:?}");
    }
}

#[test]
fn configured_logout_rule_overrides_builtin_detection() {
    let rules = KeyPrefixRules::new(&[
        RedisKeyPrefixConfig { after_delete: Some(Always), ..prefix_config("sess:") },
        RedisKeyPrefixConfig { after_delete: Some(Never), ..prefix_config("s") },
    ]);
    let name = format!("sess:{BASE64_ID_32}");
    assert_eq!(rules.logout_rule(name.as_bytes(), &string(CIPHERTEXT)), Always);
    assert_eq!(rules.logout_rule(name.as_bytes(), &string(EXPRESS_SESSION_JSON)), Always);
    assert_eq!(rules.logout_rule(b"s:1", &hash(&["field"])), Never);
    assert!(rules.configured_logout_rule(name.as_bytes()).is_some());
    assert!(rules.configured_logout_rule(b"cart:1").is_none());
}

#[test]
fn resolves_each_setting_independently() {
    let rules = KeyPrefixRules::new(&[
        RedisKeyPrefixConfig { listed: true, ..prefix_config("") },
        RedisKeyPrefixConfig {
            json: Some(false),
            principal: Some(String::new()),
            ..prefix_config("sess:guest:")
        },
        RedisKeyPrefixConfig {
            json: Some(true),
            principal: Some("user.id\naccount".to_owned()),
            ..prefix_config("sess:")
        },
    ]);
    let name = format!("sess:{BASE64_ID_32}");
    assert_eq!(rules.logout_rule(name.as_bytes(), &string(CIPHERTEXT)), Never);
    assert!(rules.should_store_key_name(name.as_bytes()));
    assert!(rules.merges_json_members(name.as_bytes()));
    assert_eq!(rules.user_paths(name.as_bytes(), &string("")), [&["user", "id"][..], &["account"]]);
    assert!(!rules.merges_json_members(b"sess:guest:1"));
    assert!(rules.user_paths(b"sess:guest:1", &string("")).is_empty());
    assert!(!KeyPrefixRules::new(&[]).merges_json_members(name.as_bytes()));
}

#[test]
fn finds_principal_path_by_key_format_signature_or_default_prefix() {
    let rules = KeyPrefixRules::new(&[]);
    let field = |name: &str, value: Option<&str>| {
        let content = value.map_or_else(|| hash(&["lastAccessedTime"]), string);
        let paths = rules.user_paths(name.as_bytes(), &content);
        paths.iter().map(|path| path[0].as_str()).find(|field| !field.ends_with("INDEX_NAME"))
    };
    assert_eq!(field("sess:1", Some("{}")), Some("passport"));
    assert_eq!(field(&format!("shop:{BASE64_ID_32}"), Some(EXPRESS_SESSION_JSON)), Some("passport"));
    assert_eq!(field(&format!("shop:{BASE64_ID_32}"), Some("{}")), None);
    assert_eq!(
        field(&format!("shop:1:django.contrib.sessions.cache{LOWERCASE_ID_32}"), Some("")),
        Some("_auth_user_id")
    );
    assert_eq!(field(&format!("shop:sessions:{UUID}"), None), Some("sessionAttr:SPRING_SECURITY_CONTEXT"));
}

#[test]
fn a_backslash_escapes_a_dot_in_a_path() {
    assert_eq!(split_dotted_path(r"warden\.user\.admin\.key.id"), ["warden.user.admin.key", "id"]);
    assert_eq!(split_dotted_path(r"App\User..id"), [r"App\User", "id"]);
}

#[test]
fn a_prefix_is_fully_listed_only_if_no_earlier_prefix_opts_out() {
    let rules = KeyPrefixRules::new(&[
        prefix_config("sess:admin:"),
        RedisKeyPrefixConfig { listed: true, ..prefix_config("sess:") },
    ]);
    assert!(rules.stores_all_key_names_with_prefix(b"sess:user:"));
    assert!(!rules.stores_all_key_names_with_prefix(b"sess:"));
    assert!(!rules.stores_all_key_names_with_prefix(b"sess:admin:"));
    assert!(!rules.should_store_key_name(b"sess:admin:1"));
    assert!(!rules.stores_all_key_names_with_prefix(b"sess"));
    assert!(!rules.stores_all_key_names_with_prefix(b""));
    assert!(!rules.should_store_key_name(b"cart:1"));
}
