use super::*;

const BASE64URL: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
const HEX_ID: &str = "9f86d081884c7d659a2feaa0c55ad015";

/// Generates a deterministic ID of 32 base64url characters.
fn generate_id(seed: u64) -> String {
    let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let next = |_| {
        state = (state ^ (state >> 29)).wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        char::from(BASE64URL[(state >> 58) as usize])
    };
    (0..32).map(next).collect()
}

fn record_keys(families: &mut KeyPrefixCounter, prefix: &str, keys: u64) {
    for number in 0..keys {
        families.record_created_key(format!("{prefix}{number:032}").as_bytes());
    }
}

#[test]
fn the_prefix_is_everything_before_the_id() {
    let prefixes = [
        "",
        "s:",
        "shop:login:",
        "_oauth2_proxy-",
        "authelia-session:",
        "session_",
        "starsessions.",
        "MY_APP_",
    ];
    for prefix in prefixes {
        for id in
            [HEX_ID, "abcdefab-3a0c-4f0b-9e0a-6d1c1c1c1c1c", "x7Q-k_ZpL0aa-9RtY_3mNw2B", "0123456789abcdef"]
        {
            assert_eq!(
                prefix_of_session_like_key(format!("{prefix}{id}").as_bytes()),
                Some(prefix),
                "{prefix}{id}"
            );
        }
    }
}

#[test]
fn locks_and_other_keys_belong_to_no_family() {
    let names = [
        String::new(),
        "session:user:42".to_owned(),
        "settings:default_color_of_the_page".to_owned(),
        format!("lock:{HEX_ID}"),
        format!("Redlock_{HEX_ID}"),
        format!("PHPREDIS_SESSION:{HEX_ID}_LOCK"),
        format!("_oauth2_proxy-{HEX_ID}.lock"),
        format!("spring:session:sessions:expires:{HEX_ID}"),
        format!("cart:{HEX_ID}:{HEX_ID}"),
        format!("line\nbreak:{HEX_ID}"),
        format!("{}{HEX_ID}", "long:".repeat(13)),
    ];
    for name in names {
        assert_eq!(prefix_of_session_like_key(name.as_bytes()), None, "{name}");
    }
}

#[test]
fn only_large_families_are_reported_largest_first() {
    let mut families = KeyPrefixCounter::default();
    record_keys(&mut families, "small:", KEY_COUNT_FOR_PREFIX_METRIC_MIN - 1);
    record_keys(&mut families, "large:", KEY_COUNT_FOR_PREFIX_METRIC_MIN);
    record_keys(&mut families, "vast:", 500);
    assert_eq!(families.most_common_prefixes(), [("vast:".to_owned(), 500), ("large:".to_owned(), 100)]);
}

#[test]
fn no_part_of_an_id_is_reported() {
    let mut families = KeyPrefixCounter::default();
    for seed in 0..50_000 {
        families.record_created_key(format!("app:{}", generate_id(seed)).as_bytes());
    }
    let largest = families.most_common_prefixes();
    assert!(matches!(&largest[..], [(prefix, 48_000..)] if prefix == "app:"), "{largest:?}");
}

#[test]
fn finds_large_family_among_many_small_ones_in_bounded_memory() {
    let mut families = KeyPrefixCounter::default();
    for tenant in 0..5000 {
        record_keys(&mut families, &format!("tenant:{tenant}:"), 1);
        record_keys(&mut families, "login:", 1);
        assert!(families.key_count_by_prefix.len() <= TRACKED_KEY_PREFIXES_MAX);
    }
    let largest = families.most_common_prefixes();
    assert!(matches!(&largest[..], [(prefix, 4800..=5000)] if prefix == "login:"), "{largest:?}");
}
