//! Checks a session's login against the assurance level and maximum age that a read requires.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use sojourn_base::status::{Failure, Reason};
use sojourn_model::session::AuthStateView;

use super::ReadOptions;

impl ReadOptions {
    /// Checks that the login meets the read's minimum assurance level and maximum age.
    ///
    /// # Errors
    /// The session has no login, the login's level is too low, or the login is too old. The error's `missing`
    /// metadata is `login`, `level` or `age`, respectively.
    pub(super) fn check_login_requirements(
        &self,
        auth: Option<&AuthStateView<'_>>,
        now_ms: u64,
    ) -> Result<(), Failure> {
        if self.login_level_min == 0 && self.login_age_ms_max.is_none() {
            return Ok(());
        }
        let login_needed = |missing: &str, message: &str| {
            let failure = Failure::new(Reason::LoginNeeded, message).with_metadata("missing", missing);
            failure.with_metadata("level_min", self.login_level_min)
        };
        let Some(auth) = auth.filter(|auth| !auth.principal.is_empty()) else {
            return Err(login_needed("login", "the session is not logged in"));
        };
        if auth.assurance_level < self.login_level_min {
            return Err(login_needed("level", "the session's authentication level is lower than required")
                .with_metadata("level", auth.assurance_level));
        }
        let age_ms = now_ms.saturating_sub(auth.auth_time_ms);
        match self.login_age_ms_max {
            Some(age_ms_max) if age_ms > age_ms_max => {
                let failure =
                    login_needed("age", "the session's login is older than the allowed maximum age");
                Err(failure.with_metadata("age_ms", age_ms).with_metadata("age_ms_max", age_ms_max))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use sojourn_model::session::AuthState;

    use super::*;

    #[test]
    fn reports_unmet_login_requirement() {
        let login =
            |level| AuthState { principal: "ada".into(), level, auth_time_ms: 1_000, ..AuthState::default() };
        let requiring = |login_level_min, login_age_ms_max| ReadOptions {
            login_level_min,
            login_age_ms_max,
            ..ReadOptions::default()
        };
        for (options, auth, now_ms, missing) in [
            (requiring(0, None), None, 9_000, None),
            (requiring(1, None), None, 9_000, Some("login")),
            (requiring(0, Some(5)), Some(AuthState::default()), 9_000, Some("login")),
            (requiring(2, None), Some(login(1)), 9_000, Some("level")),
            (requiring(2, Some(500)), Some(login(2)), 1_500, None),
            (requiring(2, Some(500)), Some(login(2)), 1_501, Some("age")),
            (requiring(2, Some(500)), Some(login(2)), 900, None),
        ] {
            let rejection = options
                .check_login_requirements(auth.as_ref().map(AuthStateView::from).as_ref(), now_ms)
                .err();
            assert_eq!(rejection.as_ref().and_then(|failure| failure.metadata_value("missing")), missing);
        }
    }
}
