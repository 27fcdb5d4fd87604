//! Where well-known authentication libraries store the logged-in user in a session.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use super::key_format::{EXPRESS_KEY_PREFIX, FLASK_KEY_PREFIX};
use super::session_library::SessionLibrary;
use crate::keyspace::{FIBER_USER_PATHS, spring_user_paths};

/// The members that identify a user object in an Express session, in order of preference.
const EXPRESS_ID_MEMBERS: [&str; 5] = ["id", "_id", "sub", "nameID", "email"];
/// `SessionGuard::getName()` for the guard `web`, which ends with the SHA-1 hash of the class name. Other guards,
/// like other Devise scopes, number their users separately, so their IDs must not be mixed with these.
const LARAVEL_USER_FIELD: &str = "login_web_59ba36addc2b2f9401580f014c7f58ea4e30989d";
/// `Warden::SessionSerializer#key_for` for the scope `user`.
const DEVISE_USER_FIELD: &str = "warden.user.user.key";

/// Each library's paths to the user, in order of preference.
pub(super) struct FrameworkUserIdPaths {
    better_auth: Vec<Vec<String>>,
    devise: Vec<Vec<String>>,
    django: Vec<Vec<String>>,
    express: Vec<Vec<String>>,
    fiber: Vec<Vec<String>>,
    flask_login: Vec<Vec<String>>,
    laravel: Vec<Vec<String>>,
    symfony: Vec<Vec<String>>,
}

impl FrameworkUserIdPaths {
    pub(super) fn new() -> Self {
        let path = |parts: &[&str]| -> Vec<String> { parts.iter().map(|part| (*part).to_owned()).collect() };
        // A path to an object yields its `username`. Stored Passport sessions are listed under that name, so it
        // must keep its precedence there.
        let mut express = vec![path(&["passport", "user"])];
        express.extend(EXPRESS_ID_MEMBERS.map(|member| path(&["passport", "user", member])));
        express.extend(EXPRESS_ID_MEMBERS.map(|member| path(&["user", member])));
        express.extend([path(&["user"]), path(&["userId"])]);
        Self {
            better_auth: vec![path(&["session", "userId"]), path(&["user", "id"])],
            devise: vec![path(&[DEVISE_USER_FIELD])],
            django: vec![path(&["_auth_user_id"])],
            express,
            fiber: FIBER_USER_PATHS.map(path).into(),
            flask_login: vec![path(&["_user_id"])],
            laravel: vec![path(&[LARAVEL_USER_FIELD])],
            symfony: vec![path(&["_sf2_attributes", "_security_main"])],
        }
    }

    pub(super) fn for_key(&self, name: &[u8], library: Option<SessionLibrary>) -> &[Vec<String>] {
        match library {
            Some(SessionLibrary::BetterAuth) => &self.better_auth,
            Some(SessionLibrary::Fiber) => &self.fiber,
            Some(SessionLibrary::Symfony) => &self.symfony,
            Some(SessionLibrary::Express) => &self.express,
            Some(SessionLibrary::Flask | SessionLibrary::FlaskWithUuid) => &self.flask_login,
            Some(SessionLibrary::Django) => &self.django,
            Some(SessionLibrary::Laravel) => &self.laravel,
            Some(SessionLibrary::Rack) => &self.devise,
            Some(SessionLibrary::Spring) => spring_user_paths(),
            // A default prefix is enough here, because extracting a user never discards a write. A global
            // logout must also find sessions with custom IDs.
            _ if name.starts_with(EXPRESS_KEY_PREFIX) => &self.express,
            _ if name.starts_with(b":1:django.contrib.sessions.") => &self.django,
            _ if name.starts_with(b"spring:session:sessions:") => spring_user_paths(),
            _ if name.starts_with(FLASK_KEY_PREFIX) => &self.flask_login,
            _ => &[],
        }
    }
}
