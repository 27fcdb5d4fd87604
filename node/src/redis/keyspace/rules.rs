//! PURE. How session libraries use their keys, told by how the keys begin.

use std::sync::{Arc, LazyLock};

use crate::config::{AfterDelete, PrefixConfig};

/// What holds for the keys of one library.
#[derive(Clone, Debug, Default, PartialEq)]
pub(in crate::redis) struct Rule {
    /// Whether content comes back that is written after the end.
    pub(super) after_delete: AfterDelete,
    /// Values are JSON objects, and each of their members is an attribute.
    pub(super) is_json: bool,
    /// The field, and the path below it, that names the user; empty: none.
    pub(super) principal: Arc<[String]>,
    /// The sessions keep the names of their keys.
    pub(super) is_listed: bool,
}

/// How the keys of libraries begin that are known; the first one that fits counts.
const KNOWN: [(&str, AfterDelete); 10] = [
    // These make a new id once a session is over, so that what they write afterwards comes from a request that was
    // under way: connect-redis, Flask-Session, Django, scs, Spring Session.
    (EXPRESS, AfterDelete::Never),
    ("session:", AfterDelete::Never),
    (DJANGO, AfterDelete::Never),
    ("scs:session:", AfterDelete::Never),
    // Not sessions: Spring's indexed repository writes them again.
    ("spring:session:sessions:expires:", AfterDelete::Always),
    (SPRING, AfterDelete::Never),
    // These go on with the id of the browser's cookie: PHP, Symfony, starsessions, gorilla and gin.
    ("PHPREDIS_SESSION:", AfterDelete::IfSeenAbsent),
    ("sf_s", AfterDelete::IfSeenAbsent),
    ("starsessions.", AfterDelete::IfSeenAbsent),
    ("session_", AfterDelete::IfSeenAbsent),
];
const EXPRESS: &str = "sess:";
const DJANGO: &str = ":1:django.contrib.sessions.";
const SPRING: &str = "spring:session:sessions:";

/// How keys begin, and what holds for them.
pub(super) struct Rules(Vec<(String, Rule)>);

impl Rules {
    /// Those that are known, as far as the configuration says nothing else.
    pub(super) fn new(configured: &[PrefixConfig]) -> Self {
        let known = known();
        let own = configured.iter().map(|prefix| {
            let mut rule = find(&known, prefix.starts_with.as_bytes()).clone();
            rule.after_delete = prefix.after_delete.unwrap_or(rule.after_delete);
            rule.is_json = prefix.json.unwrap_or(rule.is_json);
            rule.is_listed = prefix.listed;
            if let Some(principal) = &prefix.principal {
                let path = principal.split('.').filter(|part| !part.is_empty());
                rule.principal = path.map(str::to_owned).collect();
            }
            (prefix.starts_with.clone(), rule)
        });
        Self(own.collect::<Vec<_>>().into_iter().chain(known).collect())
    }

    pub(super) fn of(&self, name: &[u8]) -> &Rule {
        find(&self.0, name)
    }
}

fn known() -> Vec<(String, Rule)> {
    let rule = |(prefix, after_delete): (&str, AfterDelete)| {
        let (is_json, principal) = (prefix == EXPRESS, principal_path(prefix));
        (prefix.to_owned(), Rule { after_delete, is_json, principal, is_listed: false })
    };
    KNOWN.into_iter().map(rule).collect()
}

/// Where Passport, Django and Spring Security keep the user whom they have logged in.
fn principal_path(prefix: &str) -> Arc<[String]> {
    let path: &[&str] = match prefix {
        EXPRESS => &["passport", "user"],
        DJANGO => &["_auth_user_id"],
        SPRING => &["sessionAttr:SPRING_SECURITY_CONTEXT", "authentication", "principal"],
        _ => &[],
    };
    path.iter().map(|part| (*part).to_owned()).collect()
}

/// The first rule that fits.
fn find<'r>(rules: &'r [(String, Rule)], name: &[u8]) -> &'r Rule {
    static BY_END: LazyLock<[Rule; 4]> = LazyLock::new(|| {
        let rule = |(after_delete, prefix)| Rule {
            after_delete,
            principal: principal_path(prefix),
            ..Rule::default()
        };
        [
            (AfterDelete::Never, SPRING),
            (AfterDelete::Never, ""),
            (AfterDelete::IfSeenAbsent, ""),
            (AfterDelete::Always, ""),
        ]
        .map(rule)
    });
    if let Some((_, rule)) = rules.iter().find(|(prefix, _)| name.starts_with(prefix.as_bytes())) {
        return rule;
    }
    let [spring, never, if_seen_absent, always] = &*BY_END;
    match known_by_end(name).unwrap_or_default() {
        AfterDelete::Never if ends_in_uuid(name, b":sessions:") => spring,
        AfterDelete::Never => never,
        AfterDelete::IfSeenAbsent => if_seen_absent,
        AfterDelete::Always => always,
    }
}

/// The keys of some libraries begin with the application's own name, and are told by how they end.
fn known_by_end(name: &[u8]) -> Option<AfterDelete> {
    // Ruby's Rack: `shop:2::` and a hash in 64 digits. A session that is over gets a new id.
    if let Some((prefix, hash)) = name.split_last_chunk::<64>()
        && prefix.ends_with(b"2::")
        && hash.iter().all(u8::is_ascii_hexdigit)
    {
        return Some(AfterDelete::Never);
    }
    // Spring Session with a namespace of the application's: `shop:sessions:`, and a UUID for each session. Tickets of logins
    // to ASP.NET Core, as most applications name them: `AuthSessionStore-`, and a UUID for each login.
    if ends_in_uuid(name, b":sessions:") || ends_in_uuid(name, b"AuthSessionStore-") {
        return Some(AfterDelete::Never);
    }
    // Laravel: `shop_database_shop_cache:` and 40 letters and digits; the id in the browser's cookie goes on. What it
    // caches begins in the same way, and may end in a hash of 40 digits.
    let (prefix, id) = name.split_last_chunk::<40>()?;
    let (_, after) = std::str::from_utf8(prefix).ok()?.split_once("database")?;
    let is_hash = id.iter().all(|it| matches!(it, b'0'..=b'9' | b'a'..=b'f'));
    let is_session = after.trim_end_matches([':', '_', '-']).ends_with("cache")
        && id.iter().all(u8::is_ascii_alphanumeric)
        && !is_hash;
    is_session.then_some(AfterDelete::IfSeenAbsent)
}

fn ends_in_uuid(name: &[u8], before: &[u8]) -> bool {
    name.split_last_chunk().is_some_and(|(prefix, id)| prefix.ends_with(before) && is_uuid(id))
}

fn is_uuid(text: &[u8; 36]) -> bool {
    let fits = |(at, it): (usize, &u8)| match at {
        8 | 13 | 18 | 23 => *it == b'-',
        _ => it.is_ascii_hexdigit(),
    };
    text.iter().enumerate().all(fits)
}

impl Rule {
    /// Whether the key is a session's, as far as is known.
    pub(super) fn is_session(&self) -> bool {
        self.after_delete != AfterDelete::Always
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sessions_whose_keys_begin_with_the_name_of_an_application_are_known_by_their_ends() {
        let (letters, hash) =
            ("SoM4aAyL4H0CdxyHXFtkY14O47D3PqUY9f4FtVgF", "da39a3ee5e6b4b0d3255bfef95601890afd80709");
        let sha256 = format!("{hash}{}", &hash[..24]);
        let of = |name: &str| Rules::new(&[]).of(name.as_bytes()).after_delete;
        for prefix in ["shop_database_shop_cache:", "shop_database_shop_cache_", "shop-database-shop-cache-"]
        {
            assert_eq!(of(&format!("{prefix}{letters}")), AfterDelete::IfSeenAbsent, "{prefix}");
            assert_eq!(of(&format!("{prefix}{hash}")), AfterDelete::Always, "{prefix}: something cached");
        }
        for prefix in ["shop:2::", "2::", "shop:_session_id:2::"] {
            assert_eq!(of(&format!("{prefix}{sha256}")), AfterDelete::Never, "{prefix}");
        }
        let uuid = "0b5b0a3e-3a0c-4f0b-9e0a-6d1c1c1c1c1c";
        for prefix in
            ["shop:sessions:", "shop:AuthSessionStore-", "AuthSessionStore-", "spring:session:sessions:"]
        {
            assert_eq!(of(&format!("{prefix}{uuid}")), AfterDelete::Never, "{prefix}");
        }
        for other in ["", "shop:", "shop:sessions:expires:", "spring:session:sessions:expires:"] {
            assert_eq!(of(&format!("{other}{uuid}")), AfterDelete::Always, "{other}");
        }
        assert_eq!(of(&format!("shop:sessions:{}", uuid.replace('-', "0"))), AfterDelete::Always);
        for other in [letters, &sha256, "2::", "shop_cache:1", &format!("shop_cache:{letters}")] {
            assert_eq!(of(other), AfterDelete::Always, "{other}");
        }
    }

    #[test]
    fn what_is_configured_holds_and_the_rest_as_it_is_known() {
        let prefix =
            |starts_with: &str| PrefixConfig { starts_with: starts_with.into(), ..PrefixConfig::default() };
        let rules = Rules::new(&[
            PrefixConfig { principal: Some("user.id".into()), ..prefix("sess:") },
            PrefixConfig { after_delete: Some(AfterDelete::IfSeenAbsent), ..prefix("laravel_") },
        ]);
        let express = rules.of(b"sess:1");
        assert_eq!((express.after_delete, express.is_json), (AfterDelete::Never, true));
        assert_eq!(*express.principal, ["user", "id"]);
        assert_eq!(rules.of(b"laravel_1").after_delete, AfterDelete::IfSeenAbsent);
        assert_eq!(rules.of(b"PHPREDIS_SESSION:1").after_delete, AfterDelete::IfSeenAbsent);
        assert!(!rules.of(b"anything").is_session());
        assert_eq!(*Rules::new(&[]).of(b"sess:1").principal, ["passport", "user"]);
    }
}
