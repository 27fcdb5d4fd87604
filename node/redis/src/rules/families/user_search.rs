//! Tries the places where applications commonly store the user, to suggest a `principal` path.
//!
//! The paths are constants, because field names in a value can be secrets too.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::sync::LazyLock;

use memchr::memmem;
use sojourn_config::RedisKeyPrefixConfig;

use crate::keyspace::{KeyContent, StoredUser, read_user};
use crate::rules::KeyPrefixRules;

/// A larger value is not searched, because each path parses it again.
const VALUE_BYTES_MAX: usize = 32 << 10;
/// In order of preference.
const COMMON_PATHS: &str = "\
    user_id userId userID UserID uid _user_id _auth_user_id authenticatedUserID account_id accountId user.id user._id \
    passport.user auth.user.id auth.userId session.userId session.user_id currentUser.id account.id \
    account.uid account.homeAccountId userInfo.id userInfo.sub userinfo.sub user.uid username \
    user.username user.email sessionAttr:userId sessionAttr:user.id sessionAttr:username";
const SPRING_PRINCIPAL_PATH: &str = "sessionAttr:SPRING_SECURITY_CONTEXT.authentication.principal";
const SPRING_PRINCIPAL_MEMBERS: &str =
    "email user.username user.email account.username account.email login id user.id";
/// The fields that applications and libraries set at a login. They count unless they are false or empty.
const LOGIN_MARKERS: &str = "\
    isAuthenticated is_authenticated authenticated isLoggedIn is_logged_in loggedIn loggedin logged_in logged_in_at \
    loginAt login_at loginTime login_time auth_time keycloak-token homeAccountId idToken id_token";
const UNSET_VALUES: [&[u8]; 5] = [b"false", b"False", b"null", b"0", b"\"\""];

static RULES_BY_PATH: LazyLock<Vec<(String, KeyPrefixRules)>> = LazyLock::new(|| {
    let spring =
        SPRING_PRINCIPAL_MEMBERS.split(' ').map(|member| format!("{SPRING_PRINCIPAL_PATH}.{member}"));
    let with_rules = |path: String| (path.clone(), rules_with_path(path));
    COMMON_PATHS.split(' ').map(str::to_owned).chain(spring).map(with_rules).collect()
});

fn rules_with_path(path: String) -> KeyPrefixRules {
    KeyPrefixRules::new(&[RedisKeyPrefixConfig { principal: Some(path), ..RedisKeyPrefixConfig::default() }])
}

/// Returns the paths that a new rule would replace, with their ranks: all configured ones, or else the built-in one
/// that yields `user`.
pub(super) fn find_paths_in_use(
    rules: &KeyPrefixRules,
    (name, content): (&[u8], &KeyContent<'_>),
    user: &StoredUser,
) -> Vec<(usize, String)> {
    let format =
        |fields: &Vec<String>| Vec::from_iter(fields.iter().map(|it| it.replace('.', r"\."))).join(".");
    let mut paths = rules.user_paths(name, content).iter().map(format).enumerate();
    match user {
        _ if rules.has_configured_user_paths(name) => paths.collect(),
        StoredUser::Named(_) | StoredUser::Inferred(_) => Vec::from_iter(
            paths.find(|(_, path)| read_user(&rules_with_path(path.clone()), name, content) == *user),
        ),
        _ => Vec::new(),
    }
}

/// Returns whether a JSON value or a hash shows that somebody has logged in.
pub(super) fn has_login_marker(content: &KeyContent<'_>) -> bool {
    let is_set =
        |value: &[u8]| !value.is_empty() && !UNSET_VALUES.iter().any(|unset| value.starts_with(unset));
    LOGIN_MARKERS.split(' ').any(|marker| match content {
        KeyContent::String(value) => {
            let member = format!("\"{marker}\":");
            memmem::find(value, member.as_bytes())
                .is_some_and(|start| is_set(value[start + member.len()..].trim_ascii_start()))
        }
        KeyContent::Hash(fields) => fields.get(marker.as_bytes()).is_some_and(|value| is_set(value)),
        KeyContent::Set(_) | KeyContent::SortedSet(_) => false,
    })
}

/// Returns the first common path at which the key names a user, and that user.
pub(super) fn search_user(name: &[u8], content: &KeyContent<'_>) -> Option<(&'static str, String)> {
    let may_have_path = |path: &str| {
        let field = path.split('.').next().unwrap_or_default().as_bytes();
        match content {
            KeyContent::String(value) => {
                value.len() <= VALUE_BYTES_MAX && memmem::find(value, field).is_some()
            }
            KeyContent::Hash(fields) => fields.get(field).is_some_and(|value| value.len() <= VALUE_BYTES_MAX),
            KeyContent::Set(_) | KeyContent::SortedSet(_) => false,
        }
    };
    RULES_BY_PATH.iter().filter(|(path, _)| may_have_path(path)).find_map(|(path, rules)| {
        let StoredUser::Named(user) = read_user(rules, name, content) else { return None };
        Some((path.as_str(), user))
    })
}
